"""Helpers for the cancellation of asyncio tasks, used throughout the node agent."""

import asyncio
from collections.abc import Coroutine
from typing import Any


async def cancelled(*tasks: asyncio.Task[Any]) -> None:
    """Cancel tasks and wait until they have finished, ignoring their results and exceptions."""
    for task in tasks:
        task.cancel()
    if tasks:
        await asyncio.wait(tasks)


async def uninterrupted[T](work: Coroutine[Any, Any, T]) -> T:
    """Finish the work even if the caller is cancelled; otherwise a half-started container would never be cleaned up."""
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])
        raise
