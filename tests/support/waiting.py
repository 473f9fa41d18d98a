"""Waiting on conditions with a deadline."""

import asyncio
import time
from collections.abc import Awaitable, Callable

WITHOUT_A_QUORUM = 60.0
"""Even on the slowest machine, writes pause for fewer seconds than this while there is a quorum."""
SHORTEST_PAUSE, LONGEST_PAUSE = 0.05, 0.5


async def until[T](condition: Callable[[], Awaitable[T]], within: float = 60) -> T:
    """Poll until the condition returns a true value, and return that value; `TimeoutError` after `within` seconds.

    The pauses grow with the wait, because a poll may cost a workflow task, or the start of `etcdctl`.
    """
    began = time.monotonic()
    async with asyncio.timeout(within):
        while not (answer := await condition()):  # noqa: ASYNC110 - nothing announces the condition
            await asyncio.sleep(min(SHORTEST_PAUSE + (time.monotonic() - began) / 10, LONGEST_PAUSE))
    return answer
