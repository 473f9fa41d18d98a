"""Waiting on conditions with a deadline."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

WITHOUT_A_QUORUM = 60.0
"""No machine is so slow that writes stop for so many seconds while a quorum serves."""


async def until(holds: Callable[[], Awaitable[bool]], within: float = 60) -> None:
    """Look again until it holds; a TimeoutError says that it never did."""
    async with asyncio.timeout(within):
        while True:
            if await holds():
                return
            await asyncio.sleep(0.1)
