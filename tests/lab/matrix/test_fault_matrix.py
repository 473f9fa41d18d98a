"""How the cells of the fault matrix are packed: every cell is in one scenario, and every scenario can run."""

from functools import cache

import pytest

from tests.lab.matrix.cells import (
    OF_EVERY_STEP,
    PHASES,
    TOGETHER,
    Cell,
    Effect,
    Fault,
    Row,
    Scenario,
    Way,
    cells,
    pack,
    pairs,
)

pytestmark = pytest.mark.tier("ci")


def row(place: int, way: Way = Way.FORWARD) -> Row:
    """Ten activities, the first five of which come before the removal; the odd ones run commands."""
    return Row(
        way=way,
        activity=f"{way}_{place}",
        place=place,
        effect=Effect.CHANGE,
        has_exec=bool(place % 2),
        can_roll_back=way is Way.FORWARD and place < 5,
        is_last=place == 9,
        begin=f"{Way.FORWARD}_{TURNS[way]}" if way in TURNS else "",
        turn=TURNS.get(way, 100),
    )


TURNS = {Way.BACK: 5, Way.RESET: 5, Way.HELD: 7}
ROWS = [row(place, way) for way in Way for place in range(10)]


@cache
def scenarios() -> list[Scenario]:
    """The packed scenarios; packing takes a second."""
    return pack(cells(ROWS))


def test_every_cell_is_in_one_scenario() -> None:
    wanted = cells(ROWS)
    packed = [cell for scenario in scenarios() for cell in scenario.cells]
    assert sorted(cell.name for cell in packed) == sorted(cell.name for cell in wanted)


def test_scenario_follows_one_path_through_distinct_activities_in_order() -> None:
    for scenario in scenarios():
        assert any(scenario.ways <= together for together in TOGETHER), scenario.name
        assert len({cell.row.activity for cell in scenario.cells}) == len(scenario.cells), scenario.name
        order = [(cell.row.begin != "", cell.row.place) for cell in scenario.cells]
        assert order == sorted(order), scenario.name


def test_branching_scenario_reaches_only_forward_cells_before_its_branch() -> None:
    for scenario in scenarios():
        turns = [TURNS[way] for way in scenario.ways if way in TURNS]
        forward = [cell.row.place for cell in scenario.cells if cell.row.way is Way.FORWARD]
        assert all(place < turn for place in forward for turn in turns), scenario.name


def test_cell_that_may_end_the_replacement_is_last_in_its_scenario() -> None:
    for scenario in scenarios():
        *others, _ = scenario.cells
        assert not any(cell.may_end for cell in others), scenario.name


def test_worker_kills_get_scenarios_of_their_own() -> None:
    for scenario in scenarios():
        assert len({cell.fault is Fault.KILLED for cell in scenario.cells}) == 1, scenario.name


def test_no_cell_drops_a_missing_exec_or_follows_the_last_activity() -> None:
    wanted = cells(ROWS)
    assert Cell(row(2), Fault.DROPPED) not in wanted
    assert Cell(row(3), Fault.DROPPED) in wanted
    assert Cell(row(9), Fault.TERMINATED_AFTER) not in wanted


def test_pairs_give_every_step_both_faults_and_every_phase_each_other_fault_once() -> None:
    chosen = pairs(cells(ROWS))
    assert {cell for cell in chosen if cell.fault in OF_EVERY_STEP} == set(cells(ROWS, OF_EVERY_STEP))

    def others(found: list[Cell]) -> list[tuple[Fault, str, bool]]:
        return sorted(
            (c.fault, PHASES[c.row.way], c.row.can_roll_back) for c in found if c.fault not in OF_EVERY_STEP
        )

    assert others(chosen) == sorted(set(others(cells(ROWS))))
