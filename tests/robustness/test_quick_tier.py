"""The quick tier of the fault matrix, against the model of etcd; one test for each activity.

`make test` runs the hardest fault, a change whose response is lost, for a few activities; and, without any fault, a
replacement, a rollback and a new member that never joins. CI runs all cells, but those that take a whole replacement
each only for the same few activities; `make test-full` runs every cell. All cells run at once, many in one
replacement (tests/robustness/matrix.py); each test reads its own results from the table.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from tests.robustness import quick
from tests.robustness.cells import Cell, Fault, Way
from tests.robustness.matrix import CLEAN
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
TAKES_A_REPLACEMENT = ("end", "cancel")
Played = tuple[list[Cell], dict[Cell, str]]
pytestmark = pytest.mark.timeout(4500)  # the first test runs all cells: half an hour on a starved machine


def is_played(cell: Cell) -> bool:
    """Whether the current test tier includes the cell."""
    if "all" in SELECTED:
        return True
    if "ci" in SELECTED:
        return cell.row.activity in IN_EVERY_RUN or cell.kind not in TAKES_A_REPLACEMENT
    return cell.fault is Fault.LOST and cell.row.activity in IN_EVERY_RUN


@pytest.fixture(scope="module")
def played(add_to_summary: Callable[[str], None]) -> Played:
    """The cells and their results."""
    ways = tuple(Way) if "ci" in SELECTED else WAYS_IN_EVERY_RUN
    _, wanted, result = asyncio.run(quick.play(is_played, ways))
    assert not result.apart, "wrong as a whole, clean in parts: " + "\n".join(result.apart)
    clean = sum(said == CLEAN for said in result.verdicts.values())
    add_to_summary(f"Fault matrix: {clean} of {len(wanted)} cells clean, in {result.scenarios} replacements.")
    for stacks in result.hung:
        add_to_summary(f"A worker hung, and was restarted: {stacks}")
    return wanted, result.verdicts


@pytest.mark.parametrize(
    "activity", some_of(sorted(quick.activities() - set(quick.ELSEWHERE)), *IN_EVERY_RUN)
)
def test_every_fault_of_an_activity_leaves_the_user_cluster_as_good_as_before(
    activity: str, played: Played
) -> None:
    wanted, verdicts = played
    own = [cell for cell in wanted if cell.row.activity == activity]
    wrong = [f"{cell.name}: {verdicts.get(cell)}" for cell in own if verdicts.get(cell) != CLEAN]
    assert own
    assert not wrong, "\n".join(wrong)
