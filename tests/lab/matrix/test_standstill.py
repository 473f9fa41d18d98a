"""A scenario may take as long as the machine needs, provided that it makes progress."""

import asyncio
import itertools

import pytest

from tests.lab.matrix.standstill import while_it_comes_on

BRIEF = 0.001


async def test_progressing_task_may_exceed_the_limit() -> None:
    looks, enough = itertools.count(), asyncio.Event()

    def progress() -> int:
        number = next(looks)
        if number == 20:
            enough.set()
        return number

    assert await while_it_comes_on(enough.wait(), progress, standstill=BRIEF)


async def test_stalled_task_times_out_and_is_cancelled() -> None:
    with pytest.raises(TimeoutError):
        await while_it_comes_on(asyncio.Event().wait(), lambda: "the same", standstill=BRIEF)
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_error_of_the_task_is_propagated() -> None:
    async def fail() -> None:
        raise ValueError("broken")

    with pytest.raises(ValueError, match="broken"):
        await while_it_comes_on(fail(), lambda: "the same", standstill=60)
