"""Runs a scenario: one recovery with the faults of its cells, a person who answers, and the judge's verdict."""

import asyncio
from contextlib import suppress
from functools import partial

from temporalio.common import WorkflowIDConflictPolicy
from temporalio.service import RPCError

from lab.fixture.names import NAMESPACE, STATEFUL_SET
from replace_etcd.models.recovery import ID_PREFIX, WORKFLOW_TYPE, Action, RecoveryApproval
from replace_etcd.models.request import Approval, Choice, NodeDown, Resolution
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.lab.matrix.cells import Cell, Fault, Way
from tests.lab.matrix.injection import A_WHILE, FaultyRun
from tests.lab.matrix.matrix import STEADY
from tests.lab.matrix.recovery.cells import FORBIDDEN, ROWS, STARTS, SWITCH, Path
from tests.lab.matrix.recovery.judge import Recovery, judge
from tests.support.faults.proxy import Rule, answers, drop_in_the_middle, on

ACTIONS = {Path.UNDO: Action.UNDO, Path.DELETE: Action.DELETE_OLD_DATA}
ADDITIONS = (Path.ADD, Path.ADD_BACK)
INTERRUPTION = Cell(next(row for row in ROWS if row.activity == "examine_data"), Fault.JANITOR)
SPEAKER = "the director"
POLL = 1.0


class RecoveryRun(FaultyRun):
    """One running scenario of a recovery."""

    def __init__(self, product, cluster, scenario, mortal):
        super().__init__(product, scenario, STEADY, mortal)
        self._namespace, self._cluster, self._path = NAMESPACE, cluster, scenario.way
        self._action = ACTIONS.get(self._path, Action.RESTORE)
        self._abandons = self._path is Path.HELD

    async def run(self):
        """Run the scenario and judge it."""
        cluster, cells = self._cluster, self._scenario.cells
        self._recovery = Recovery(
            self._action,
            await cluster.observe(),
            cluster.acknowledged,
            may_roll_back=self._path in (*FORBIDDEN, Way.INTERRUPTED) or any(cell.may_end for cell in cells),
            loses_node=self._path is Path.LOST_NODE,
            adds_member=self._path in ADDITIONS,
            starts_pods=self._path in STARTS,
            updates_member=self._path is Path.UPDATE,
            old_data=cluster.old_data,
        )
        if outcome := await self._run_to_its_end(self._steering(), self._answer()):
            self.verdict.wrong += await self._judged(outcome)
        if await cluster.record():
            self.verdict.wrong.append("the next run did not finish it")
        return self.verdict

    async def go_on(self):
        return await self._product.client.start_workflow(
            WORKFLOW_TYPE,
            {"user_cluster": NAMESPACE, "action": self._action},
            id=f"{ID_PREFIX}{NAMESPACE}",
            task_queue=self._queue,
            id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
            result_type=ReplacementResult,
        )

    async def _end(self):
        """A run that is left incomplete is judged, and then the next run has to finish its work."""
        outcome = await super()._end()
        if outcome is not Outcome.LEFT_INCOMPLETE:
            return outcome
        self._abandons = False
        if await self._awaits_janitor():
            await self._janitor()
        self.verdict.wrong += [f"left incomplete: {said}" for said in await self._judged(Outcome.INTERRUPTED)]
        self._handle = await self.go_on()
        return await super()._end()

    def _effect(self, cell):
        return self._once_off(cell, partial(cell.row.is_hit, cell.fault))

    def _rules(self):
        """The first rule that matches gets a request, which decides the order of the rules.

        A twin is released by a request of the next step, which may be meant for that step's fault. And a step sends a
        request again after its twin was held, but not after its answer was lost.
        """
        cells = sorted(
            self._scenario.cells, key=lambda cell: (-ROWS.index(cell.row), cell.fault is Fault.LOST)
        )
        return [rule for cell in cells for rule in self._rules_of(cell)]

    def _rules_of(self, cell):
        if cell.fault is Fault.HTTP_403:
            return [self._rule(cell, self._effect(cell), answers(403), A_WHILE)]
        if cell.fault is Fault.DROPPED:
            return [self._rule(cell, self._effect(cell), drop_in_the_middle)]
        return super()._rules_of(cell)

    def _steering(self):
        async def scale_up(passage):
            await self._cluster.scale_up()
            return await passage.through()

        if self._path is Path.HELD:
            return [Rule(on(SWITCH), scale_up)]
        if self._path in FORBIDDEN:
            return [Rule(on(FORBIDDEN[self._path], path="/statefulsets|/pods"), answers(403), times=None)]
        return self._in_the_middle(INTERRUPTION) if self._path is Way.INTERRUPTED else []

    async def _answer(self):
        while True:
            await asyncio.sleep(POLL)
            with suppress(RPCError):  # the worker is killed, or the run has ended
                if question := (await self._product.progress(self._handle)).waiting_for:
                    await self._said([self._answer_to(question)])

    def _answer_to(self, question):
        if question == "node":
            return "confirm_node_down", NodeDown(by=SPEAKER, reason="it is off")
        if question != "approval":
            return "resolve", Resolution(
                choice=Choice.ABANDON if self._abandons else Choice.RETRY, by=SPEAKER
            )
        if self._path is Way.INTERRUPTED or FORBIDDEN.get(self._path) in self._seen_in:
            return "decline", Approval(approver=SPEAKER)
        return "approve", RecoveryApproval(approver=SPEAKER, confirm=STATEFUL_SET)

    async def _awaits_janitor(self):
        record = await self._cluster.record()
        return record is not None and record.outcome is None

    async def _problems(self, outcome):
        return judge(self._recovery, outcome, await self._cluster.observe())
