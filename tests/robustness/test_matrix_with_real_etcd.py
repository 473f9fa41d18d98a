"""The fault matrix with real etcd and the deployed timeouts; one test for each activity.

A cancellation, or a fault that ends the run, takes a whole replacement. Such a cell is played here only for an activity
that runs a command in a pod; for the other activities CI plays it with the model of etcd (test_quick_tier.py).
"""

import asyncio

import pytest

from tests.robustness import quick
from tests.robustness.matrix import RECORDED_WITHIN

TAKES_A_REPLACEMENT = ("end", "cancel")
WITHIN = 1260
pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.timeout(RECORDED_WITHIN + WITHIN + 60),
]  # the first test runs all


def is_played(cell):
    return cell.row.has_exec or cell.kind not in TAKES_A_REPLACEMENT


@pytest.fixture(scope="module")
def played(add_to_summary):
    found = asyncio.run(quick.play(is_played, real_etcd=True, within=WITHIN))
    add_to_summary("Fault matrix with real etcd: " + "\n".join(found.summary))
    return found


@pytest.mark.parametrize("activity", sorted(quick.activities() - set(quick.ELSEWHERE)))
def test_every_fault_of_an_activity_leaves_real_etcd_as_good_as_before(activity, played):
    problems = played.problems(activity)
    assert not problems, "\n".join(problems)
