"""The fault matrix of a recovery has every step and every fault, and its tests have every wanted cell."""

import pytest

from tests.lab.matrix.cells import Fault
from tests.lab.matrix.recovery.cells import (
    CELLS,
    FAULTS,
    FORBIDDEN,
    OF_A_STEP,
    PAIRS,
    ROWS,
    STAGES,
    STEPS,
    WANTED,
)
from tests.lab.matrix.recovery.matrix import PARTS, scenarios_for
from tests.support.scripted.declared import OF_RECOVERY, UNDONE_BY

pytestmark = pytest.mark.tier("ci")


def test_every_step_of_a_recovery_has_a_row():
    """On the matrix's paths no data is given up, so the snapshot is copied by the step that a replacement has, too.

    No path denies the status to the pods, which alone makes a repair ask as root. On every path a member has data.
    """
    steps = (OF_RECOVERY - {"keep_source_snapshot", "examine_repair", "search_for_earlier_data"}) | {
        "copy_snapshot"
    }
    assert {row.activity for row in ROWS} == steps, "add the step to STEPS in cells.py"


def test_every_compensation_has_a_row_in_a_rollback():
    compensations = {name for step in OF_RECOVERY for name in UNDONE_BY[step]}
    assert {step for path in FORBIDDEN for step in STEPS[path]} == compensations


@pytest.mark.parametrize("stage", STAGES)
def test_every_stage_gets_every_fault(stage):
    assert {cell.fault for cell in WANTED if (cell.row.way, cell.row.activity) in STAGES[stage]} == set(
        FAULTS
    )


def test_every_fault_occurs_in_ci():
    assert {cell.fault for cell in PAIRS} == set(FAULTS)


@pytest.mark.parametrize("fault", [Fault.FAILS, Fault.LOST])
def test_every_step_fails_and_loses_a_response_in_ci(fault):
    assert [cell.row for cell in PAIRS if cell.fault is fault] == ROWS


def test_every_wanted_cell_belongs_to_one_lab_of_one_test():
    of_tests = [cell for part in PARTS.values() for cells in part for cell in cells]
    assert sorted(cell.name for cell in of_tests) == sorted(cell.name for cell in WANTED)


def test_scenarios_have_every_cell_and_only_the_last_cell_may_end_a_run():
    left = CELLS
    while scenarios := scenarios_for(left):
        cells = scenarios[0].cells
        assert not any(cell.may_end for cell in cells[:-1])
        others = [cell.row.activity for cell in cells if cell.fault not in OF_A_STEP]
        assert all([cell.row.activity for cell in cells].count(step) == 1 for step in others)
        assert [cell.fault for cell in cells].count(Fault.CANCELLED) <= 1
        left = [cell for cell in left if cell not in cells]
    assert left == []
