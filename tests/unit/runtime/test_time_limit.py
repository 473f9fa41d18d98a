"""A time limit keeps the last error of the retries that it interrupts."""

import asyncio

import pytest

from replace_etcd.runtime.gather import gather
from replace_etcd.runtime.time_limit import OutOfTime, retrying, time_limit


async def failing(*errors, hangs=True):
    with retrying() as has_failed:
        for error in errors:
            has_failed(error)
        if hangs:
            await asyncio.Event().wait()


async def after_a_success():
    await failing("503", hangs=False)
    await failing()


async def within_a_longer_limit():
    async with time_limit(600):
        await failing("429", "503")


@pytest.mark.parametrize(
    ("work", "said"),
    [
        (failing, "late"),
        (after_a_success, "late"),
        (lambda: failing("429", "503"), "late; the last error was: 503"),
        (within_a_longer_limit, "late; the last error was: 503"),
    ],
)
async def test_only_an_interrupted_retry_leaves_its_error(work, said):
    with pytest.raises(OutOfTime) as raised:
        async with time_limit(0):
            await gather(work(), failing())
    assert raised.value.explaining("late") == said
