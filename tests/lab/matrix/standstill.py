"""Waits for something that may take long, and gives up only when it stops making progress.

The duration of a scenario depends on the machine. With a limit on the total time, correct replacements would time out
on a slow machine and run again, adding to its load.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any


async def while_it_comes_on[R](
    work: Coroutine[Any, Any, R], progress: Callable[[], object], *, standstill: float
) -> R:
    """Return the result; raise `TimeoutError` if `progress` is unchanged after `standstill` seconds."""
    task = asyncio.create_task(work)
    try:
        known = progress()
        while not (await asyncio.wait({task}, timeout=standstill))[0]:
            before, known = known, progress()
            if before == known:
                raise TimeoutError
        return task.result()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
