"""Waits for what etcd does not announce, as long as it comes closer."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from replace_etcd.errors import (
    ClusterError,
    CommandFailed,
    NoProgress,
    NotStarted,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    RecordGone,
    Unreachable,
)
from replace_etcd.runtime.backoff import pause_after
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

# What passes by itself, or is for people to mend while it is waited for; a lost record is neither.
PASSING = (CommandFailed, NotStarted, NotYet, PreconditionFailed, OutcomeUnknown, ClusterError, Unreachable)


class Progress:
    """Remembers when something last came closer; `NoProgress` where that is too long ago."""

    def __init__(self, what: str, seconds: float) -> None:
        self._what, self._seconds = what, seconds
        self._seen: set[object] = set()
        self._since = time.monotonic()
        self.last_report = "nothing was seen of it"

    def report(self, text: str) -> None:
        """Say how things stand; if the wait ends without a result, this is its reason."""
        self.last_report = text
        report_progress(text)

    def see(self, sign: object) -> None:
        """A sign that was not seen before is progress."""
        if sign is not None and sign not in self._seen:
            self._seen.add(sign)
            self._since = time.monotonic()

    def must_go_on(self, why: str) -> None:
        """Give up where nothing has come closer for too long."""
        if time.monotonic() - self._since > self._seconds:
            raise NoProgress(f"{self._what}: no progress for {self._seconds:.0f} s; {why}")


Reached = Callable[[Progress], Awaitable[bool]]
"""One poll of a wait: whether the goal is reached."""


async def wait_until(reached: Reached, what: str, *, tools: Toolbox, seconds: float) -> None:
    """Ask again and again; `NoProgress` after so many seconds without any."""
    progress, began = Progress(what, seconds), time.monotonic()
    while True:
        try:
            async with tools.questions:
                if await reached(progress):
                    return
            why = progress.last_report
        except RecordGone:  # the next attempt writes it again; this one has lost the right to act
            raise
        except PASSING as error:
            why = str(error)
            report_progress(f"waiting for {what}: {why}")
        progress.must_go_on(why)
        await asyncio.sleep(pause_after(time.monotonic() - began))
