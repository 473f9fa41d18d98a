"""The whole fault matrix: record the paths, run the cells in concurrent scenarios, and report the failing cells."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from lab.processes import Component
from tests.lab.matrix.backlog import Backlog
from tests.lab.matrix.cells import POINT_OF_NO_RETURN, Cell, Row, Scenario, Way, rows
from tests.lab.matrix.director import ScenarioRun
from tests.lab.matrix.injection import CellResult
from tests.support.backends import Backend
from tests.support.faults.cluster_pool import ClusterPool
from tests.support.faults.killer import Mortal
from tests.support.faults.nodes import Cluster, Disks
from tests.support.faults.proxy import Call
from tests.support.faults.workers import matrix_worker
from tests.support.product import ProductHarness, product_on_model

STEADY = "steady"
POLICIES = ("OrderedReady", "Parallel")
Report = Callable[[Cell, str], None]
Hire = Callable[[str], Component]
"""Makes the worker of a task queue."""
CLEAN = "clean"
IN_BOTH = ("remove_member", "clean_data_directory", "add_member")
OF_A_MOVE = ("try_new_volume", "move_leadership", "release_volume_claim")
RECORDED_WITHIN = 400.0
ENDS = {
    Way.FORWARD: "replaced",
    Way.DEAD: "replaced",
    Way.LOST: "replaced",
    Way.ALARMED: "replaced",
    Way.INTERRUPTED: "replaced",
    Way.BACK: "rolled_back",
    Way.RESET: "rolled_back",
    Way.HELD: "left_incomplete",
    Way.IN_PLACE: "replaced",
    Way.IN_PLACE_BACK: "rolled_back",
    Way.MOVE: "replaced",
    Way.MOVE_BACK: "rolled_back",
}


@dataclass
class Result:
    """The result of every cell: `clean`, or its problems."""

    verdicts: dict[Cell, str] = field(default_factory=dict)
    apart: list[str] = field(default_factory=list)
    """Stories that were wrong as a whole, and were taken apart."""
    hung: list[str] = field(default_factory=list)
    """Where workers hung, which were restarted."""
    cut_off: list[str] = field(default_factory=list)
    """The scenarios that were running at the deadline, and the last activity of each."""
    scenarios: int = 0
    kills: int = 0

    @property
    def wrong(self) -> list[str]:
        """The cells that are not clean."""
        return [f"{cell.name}: {said}" for cell, said in self.verdicts.items() if said != CLEAN]


class Matrix:
    """Runs scenarios on a shared worker; a scenario that kills its worker gets its own."""

    def __init__(
        self, product: ProductHarness[Backend], pool: ClusterPool, hire: Hire, at_once: int = 1
    ) -> None:
        self.result = Result()
        self._product = product
        self._pool = pool
        self._hire = hire
        self._hands = at_once
        self._numbers = itertools.count()

    async def rows(self, ways: Sequence[Way] = tuple(Way)) -> list[Row]:
        """Return the activities of each path, recorded from a run without faults."""
        try:
            async with asyncio.timeout(RECORDED_WITHIN), asyncio.TaskGroup() as group:
                tasks = [group.create_task(self.run_scenario(Scenario(way, ()), POLICIES[0])) for way in ways]
        except TimeoutError:
            raise AssertionError(f"runs without any fault did not end: {self.result.cut_off}") from None
        runs = [task.result() for task in tasks]
        for run in runs:
            if run.wrong or run.outcome != ENDS[run.scenario.way]:
                raise AssertionError(
                    f"{run.scenario.way} without any fault: {run.outcome}: {run.reason} {run.wrong}"
                )
        calls: dict[Way, list[Call]] = {way: [] for way in Way} | {
            run.scenario.way: run.calls for run in runs
        }
        forward = rows(Way.FORWARD, calls[Way.FORWARD])
        back = rows(Way.BACK, calls[Way.BACK], POINT_OF_NO_RETURN)
        held = rows(Way.HELD, calls[Way.HELD], "promote_member")
        dead = rows(Way.DEAD, calls[Way.DEAD], skip=[*forward, *held])
        # The steps `IN_BOTH` are the runbook's too, but leave another state to the run that resumes.
        in_place = rows(
            Way.IN_PLACE, calls[Way.IN_PLACE], skip=[r for r in forward if r.activity not in IN_BOTH]
        )
        # In a rollback the guard sends a request only if it happens to see the released pod go.
        guard = [row for row in in_place if row.activity == "look_after_etcd"]
        lost = rows(Way.LOST, calls[Way.LOST], skip=[*forward, *held, *dead])
        return [
            *forward,
            *dead,
            *(row for row in lost if row.activity != "try_new_volume"),  # a move has its cells
            *rows(Way.ALARMED, calls[Way.ALARMED], skip=forward),
            *rows(Way.INTERRUPTED, calls[Way.INTERRUPTED], skip=[*forward, *back]),
            *back,
            *rows(Way.RESET, calls[Way.RESET], POINT_OF_NO_RETURN, skip=[*forward, *back]),
            *held,
            *in_place,
            *rows(Way.IN_PLACE_BACK, calls[Way.IN_PLACE_BACK], POINT_OF_NO_RETURN, skip=[*back, *guard]),
            *(row for row in rows(Way.MOVE, calls[Way.MOVE]) if row.activity in OF_A_MOVE),
            *rows(Way.MOVE_BACK, calls[Way.MOVE_BACK], POINT_OF_NO_RETURN, skip=[*back, *guard]),
        ]

    async def play(self, wanted: Sequence[Cell], report: Report, within: float) -> Result:
        """Run every cell, in as many concurrent scenarios as allowed. A cell may get no verdict by the deadline."""
        backlog = Backlog(wanted)
        with suppress(TimeoutError):
            async with asyncio.timeout(within), asyncio.TaskGroup() as group:
                for _ in range(self._hands):
                    group.create_task(self._play_from(backlog, report))
        return self.result

    async def _play_from(self, backlog: Backlog, report: Report) -> None:
        while (scenario := await backlog.next()) is not None:
            verdict = await self.run_scenario(scenario)
            if len(scenario.cells) == 1 and not verdict.wrong and not verdict.reached:
                # Under `Parallel` the controller itself does some of what a step does under `OrderedReady`.
                verdict = await self.run_scenario(scenario, POLICIES[0])
            left = self._take(verdict, report)
            await (backlog.done(apart=left) if verdict.wrong else backlog.done(missed=left))

    def _take(self, verdict: CellResult, report: Report) -> list[Cell]:
        """Record the settled cells; return the cells that have to run (again)."""
        scenario = verdict.scenario
        self.result.hung += verdict.hung
        if len(scenario.cells) == 1:
            (cell,) = scenario.cells
            said = "; ".join(verdict.wrong)
            if not said and cell not in verdict.reached:
                said = "the replacement never came by"
            self._settle(cell, f"{verdict.outcome} ({verdict.reason}): {said}" if said else CLEAN, report)
            return []
        if verdict.wrong:
            said = f"{verdict.outcome} ({verdict.reason}): {'; '.join(verdict.wrong)}"
            self.result.apart.append(f"{scenario.name}: {said}")
            return list(scenario.cells)
        for cell in scenario.cells:
            if cell in verdict.reached:
                self._settle(cell, CLEAN, report)
        return [cell for cell in scenario.cells if cell not in verdict.reached]

    def _settle(self, cell: Cell, said: str, report: Report) -> None:
        self.result.verdicts[cell] = said
        report(cell, said)

    async def run_scenario(self, scenario: Scenario, policy: str | None = None) -> CellResult:
        """Run one scenario to its verdict, alternating between the two pod management policies."""
        number = next(self._numbers)
        self.result.scenarios += 1
        policy = policy or POLICIES[number % len(POLICIES)]
        if not scenario.kills:
            return await self._told(ScenarioRun(self._product, self._pool, scenario, STEADY), policy)
        queue = f"killed-{number}"
        own = self._hire(queue)
        await own.start()
        mortal = Mortal(own)
        try:
            return await self._told(ScenarioRun(self._product, self._pool, scenario, queue, mortal), policy)
        finally:
            await own.kill()
            self.result.kills += mortal.kills

    async def _told(self, play: ScenarioRun, policy: str) -> CellResult:
        """Run a scenario; an exception is reported as its failure, and does not end the other scenarios."""
        try:
            return await play.run(policy)
        except asyncio.CancelledError:
            self.result.cut_off.append(
                f"{play.verdict.scenario.name or play.verdict.scenario.way}: {play.state()}"
            )
            raise
        except Exception as error:
            play.verdict.wrong = [repr(error)]
            return play.verdict


@asynccontextmanager
async def a_matrix(
    directory: Path, cluster: Callable[[str, Disks], Cluster], at_once: int, *, hurry: bool
) -> AsyncIterator[Matrix]:
    """Start the product on the model backend with this kind of etcd, and the shared worker."""
    async with (
        product_on_model(directory, cluster) as product,
        workers(product, hurry=hurry) as hire,
    ):
        yield Matrix(product, product.backend, hire, at_once)
        if product.backend.nodes.unknown:
            raise AssertionError(f"the model has no answer to: {set(product.backend.nodes.unknown)}")


@asynccontextmanager
async def workers(product: ProductHarness[Backend], *, hurry: bool) -> AsyncIterator[Hire]:
    """Run the shared worker, and yield a function that builds further workers."""
    hire = partial(
        matrix_worker, product.directory, proxy=product.proxy, temporal=product.temporal, hurry=hurry
    )
    steady = hire(STEADY)
    await steady.start()
    try:
        yield hire
    finally:
        await steady.kill()
