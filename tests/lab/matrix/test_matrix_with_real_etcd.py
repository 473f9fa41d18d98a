"""The fault matrix with real etcd and the deployed timeouts, where real etcd can answer otherwise than its model.

That is every fault of an activity whose command changes something, and a dropped command of every other activity.
test_with_model.py runs all cells with the model, and `tests.lab.matrix.quick --real-etcd .` with real etcd.
"""

import asyncio
from functools import partial

import pytest

from tests.lab.matrix import quick
from tests.lab.matrix.cells import Fault, Way
from tests.lab.matrix.matrix import RECORDED_WITHIN

WAYS = (Way.FORWARD, Way.ALARMED, Way.BACK, Way.HELD, Way.IN_PLACE)
WITHIN = 720
pytestmark = [pytest.mark.tier("all"), pytest.mark.timeout(RECORDED_WITHIN + WITHIN + 60)]


def is_played(cell):
    return cell.row.changes_by_exec or cell.fault is Fault.DROPPED


def test_every_fault_of_a_command_leaves_real_etcd_as_good_as_before(add_to_summary):
    played = asyncio.run(quick.play(partial(filter, is_played), WAYS, real_etcd=True, within=WITHIN))
    add_to_summary("Fault matrix with real etcd: " + "\n".join(played.summary))
    activities = {cell.row.activity for cell in played.wanted}
    assert activities >= {"remove_member", "clean_data_directory", "add_member", "promote_member"}
    assert not [problem for activity in sorted(activities) for problem in played.problems(activity)]
