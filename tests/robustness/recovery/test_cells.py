"""The fault matrix of a recovery has every step, and plays every cell."""

from tests.robustness.cells import Fault, cells
from tests.robustness.recovery.__main__ import ROUND
from tests.robustness.recovery.cells import FAULTS, ROWS, STEPS, Path, next_scenario
from tests.support.declared import OF_RECOVERY
from workflows.recovery import addition, procedure


def test_every_step_of_a_recovery_has_a_row():
    assert {row.activity for row in ROWS} == OF_RECOVERY, "add the step to STEPS in cells.py"


def test_every_compensation_has_a_row_in_the_rollback():
    assert list(STEPS[Path.BACK]) == [each.__name__ for each in procedure.COMPENSATIONS]
    assert list(STEPS[Path.ADD_BACK]) == [each.__name__ for each in addition.COMPENSATIONS]


def test_rounds_play_every_cell_and_only_the_last_cell_may_end_a_run():
    left = cells(ROWS, FAULTS)
    for path, ends in ROUND * 2 * len(FAULTS):
        if scenario := next_scenario(path, left, ends=ends):
            assert [cell for cell in scenario.cells if cell.may_end] == list(scenario.cells[-1:]) * ends
            assert len({cell.row.activity for cell in scenario.cells}) == len(scenario.cells)
            assert [cell.fault for cell in scenario.cells].count(Fault.CANCELLED) <= 1
            left = [cell for cell in left if cell not in scenario.cells]
    assert left == []
