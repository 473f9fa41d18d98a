"""An event loop on which no wait takes time, so that limits of minutes are tested, and always with the same result."""

import asyncio
import selectors
from unittest.mock import patch

LONGEST = 40 * 24 * 3600


class Stuck(BaseException):
    """The code under test would wait for ever."""


class _SkippingSelector(selectors.DefaultSelector):
    def __init__(self, when_idle):
        super().__init__()
        self.now = 0.0
        self._when_idle = when_idle

    def select(self, timeout=None):
        if timeout == 0 or self._when_idle():
            return []
        if timeout is None or self.now > LONGEST:
            raise Stuck
        self.now += timeout
        return []


class _Loop(asyncio.SelectorEventLoop):
    def run_in_executor(self, executor, function, *arguments):
        async def without_a_thread():
            return function(*arguments)

        return self.create_task(without_a_thread())


def run_skipping_waits(coroutine, when_idle=lambda: False):
    """`when_idle` is called before time passes, and returns whether it has woken a task."""
    selector = _SkippingSelector(when_idle)
    with (
        patch("time.monotonic", lambda: selector.now),
        asyncio.Runner(loop_factory=lambda: _Loop(selector)) as runner,
    ):
        return runner.run(coroutine)
