"""Runs a scenario: one replacement of one user cluster, with the faults of its cells, and the judge's verdict."""

import asyncio
from contextlib import suppress
from typing import Any

from aiohttp import web
from temporalio.service import RPCError

from replace_etcd.models import Input
from replace_etcd.models.request import Choice, NodeDown, Resolution
from replace_etcd.models.result import Outcome
from tests.lab.matrix.cells import POINT_OF_NO_RETURN, Cell, Effect, Fault, Row, Scenario, Way
from tests.lab.matrix.injection import POLL, CellResult, FaultyRun
from tests.support.backends import Backend
from tests.support.faults.cluster_pool import ClusterPool, FailedCluster, start
from tests.support.faults.judge import EVERYTHING_BACK, ClusterState, ObservedScenario, judge
from tests.support.faults.killer import Mortal
from tests.support.faults.proxy import (
    Passage,
    Rule,
    answers,
    on,
)
from tests.support.faults.user_cluster import FAILED
from tests.support.product import Handle, ProductHarness

GUARDED_FOR = 60.0
RETRIES = 4
SPEAKER = "the director"
INTERRUPTION = Cell(Row(Way.FORWARD, "cordon_node", 6, Effect.CHANGE, has_exec=False), Fault.JANITOR)
"""A moment at which there is something to roll back."""
FORGETTING = Cell(
    Row(
        Way.RESET, "restore_pod_disruption_budget", 0, Effect.CHANGE, has_exec=False, begin=POINT_OF_NO_RETURN
    ),
    Fault.RESET,
)
"""During a rollback; the next run does not know how far the rollback got."""
MOVES = {Way.MOVE, Way.MOVE_BACK}
IN_PLACE = {Way.IN_PLACE, Way.IN_PLACE_BACK, *MOVES}
REJOIN = {"limits": {"rejoin": "PT3S"}}


