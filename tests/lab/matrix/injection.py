"""Injects the faults of a scenario's cells into a replacement or a recovery.

Network faults are rules of the proxy. A cancel, a termination or a reset is sent while a request of the activity is
held, so that it hits the activity in the middle; the request is released afterwards and takes effect late. Whatever
ends a run, it is started again until it ends by itself (`go_on`).
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from aiohttp import web
from google.protobuf.json_format import MessageToJson
from temporalio.api.enums.v1 import PendingActivityState
from temporalio.client import WorkflowFailureError, WorkflowHandle
from temporalio.exceptions import ApplicationError, CancelledError, TerminatedError
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.client import AnswerRejected, answer_run
from replace_etcd.models import Input
from replace_etcd.models.janitor import WORKFLOW_TYPE, RestoreResult
from replace_etcd.models.result import EtcdNow, Outcome, ReplacementResult
from tests.lab.matrix.cells import Cell, Fault, Scenario, Way
from tests.lab.matrix.hung_worker import restart_hung_worker
from tests.lab.matrix.standstill import while_it_comes_on
from tests.support.backends import Backend
from tests.support.faults.cluster_pool import start
from tests.support.faults.killer import Mortal
from tests.support.faults.proxy import (
    Call,
    Held,
    Passage,
    Rule,
    answers,
    drop_in_the_middle,
    lose_the_answer,
    on,
    reset,
)
from tests.support.product import Handle, ProductHarness
from tests.support.temporal.resets import reset_to, tasks_that_scheduled
from workflows.engine.errors import GIVES_UP

STANDSTILL = 600.0
"""So long may a story meet neither a fault nor an activity that it has not met before, on the slowest machine."""
CALM_WITHIN = 30.0
POLL = 0.3
ANSWER_WITHIN = timedelta(seconds=20)
"""A worker that was killed may have to come back before it takes an answer, or says that it waits for none."""
STATE_THE_HEALTH = (Outcome.REPLACED, Outcome.RECOVERED, Outcome.ROLLED_BACK, Outcome.LEFT_INCOMPLETE)
A_WHILE = 3
"""So many requests meet an error, one after the other."""
FOR_A_WHILE = {
    Fault.HTTP_500: answers(500),
    Fault.HTTP_409: answers(409),
    Fault.HTTP_403: answers(403),
    Fault.HTTP_429: answers(429, retry_after=1),
    Fault.CONNECTION_RESET: reset,
}
ONCE = {Fault.FAILS: answers(500), Fault.LOST: lose_the_answer}
JANITORS = 8


@dataclass
class CellResult:
    """How a scenario ended."""

    scenario: Scenario
    outcome: str = "did not end"
    reason: str = ""
    wrong: list[str] = field(default_factory=list)
    hung: list[str] = field(default_factory=list)
    """Where its workers hung."""
    reached: set[Cell] = field(default_factory=set)
    calls: list[Call] = field(default_factory=list)


class FaultyRun(ABC):
    """One running scenario. A subclass starts the workflow, answers its questions, and has the judge."""

    def __init__(
        self, product: ProductHarness[Backend], scenario: Scenario, queue: str, mortal: Mortal | None
    ) -> None:
        self.verdict = CellResult(scenario)
        self._product = product
        self._scenario = scenario
        self._namespace = ""
        self._queue = queue
        self._mortal = mortal
        self._held: list[Held] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._handle: Handle
        self._started_anew = asyncio.Event()
        self._one_at_a_time = asyncio.Lock()
        """A request can be held for two cells: a run that one of them has ended must not be reset by the other.

        What is done to the janitor happens within the turn of the one that left it to him."""
        self._at_the_end: list[Cell] = []
        self._seen_in: set[str] = set()
        self._restoring: WorkflowHandle[Any, Any]

    @abstractmethod
    async def go_on(self) -> Handle:
        """Start the workflow, or start it again after it was ended from outside."""

    @abstractmethod
    async def _awaits_janitor(self) -> bool:
        """Whether there is a record without an outcome."""

    @abstractmethod
    async def _problems(self, outcome: Outcome) -> list[str]:
        """Return what the judge finds at this moment."""

    async def _run_to_its_end(
        self, steering: list[Rule], answering: Coroutine[Any, Any, None]
    ) -> Outcome | None:
        """Return the outcome of the last run; None, with the problem in the verdict, if that run does not end."""
        self._product.proxy.rules[self._namespace] = [self._note(), *self._rules(), *steering]
        try:
            self._handle = await self.go_on()
            self._tasks.append(asyncio.create_task(answering))
            if self._mortal is not None:
                watch = restart_hung_worker(lambda: self._handle, self._mortal, self.verdict.hung)
                self._tasks.append(asyncio.create_task(watch))
            outcome = await while_it_comes_on(self._end(), self._progress, standstill=STANDSTILL)
        except TimeoutError:
            self.verdict.wrong = [f"it did not end: {self.state()}; {await _pending(self._handle)}"]
            with suppress(RPCError):
                await self._handle.terminate("its story is over")
            return None
        finally:
            await self._stop()
        self.verdict.outcome = outcome.value
        return outcome

    def _note(self) -> Rule:
        """Observe every request."""

        def matches(call: Call) -> bool:
            self.verdict.calls.append(call)
            self._seen_in.add(call.activity)
            return False

        return Rule(matches, reset)

    def _rules(self) -> list[Rule]:
        return [rule for cell in self._scenario.cells for rule in self._rules_of(cell)]

    def _rules_of(self, cell: Cell) -> list[Rule]:
        row, fault = cell.row, cell.fault
        if fault in FOR_A_WHILE:
            return [self._rule(cell, self._once_off(cell, on(row.activity)), FOR_A_WHILE[fault], A_WHILE)]
        if fault is Fault.DROPPED:
            return [self._rule(cell, self._once_off(cell, row.is_command), drop_in_the_middle)]
        if fault in ONCE:
            return [self._rule(cell, self._effect(cell), ONCE[fault])]
        if fault is Fault.TWIN:
            return self._twin(cell)
        return [self._killed(cell)] if fault is Fault.KILLED else self._in_the_middle(cell)

    def _once_off(self, cell: Cell, matches: Callable[[Call], bool]) -> Callable[[Call], bool]:
        """If the cell's path branches off the forward path, match only after the replacement has branched off."""
        return lambda call: (not cell.row.begin or cell.row.begin in self._seen_in) and matches(call)

    def _effect(self, cell: Cell) -> Callable[[Call], bool]:
        """Match the request that the fault is for."""
        return self._once_off(cell, cell.row.is_effect)

    def _rule(self, cell: Cell, matches: Callable[[Call], bool], act: Any, times: int | None = 1) -> Rule:
        async def reached(passage: Passage) -> web.StreamResponse:
            self.verdict.reached.add(cell)
            response: web.StreamResponse = await act(passage)
            return response

        return Rule(matches, reached, times)

    def _twin(self, cell: Cell) -> list[Rule]:
        """Delay the first attempt's request until the activity has finished; then let it take effect."""
        held = self._hold()

        async def let_go(passage: Passage) -> web.StreamResponse:
            held.release()
            return await passage.through()

        return [self._rule(cell, self._effect(cell), held), Rule(self._later(cell), let_go)]

    def _killed(self, cell: Cell) -> Rule:
        """Kill the worker while the request is in flight; the request still takes effect."""
        mortal = self._mortal
        assert mortal is not None

        async def killed(passage: Passage) -> web.StreamResponse:
            await mortal.kill()
            with suppress(ConnectionError):
                await passage.to_the_end()
            return passage.drop()

        return self._rule(cell, self._effect(cell), killed)

    def _in_the_middle(self, cell: Cell) -> list[Rule]:
        """What is done to the workflow while a request of the activity, or of the next one, is held."""
        done: dict[Fault, Callable[[Cell, Held], Awaitable[bool]]] = {
            Fault.CANCELLED: self._cancel,
            Fault.TERMINATED: self._terminate,
            Fault.TERMINATED_AFTER: self._terminate,
            Fault.JANITOR: self._leave_it_to_the_janitor,
            Fault.RESET: self._reset,
        }
        afterwards = cell.fault in (Fault.TERMINATED_AFTER, Fault.RESET)
        if afterwards and cell.row.is_last:
            self._at_the_end.append(cell)
            return []
        held = self._hold()

        async def act() -> None:
            await held.arrived.wait()
            async with nullcontext() if cell.row.way is Way.INTERRUPTED else self._one_at_a_time:
                if await done[cell.fault](cell, held) and cell in self._scenario.cells:
                    self.verdict.reached.add(cell)
            held.release()

        self._tasks.append(asyncio.create_task(act()))
        return [Rule(self._later(cell) if afterwards else self._effect(cell), held)]

    def _hold(self) -> Held:
        held = Held()
        self._held.append(held)
        return held

    def _later(self, cell: Cell) -> Callable[[Call], bool]:
        """Match what comes after an activity."""
        begun, is_effect = False, self._effect(cell)

        def matches(call: Call) -> bool:
            nonlocal begun
            if call.activity == cell.row.activity:
                begun = begun or is_effect(call)
                return False
            return begun and bool(call.namespace) and call.activity not in ("stand_guard", "look_after_etcd")

        return matches

    async def _cancel(self, cell: Cell, held: Held) -> bool:
        """Cancel the run; for a request of the janitor or a terminated run, the cell gets its own scenario."""
        handle = self._run_of(cell)
        if not await tasks_that_scheduled(handle, cell.row.activity):
            return False
        await handle.cancel()
        return True

    async def _terminate(self, cell: Cell, held: Held) -> bool:
        if cell.row.way is Way.INTERRUPTED:  # the Schedule starts another janitor
            await self._restoring.terminate(cell.name)
            return True
        await self._handle.terminate(cell.name)
        self._handle = await self.go_on()
        self._started_anew.set()
        return True

    async def _leave_it_to_the_janitor(self, cell: Cell, held: Held) -> bool:
        """Let the janitor roll back or secure what the ended run has left; then start the replacement again."""
        await self._handle.terminate(cell.name)
        held.release()
        await self._janitor()
        self.verdict.wrong += [
            f"after the janitor: {said}" for said in await self._judged(Outcome.INTERRUPTED)
        ]
        self._handle = await self.go_on()
        self._started_anew.set()
        return True

    async def _janitor(self) -> None:
        """Start the janitor, and again if it was terminated or reached no verdict, as its Schedule does."""
        said = "nothing"
        for _ in range(JANITORS):
            self._restoring = await start(
                self._product.client, WORKFLOW_TYPE, "restore-etcd", self._namespace, self._queue
            )
            with suppress(WorkflowFailureError):
                result: RestoreResult = await asyncio.wait_for(self._restoring.result(), STANDSTILL)
                said = ", ".join(f"{found.verdict}: {found.reason}" for found in result.records)
            if not await self._awaits_janitor():
                return
            await asyncio.sleep(POLL)
        self.verdict.wrong.append(f"{JANITORS} janitors one after the other; the last said {said}")

    def _run_of(self, cell: Cell) -> WorkflowHandle[Any, Any]:
        """The run whose activity it is: the replacement's, or the janitor's."""
        return self._restoring if cell.row.way is Way.INTERRUPTED else self._handle

    async def _reset(self, cell: Cell, held: Held | None = None) -> bool:
        """Reset the run to before the activity was scheduled; a resumed run may never have scheduled it."""
        handle = self._run_of(cell)
        points = await tasks_that_scheduled(handle, cell.row.activity)
        if not points:
            return False
        run_id = handle.run_id or handle.result_run_id or ""
        client = self._product.client
        again = await reset_to(client, handle.id, points[-1], run_id=run_id, why=cell.name)
        if handle is not self._handle:
            return True
        self._handle = client.get_workflow_handle(handle.id, run_id=again, result_type=ReplacementResult)
        self._started_anew.set()
        return True

    def _may_have_lost_record(self, outcome: Outcome | None) -> bool:
        """Such a run ends at once, and so observes nothing more."""
        is_reset = any(cell.fault is Fault.RESET for cell in self._scenario.cells)
        return outcome is Outcome.LEFT_INCOMPLETE and (is_reset or GIVES_UP in self.verdict.reason)

    async def _end(self) -> Outcome:
        while True:
            outcome, self.verdict.reason, health = await _ending(self._handle)
            if outcome in STATE_THE_HEALTH and health is None and not self._may_have_lost_record(outcome):
                self.verdict.wrong.append(f"the outcome {outcome.value} does not state etcd's health")
            if outcome is None:  # ended from outside: by us
                await self._started_anew.wait()
                self._started_anew.clear()
            elif self._at_the_end:
                cell = self._at_the_end.pop()
                if await self._reset(cell):
                    self.verdict.reached.add(cell)
                self._started_anew.clear()
            else:
                return outcome

    async def _said(self, answers: list[tuple[str, Input]]) -> bool:
        """Whether an answer was accepted: the run may not have asked yet, or may ask something else."""
        for update, word in answers:
            with suppress(AnswerRejected, RPCError, TimeoutError):
                await answer_run(self._handle, update, word, within=ANSWER_WITHIN)
                return True
        return False

    async def _stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        for ended in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(ended, Exception) and not _came_too_late(ended):
                self.verdict.wrong.append(f"a task of the test has failed: {ended!r}")
        for held in self._held:
            held.release()  # the latest that a request can act
        self._product.proxy.rules.pop(self._namespace, None)

    def _progress(self) -> tuple[int, int]:
        """A measure of progress that grows with each fault, and each activity that is new to this scenario."""
        return len(self.verdict.reached), len(self._seen_in)

    def state(self) -> str:
        """Say how far the scenario has come."""
        last = self.verdict.calls[-1].activity if self.verdict.calls else "nothing"
        missed = [cell.name for cell in self._scenario.cells if cell not in self.verdict.reached]
        said = f"; its worker said last: {self._mortal.last_words()}" if self._mortal is not None else ""
        return f"last seen in {last}; not reached: {', '.join(missed) or 'none'}{said}"

    async def _judged(self, outcome: Outcome) -> list[str]:
        """Return the problems that the judge finds once the cluster has settled."""
        clock = asyncio.get_running_loop().time
        until = clock() + CALM_WITHIN
        while True:
            wrong = await self._problems(outcome)
            if not wrong or clock() > until:
                return wrong
            await asyncio.sleep(POLL)


