"""When `polls` polls, on a clock on which only waits take time."""

import asyncio
import time

import pytest

from replace_etcd.runtime.polling import polls
from tests.unit.wiring.clock import run_skipping_waits


@pytest.mark.parametrize(
    ("seconds", "pause", "poll_takes", "moments"),
    [
        (0, 2, 0, [0]),
        (5, 2, 0, [0, 2, 4, 6]),
        (5, 2, 9, [0]),
        (5, lambda waited: waited + 1, 0, [0, 1, 3, 7]),
    ],
    ids=["no time", "the last poll follows the deadline", "a slow poll", "growing pauses"],
)
def test_polls_continue_until_one_ends_after_the_deadline(seconds, pause, poll_takes, moments):
    async def wait():
        began = []
        async for _ in polls(seconds, pause):
            began.append(time.monotonic())
            await asyncio.sleep(poll_takes)
        return began

    assert run_skipping_waits(wait()) == moments


def test_progress_is_reported_before_each_pause_and_not_at_the_timeout():
    reported = []

    async def wait():
        async for report in polls(3, 2, lambda polled_at: reported.append((polled_at, time.monotonic()))):
            report(time.monotonic())

    run_skipping_waits(wait())
    assert reported == [(0, 0), (2, 2)]