class ScenarioRun(FaultyRun):
    """One running scenario of a replacement."""

    def __init__(
        self,
        product: ProductHarness[Backend],
        pool: ClusterPool,
        scenario: Scenario,
        queue: str,
        mortal: Mortal | None = None,
    ) -> None:
        super().__init__(product, scenario, queue, mortal)
        self._pool = pool
        self._cluster: FailedCluster
        self._before: ClusterState
        self._asked = asyncio.Event()

    async def run(self, pod_management: str) -> CellResult:
        """Run the scenario and judge it."""
        alarm = Way.ALARMED in self._scenario.ways
        lost_disk = Way.LOST in self._scenario.ways
        dead = lost_disk or Way.DEAD in self._scenario.ways
        moves = bool(self._scenario.ways & MOVES)
        if moves:
            self._cluster = await self._pool.cluster_with_spare_disk(pod_management)
        else:
            self._cluster = await self._pool.failed_cluster(
                pod_management, alarm=alarm, dead=dead, lost_disk=lost_disk
            )
        self._namespace = self._cluster.namespace
        try:
            outcome = await self._played()
        except BaseException:
            await self._pool.retire(self._cluster)
            raise
        if (
            not self.verdict.wrong
            and not (dead or moves)
            and (outcome is Outcome.REPLACED or (outcome in EVERYTHING_BACK and not alarm))
        ):
            self._pool.give_back(self._cluster, pod_management)
        else:
            await self._pool.retire(self._cluster)
        return self.verdict

    async def _played(self) -> Outcome:
        """Return how the replacement ended; problems go into the verdict."""
        if Way.HELD in self._scenario.ways:
            await self._cluster.keep_from_rejoining()
        self._before = await self._cluster.read_cluster_state()
        outcome = await self._run_to_its_end(self._led_astray(), self._answer_holds())
        if outcome is None:
            return Outcome.INTERRUPTED
        if await self._awaits_janitor():
            # A run that fails without an outcome leaves its record to the janitor, which the Schedule starts.
            await self._janitor()
            outcome = Outcome.INTERRUPTED
        self.verdict.wrong += await self._judged(outcome)
        if outcome is Outcome.LEFT_INCOMPLETE and Way.HELD not in self._scenario.ways:
            self.verdict.wrong.append("it was given up")
        if not await self._takes_writes():
            self.verdict.wrong.append("a write is refused")
        await self._cluster.let_rejoin()
        return outcome

    async def _takes_writes(self) -> bool:
        """Nobody can write under an alarm whose member stays."""
        stays = Way.ALARMED in self._scenario.ways and not self._cluster.removed
        return stays or await self._cluster.takes_writes()

    async def go_on(self) -> Handle:
        """Start the replacement, or start it again after it was ended from outside: it resumes."""
        fields: dict[str, Any] = REJOIN if Way.HELD in self._scenario.ways else {}
        if Way.LOST in self._scenario.ways:
            fields = {"new_volume": True}
        if self._scenario.ways & IN_PLACE:
            fields = {"procedure": "in-place"}
        if self._scenario.ways & MOVES:
            fields |= {"failed_replica": FAILED, "new_volume": True}
        return await start(
            self._product.client, "ReplaceEtcdReplica", "replace-etcd", self._namespace, self._queue, **fields
        )

    def _led_astray(self) -> list[Rule]:
        """Return the proxy rules that steer a replacement off the forward path, and that detect its holds."""

        async def asked(passage: Passage) -> web.StreamResponse:
            self._asked.set()
            return await passage.through()

        rules = [Rule(on("note_hold"), asked, times=None)]
        if Way.INTERRUPTED in self._scenario.ways:
            rules += self._in_the_middle(INTERRUPTION)
        if Way.RESET in self._scenario.ways:
            rules += self._in_the_middle(FORGETTING)
        if self._scenario.ways & {Way.BACK, Way.RESET, Way.IN_PLACE_BACK, Way.MOVE_BACK}:
            rules.append(Rule(on("remove_member", path="/configmaps"), answers(403), times=None))
        return rules

    async def _answer_holds(self) -> None:
        """Answer holds with `retry`, or with `abandon` if the scenario calls for it."""
        for number in range(1, 100):
            await self._asked.wait()
            self._asked.clear()
            await self._guarded()
            give_up = Way.HELD in self._scenario.ways or number > RETRIES
            resolution = Resolution(choice=Choice.ABANDON if give_up else Choice.RETRY, by=SPEAKER)
            while not await self._said(await self._answers(resolution)):  # noqa: ASYNC110 - only the answer tells
                await asyncio.sleep(POLL)

    async def _answers(self, resolution: Resolution) -> list[tuple[str, Input]]:
        """Return the answer to the open question. A `retry` must not overtake the confirmation that a node is off."""
        if not self._scenario.ways & {Way.DEAD, Way.LOST}:
            return [("resolve", resolution)]
        choices: list[str] = []
        with suppress(RPCError):  # the worker is killed, or the run has ended
            choices = (await self._product.progress(self._handle)).choices
        if "confirm_node_down" in choices:
            return [("confirm_node_down", NodeDown(by=SPEAKER, reason="it is off", out_of_service=True))]
        return [("resolve", resolution)] if choices else []

    async def _guarded(self) -> None:
        """Delay the answer to a hold: it ends the guard, which a fault must hit or the recording must include."""
        meant = [cell for cell in self._scenario.cells if cell.row.activity == "stand_guard"]
        seen = {"stand_guard"} if self._scenario == Scenario(Way.HELD, ()) else set()
        with suppress(TimeoutError):
            async with asyncio.timeout(GUARDED_FOR):
                while not (  # noqa: ASYNC110 - nothing announces it
                    self.verdict.reached.issuperset(meant) and self._seen_in.issuperset(seen)
                ):
                    await asyncio.sleep(POLL)

    async def _awaits_janitor(self) -> bool:
        return (await self._cluster.read_cluster_state()).recorded == ""

    async def _problems(self, outcome: Outcome) -> list[str]:
        return judge(await self._seen(outcome))

    async def _seen(self, outcome: Outcome) -> ObservedScenario:
        after = await self._cluster.read_cluster_state()
        old_member_id = next(member.id for member in self._before.members if member.name == FAILED)
        if outcome is Outcome.REFUSED and all(member.id != old_member_id for member in after.members):
            outcome = Outcome.REPLACED  # nothing was left to do: all of a replacement's promises hold
        if outcome is Outcome.INTERRUPTED and after.recorded is None:
            outcome = Outcome.ROLLED_BACK if not self._cluster.removed else Outcome.REPLACED
        acknowledged, read = await self._cluster.writes()
        return ObservedScenario(
            failed=FAILED,
            old_member_id=old_member_id,
            before=self._before,
            after=after,
            outcome=outcome,
            removed=tuple(self._cluster.removed),
            sightings=tuple(self._cluster.sightings),
            acknowledged=acknowledged,
            read=read,
            in_place=bool(self._scenario.ways & IN_PLACE),
        )