async def _pending(handle: Handle) -> str:
    """Return Temporal's pending tasks, which distinguish a hung worker from a task that was never delivered."""
    try:
        raw = (await handle.describe()).raw_description
    except RPCError as error:
        return f"Temporal does not say what is pending: {error}"
    task = MessageToJson(raw.pending_workflow_task, indent=None)
    activities = [
        f"{one.activity_type.name}, attempt {one.attempt}, {PendingActivityState.Name(one.state)}, "
        f"last started {one.last_started_time.ToJsonString()} by {one.last_worker_identity}"
        for one in raw.pending_activities
    ]
    return f"pending in Temporal: workflow task {task}; activities: {'; '.join(activities) or 'none'}"


async def _ending(handle: Handle) -> tuple[Outcome | None, str, EtcdNow | None]:
    """How a run ended, why, and how etcd was; no outcome where it was ended from outside."""
    try:
        result = await handle.result()
    except WorkflowFailureError as failure:
        cause = failure.cause
        if isinstance(cause, TerminatedError):
            return None, "", None
        if isinstance(cause, CancelledError):
            return Outcome.CANCELLED, "", None
        if not isinstance(cause, ApplicationError) or not cause.details:
            raise
        result = ReplacementResult.model_validate(cause.details[0])
    return result.outcome, result.reason, result.etcd


def _came_too_late(error: Exception) -> bool:
    """Whether the run had ended before a fault could hit it. The fault's cell then does not count as reached."""
    return isinstance(error, RPCError) and error.status is RPCStatusCode.NOT_FOUND
