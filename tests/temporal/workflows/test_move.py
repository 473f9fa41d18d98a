"""A recorded move of a healthy leader replays. `tests/lab/e2e/test_move.py` leaves such a history in its folder."""

import lzma
from pathlib import Path

import pytest
from temporalio import workflow

from tests.support.temporal.replay import replay

pytestmark = pytest.mark.tier("ci")


def history():
    return lzma.decompress(Path(__file__).with_name("move.json.xz").read_bytes()).decode()


async def test_the_history_of_a_move_replays():
    await replay(history())


@pytest.mark.parametrize("step", ["try_new_volume", "move_leadership"])
async def test_the_replay_depends_on_each_step_of_the_move(step):
    with pytest.raises(workflow.NondeterminismError):
        await replay(history().replace(f'"name": "{step}"', '"name": "another_step"'))
