"""An alarm that a run has left behind; this is not a cell of the matrix, since it combines two paths."""

from pathlib import Path

import pytest

from tests.lab.matrix.cells import Cell, Fault, Scenario, Way
from tests.lab.matrix.matrix import a_matrix
from tests.support.faults.real_etcd import RealCluster


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
async def test_a_run_that_ends_with_the_removal_leaves_the_alarm_to_the_next_one(tmp_path: Path) -> None:
    """Writes are refused until it is disarmed, and what is done after the removal is not done again."""
    async with a_matrix(tmp_path, RealCluster, 2, hurry=True) as matrix:
        rows = await matrix.rows((Way.FORWARD, Way.ALARMED))
        removal = next(row for row in rows if row.activity == "remove_member")
        verdict = await matrix.run_scenario(Scenario(Way.ALARMED, (Cell(removal, Fault.JANITOR),)))
    assert (verdict.outcome, verdict.wrong) == ("replaced", []), verdict.reason
    assert verdict.reached
    assert "disarm_alarm_of_removed_member" in {call.activity for call in verdict.calls}
