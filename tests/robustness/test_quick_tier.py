"""The quick tier of the fault matrix, against the model of etcd; one test for each activity.

`make test` runs the hardest fault, a change whose response is lost, for a few activities; and, without any fault, a
replacement, a rollback and a new member that never joins. CI runs every cell. All cells run at once, many in one
replacement (tests/robustness/matrix.py); each test reads its own results from the table.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from tests.robustness import quick
from tests.robustness.cells import Cell, Fault, Way
from tests.robustness.matrix import RECORDED_WITHIN
from tests.support.tiers import SELECTED, some_of

IN_EVERY_RUN = {
    "evict_failed_pod",
    "remove_member",
    "clean_data_directory",
    "add_member",
    "restore_pod_disruption_budget",
    "restore_flag_and_strategy",
}
WAYS_IN_EVERY_RUN = (Way.FORWARD, Way.BACK, Way.HELD)
EVERY_CELL = "ci" in SELECTED
WITHIN = 2100 if EVERY_CELL else 240
pytestmark = pytest.mark.timeout(RECORDED_WITHIN + WITHIN + 60)  # the first test runs all cells


def is_played(cell: Cell) -> bool:
    """Whether the current test tier includes the cell."""
    return EVERY_CELL or (cell.fault is Fault.LOST and cell.row.activity in IN_EVERY_RUN)


@pytest.fixture(scope="module")
def played(add_to_summary: Callable[[str], None]) -> quick.Played:
    found = asyncio.run(quick.play(is_played, tuple(Way) if EVERY_CELL else WAYS_IN_EVERY_RUN, within=WITHIN))
    add_to_summary("Fault matrix with the model of etcd: " + "\n".join(found.summary))
    return found


@pytest.mark.parametrize(
    "activity", some_of(sorted(quick.activities() - set(quick.ELSEWHERE)), *IN_EVERY_RUN)
)
def test_every_fault_of_an_activity_leaves_the_user_cluster_as_good_as_before(
    activity: str, played: quick.Played
) -> None:
    problems = played.problems(activity)
    assert not problems, "\n".join(problems)
