"""Kills a worker in the middle of its activities, and restarts it.

Each scenario that kills a worker has its own. A replacement waits for a heartbeat timeout and a lease after each
kill, so on an overloaded machine a shared worker would be killed too often for any replacement to progress.
"""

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
STACKS_WITHIN = 10.0
OUTERMOST = b" in again_and_again\n"
"""The last frame of interest: `faulthandler` writes piece by piece, and the main thread last."""
DEAD_WITHIN = 60.0
DEAD, STOPPED = "ZX", "T"
"""Process states. A dead process stays a zombie until its parent, which may be paused, reaps it."""


def again_and_again(run: Callable[[], int]) -> None:
    """Run a function in a child process, and restart it until it succeeds, as a Deployment restarts a pod.

    On an overloaded machine a restarted worker may time out while connecting, and exit. Each child inherits its
    parent's imported modules, so it starts working within a fraction of a second.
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
    """Controls a process that runs a worker as its child, by `again_and_again`."""

    def __init__(self, process: Component) -> None:
        self.kills = 0
        self._process = process

    def last_words(self) -> str:
        """The last lines of the process's log."""
        return self._process.last_words()

    async def stacks(self) -> str:
        """Return the stack of each thread, from `faulthandler`, which works even if the interpreter hangs."""
        said = self._process.log.stat().st_size
        for child in _children(self._process.pid):
            with suppress(ProcessLookupError):
                os.kill(child, STACKS)
        with suppress(TimeoutError):
            async with asyncio.timeout(STACKS_WITHIN):
                while OUTERMOST not in self._process.log.read_bytes()[said:]:  # noqa: ASYNC110
                    await asyncio.sleep(POLL)
        return self._process.log.read_bytes()[said:].decode(errors="replace")

    @property
    def is_awake(self) -> bool:
        """Whether the child exists and is not paused."""
        return any(_state(child) not in DEAD + STOPPED for child in _children(self._process.pid))

    def pause(self) -> None:
        """Freeze the child: it keeps its connections and answers nothing."""
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Resume the frozen child."""
        self._signal(signal.SIGCONT)

    async def keep_away(self) -> None:
        """Kill the child, and start no new one until `let_back`."""
        self._process.pause()
        await self.kill()

    def let_back(self) -> None:
        """Start a new child after `keep_away`."""
        self._process.resume()

    def _signal(self, number: signal.Signals) -> None:
        for child in _children(self._process.pid):
            with suppress(ProcessLookupError):
                os.kill(child, number)

    async def kill(self) -> None:
        """Kill the child and wait until it is dead; do nothing if the parent has exited."""
        children = _children(self._process.pid)
        for child in children:
            with suppress(ProcessLookupError):  # another request has already killed it
                os.kill(child, signal.SIGKILL)
                self.kills += 1
        async with asyncio.timeout(DEAD_WITHIN):
            while _any_alive(children):  # noqa: ASYNC110 - only their parent can wait for them
                await asyncio.sleep(POLL)


def _children(pid: int | None) -> list[int]:
    """Return the children of a single-threaded process; none if the process has exited."""
    if pid is None:
        return []
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def _any_alive(pids: Sequence[int]) -> bool:
    return any(_state(pid) not in DEAD for pid in pids)


def _state(pid: int) -> str:
    """Return the state letter of proc(5); a process that no longer exists counts as dead."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return "X"
