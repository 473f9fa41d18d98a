"""A worker of a story's own, which is killed in the middle of its activities and comes back.

One that stories shared would be killed for all of them: on a starved machine, where a replacement waits out a
heartbeat and a lease after each kill, it did not get on between those that others asked for.
"""

from __future__ import annotations

import asyncio
import faulthandler
import os
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from lab.processes import Component, die_with_parent
from replace_etcd.runtime.process import run_and_exit

POLL = 0.01
STACKS = signal.SIGUSR1
STACKS_WITHIN = 5.0
DEAD, STOPPED = "ZX", "T"
"""States of a process; one that is dead is a zombie until its parent, which may be paused, takes note."""


def again_and_again(run: Callable[[], int]) -> None:
    """Run it in a child, and in another one until one ends well, as a Deployment does.

    One that comes back on a starved machine may find that nobody answers in time, and give up. Each child has the
    modules that its parent has imported: it takes up work within a fraction of a second.
    """
    while True:
        child = os.fork()
        if not child:
            die_with_parent()
            faulthandler.register(STACKS)
            run_and_exit(run)
        if not os.waitpid(child, 0)[1]:
            return


class Mortal:
    """A process that runs something `again_and_again`."""

    def __init__(self, process: Component) -> None:
        self.kills = 0
        self._process = process

    def last_words(self) -> str:
        """What it said last."""
        return self._process.last_words()

    async def stacks(self) -> str:
        """Where each of its threads is, by `faulthandler`, which needs no answer of Python's."""
        said = self._process.log.stat().st_size
        for child in _children(self._process.pid):
            with suppress(ProcessLookupError):
                os.kill(child, STACKS)
        with suppress(TimeoutError):
            async with asyncio.timeout(STACKS_WITHIN):
                while b"most recent call first" not in self._process.log.read_bytes()[said:]:  # noqa: ASYNC110
                    await asyncio.sleep(POLL)
        return self._process.log.read_bytes()[said:].decode(errors="replace")

    @property
    def is_awake(self) -> bool:
        """Whether what it runs is there, and not paused."""
        return any(_state(child) not in DEAD + STOPPED for child in _children(self._process.pid))

    def pause(self) -> None:
        """Freeze what it runs: it keeps its connections and answers nothing."""
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Let what was frozen go on."""
        self._signal(signal.SIGCONT)

    async def keep_away(self) -> None:
        """Kill what it runs, and start nothing in its place before `let_back`."""
        self._process.pause()
        await self.kill()

    def let_back(self) -> None:
        """Start it again."""
        self._process.resume()

    def _signal(self, number: signal.Signals) -> None:
        for child in _children(self._process.pid):
            with suppress(ProcessLookupError):
                os.kill(child, number)

    async def kill(self) -> None:
        """Kill what it runs, and return once that is dead; one that is over has nothing to kill."""
        children = _children(self._process.pid)
        for child in children:
            with suppress(ProcessLookupError):  # another request has had it killed
                os.kill(child, signal.SIGKILL)
                self.kills += 1
        while _any_alive(children):  # noqa: ASYNC110 - another process waits for them
            await asyncio.sleep(POLL)


def _children(pid: int | None) -> list[int]:
    """Of a process with one thread; none of one that has ended."""
    if pid is None:
        return []
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def _any_alive(pids: Sequence[int]) -> bool:
    return any(_state(pid) not in DEAD for pid in pids)


def _state(pid: int) -> str:
    """The letter of proc(5); that of a dead process where there is none any more."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return "X"
