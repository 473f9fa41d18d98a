"""Missed and failed cells are queued again, and every waiting task learns when nothing is left."""

import asyncio

from tests.lab.matrix.backlog import Backlog
from tests.lab.matrix.cells import Cell, Effect, Fault, Row, Scenario, Way


def cell(place: int, fault: Fault = Fault.HTTP_500) -> Cell:
    return Cell(Row(Way.FORWARD, f"step_{place}", place, Effect.CHANGE, has_exec=False), fault)


CELLS = [cell(place) for place in range(4)]


async def begun(backlog: Backlog) -> Scenario:
    scenario = await backlog.next()
    assert scenario is not None
    return scenario


async def test_settled_cells_are_not_queued_again() -> None:
    backlog = Backlog(CELLS)
    assert list((await begun(backlog)).cells) == CELLS
    await backlog.done()
    assert await backlog.next() is None


async def test_missed_cells_are_retried_together_and_then_alone() -> None:
    backlog = Backlog(CELLS)
    await begun(backlog)
    await backlog.done(missed=CELLS[1:3])
    again = await begun(backlog)
    assert list(again.cells) == CELLS[1:3]
    await backlog.done(missed=again.cells)
    for expected in CELLS[1:3]:
        assert list((await begun(backlog)).cells) == [expected]
        await backlog.done()
    assert await backlog.next() is None


async def test_failed_scenario_is_retried_first_in_halves() -> None:
    backlog = Backlog([*CELLS, *(cell(place, Fault.HTTP_409) for place in range(3))])
    wrong = await begun(backlog)
    assert list(wrong.cells) == CELLS
    await backlog.done(apart=wrong.cells)
    assert [list((await begun(backlog)).cells) for _ in range(2)] == [CELLS[:2], CELLS[2:]]


async def test_scenarios_that_kill_a_worker_come_first_then_the_longest() -> None:
    backlog = Backlog([*CELLS, cell(0, Fault.KILLED), cell(0, Fault.HTTP_409)])
    scenarios = [await begun(backlog) for _ in range(3)]
    assert [scenario.kills for scenario in scenarios] == [True, False, False]
    assert len(scenarios[1].cells) > len(scenarios[2].cells)


async def test_waiting_task_gets_missed_cells_or_learns_that_none_are_left() -> None:
    backlog = Backlog(CELLS)
    await begun(backlog)
    waiting = [asyncio.create_task(backlog.next()) for _ in range(2)]
    await asyncio.sleep(0)
    assert not any(task.done() for task in waiting)
    await backlog.done(missed=CELLS[:1])
    given, pending = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
    assert [task.result() for task in given] == [Scenario(Way.FORWARD, (CELLS[0],))]
    await backlog.done()
    assert await asyncio.gather(*pending) == [None]
