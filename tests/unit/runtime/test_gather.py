"""`gather` returns results in order, and leaves no task running after a failure."""

import asyncio

import pytest

from replace_etcd.models.errors import NotYet, PreconditionFailed
from replace_etcd.runtime.gather import gather


async def echo(words: str) -> str:
    return words


async def failing() -> str:
    raise PreconditionFailed("gone") from KeyError("why")


async def test_results_are_in_the_order_of_the_arguments() -> None:
    assert await gather(echo("one"), echo("two"), echo("three")) == ("one", "two", "three")


async def test_a_failure_cancels_the_other_tasks_before_it_is_raised() -> None:
    stopped = asyncio.Event()

    async def wait_forever() -> str:
        try:
            await asyncio.Event().wait()
        finally:
            stopped.set()
        return ""

    with pytest.raises(PreconditionFailed, match="gone") as raised:
        await gather(gather(wait_forever(), failing()), wait_forever())
    assert isinstance(raised.value.__cause__, KeyError)
    assert stopped.is_set()
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_an_outer_timeout_raises_timeout_error() -> None:
    async def never_returns() -> str:
        await asyncio.Event().wait()
        raise NotYet("never")

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await gather(never_returns(), echo("soon"))
