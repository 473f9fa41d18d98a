"""A variant of `asyncio.gather` that cancels the other tasks when one task fails.

Otherwise a failed step would keep querying etcd or evicting pods while its next attempt runs.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar, overload

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
Work = Coroutine[Any, Any, A]


@overload
async def gather(first: Work[A], second: Work[B], /) -> tuple[A, B]: ...


@overload
async def gather(first: Work[A], second: Work[B], third: Work[C], /) -> tuple[A, B, C]: ...


@overload
async def gather(*works: Work[A]) -> tuple[A, ...]: ...


async def gather(*works: Work[Any]) -> tuple[Any, ...]:
    """Run coroutines concurrently and return their results in order; if one fails, cancel the rest and raise."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(work) for work in works]
    except BaseExceptionGroup as errors:
        first = errors.exceptions[0]
        raise first from first.__cause__
    return tuple(task.result() for task in tasks)
