"""Waiting on conditions with a deadline."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

WITHOUT_A_QUORUM = 60.0
"""Even on the slowest machine, writes pause for fewer seconds than this while there is a quorum."""


async def until(holds: Callable[[], Awaitable[bool]], within: float = 60) -> None:
    """Poll until the condition is true; raise TimeoutError after `within` seconds."""
    async with asyncio.timeout(within):
        while True:
            if await holds():
                return
            await asyncio.sleep(0.1)
