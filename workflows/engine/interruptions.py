"""The three events that interrupt the steps of a run, and cancel the running activity.

A *stop* is a person's request to roll back, which counts only before the point of no return. A *halt* ends all steps,
as when the etcd is deleted. After a reset of the workflow, every step raises `WasReset`, and the run starts again.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from temporalio import workflow

from workflows.engine.errors import Halted, Stopped, WasReset


class Interruptions:
    """What has interrupted one run, and the activity that an interruption cancels."""

    def __init__(self, can_roll_back: Callable[[], bool], is_reset: Callable[[], bool]) -> None:
        self.stops = 0
        """How often somebody has asked the run to stop."""
        self.halted: Halted | None = None
        """The exception that every further step raises, once the run is halted."""
        self.is_reset = is_reset
        self._can_roll_back = can_roll_back
        self._running: workflow.ActivityHandle[Any] | None = None
        self._is_interruptible = False
        self._is_joined = False

    async def wait_for[T](
        self, running: workflow.ActivityHandle[T], *, is_interruptible: bool, is_joined: bool
    ) -> T:
        """Wait for a step's activity. `is_joined` marks a background step, which a stop may cancel at any time."""
        self._running = running
        self._is_interruptible = is_interruptible
        self._is_joined = is_joined
        try:
            return await running
        finally:
            self._running = None

    def request_stop(self) -> None:
        """Stop after the running step, or interrupt that step if it waits; only while a rollback is possible."""
        self.stops += 1
        may_interrupt = self._is_interruptible and self._can_roll_back()
        if self._running is not None and (may_interrupt or self._is_joined):
            self._running.cancel()

    def halt(self, why: str) -> None:
        """Interrupt the running step or the open question, and run no further step, not even a compensation."""
        self.halted = Halted(why)
        if self._running is not None:
            self._running.cancel()

    def forget_halt(self) -> None:
        """After a reset, the run finds out again whether anything is left to act on."""
        self.halted = None

    @contextmanager
    def cancelling_at_a_reset(self) -> Iterator[None]:
        """During the block, cancel the running step as soon as a reset shows.

        The SDK delivers the answers that a reset repeats before it shows the reset. A step that such an answer has
        started is cancelled within the same workflow task, so Temporal never schedules that step.
        """

        async def interrupt() -> None:
            await workflow.wait_condition(self.is_reset)
            if self._running is not None and not self._is_joined:
                self._running.cancel()

        watching = asyncio.create_task(interrupt())
        try:
            yield
        finally:
            watching.cancel()

    def raise_if_stopped(self) -> None:
        """Raise `Stopped` if a stop was requested, and a rollback is still possible."""
        if self.stops and self._can_roll_back():
            raise Stopped

    def raise_if_reset(self) -> None:
        """Raise `WasReset` after a reset. Every step and every question begins and ends with this check."""
        if self.is_reset():
            raise WasReset
