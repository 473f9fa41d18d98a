"""`ReplaceFailedReplicas`: every failed replica of the admin cluster, or of one node, under one approval.

It finds them, makes a plan for each, asks once, and starts a `ReplaceEtcdReplica` for each, the most endangered first.
Those outlive it: whatever becomes of this run, a replacement that has begun comes to an end of its own.
"""

import asyncio
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ApplicationError

from workflows.engine.audit import AuditTrail
from workflows.engine.input import accept
from workflows.engine.questions import APPROVAL
from workflows.engine.report import ERROR_TYPES
from workflows.fleet.approval import FleetApproval
from workflows.fleet.replicas import FailedReplicas

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.failed_replicas import (
        GOOD,
        WORKFLOW_TYPE,
        Continued,
        FailedReplica,
        FailedReplicasRequest,
        FailedReplicasResult,
        ReplicaEvent,
        Stage,
        counts,
        first_reason,
        in_words,
        worst_outcome,
    )
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.request import Approval, Resolution, SignedReason
    from replace_etcd.models.result import Outcome, Progress
    from replace_etcd.temporal.failed_replicas import page
    from replace_etcd.temporal.text_limits import show_page

PLANS_AT_ONCE = 10
MOST_STEPS = 500
"""A result has at most 2 MB; `replicas` has them all."""
MOST_EVENTS = 8_000
"""Histories stay below 10,000 events; a server may suggest a new one earlier, by its size."""


@workflow.defn(name=WORKFLOW_TYPE)
class ReplaceFailedReplicas:
    """Replaces the failed replicas of many user clusters, a few at a time."""

    @workflow.init
    def __init__(self, submitted: Any = None, state: Continued | None = None) -> None:
        """The state is there before the first signal: a replacement may tell of itself while a new history begins."""
        del submitted
        self._audit = AuditTrail(self._show)
        self._replicas = FailedReplicas(state, self._tell_of)
        self._people = FleetApproval(self._replicas, self._audit, self._show)
        self._outcome: Outcome | None = None
        self._reason = ""

    @workflow.run
    async def run(self, submitted: Any = None, state: Continued | None = None) -> FailedReplicasResult:
        """Run it; the argument is the JSON of a `FailedReplicasRequest`, or nothing."""
        self._replicas.request = request = accept(FailedReplicasRequest, submitted or {})
        where = request.node or "the admin cluster"
        self._audit.begin_about(request, where, None, told=state.told if state else 0)
        self._name_them()
        # In a task of its own, so that a cancel does not look like a step that failed.
        work = asyncio.create_task(self._find_and_replace())
        try:
            await workflow.wait([work])
            outcome, reason = work.result()
        except asyncio.CancelledError:
            work.cancel()  # what follows the replacements that run is in tasks of its own
            outcome, reason = Outcome.CANCELLED, "stopped: no more are started, and those that run continue"
        self._replicas.starts_no_more = True
        await workflow.wait_condition(
            lambda: workflow.all_handlers_finished() and not self._replicas.at(Stage.STARTING)
        )
        return await self._finish(outcome, reason)

    async def _find_and_replace(self) -> tuple[Outcome, str]:
        replicas = self._replicas
        if not replicas.state.replicas:
            await replicas.find()
            self._name_them()
        while found := replicas.at(Stage.FOUND)[:PLANS_AT_ONCE]:
            await asyncio.gather(*(replicas.plan(each) for each in found))
            self._show()
            await self._continue_if_long()
        planned = replicas.at(Stage.PLANNED)
        if replicas.request.dry_run:
            return Outcome.PLANNED if planned else Outcome.REFUSED, ""
        if planned and not replicas.state.approved and (why := await self._people.why_not_approved()):
            return Outcome.DECLINED, f"{why}; nothing was changed"
        reason = await self._replace_all()
        return worst_outcome(replicas.state.replicas), reason

    async def _replace_all(self) -> str:
        """Replace a few at a time until all have ended; returns why it stopped earlier."""
        replicas = self._replicas
        tasks = [asyncio.create_task(replicas.follow(each)) for each in replicas.at(Stage.RUNNING)]
        while True:
            why = replicas.too_many_failures() if replicas.at(Stage.PLANNED) else ""
            if why and (left := await self._people.why_stopped_by_failures(why)):
                return left
            chosen = replicas.next(replicas.request.at_once - len(tasks))
            tasks += [asyncio.create_task(replicas.replace(each)) for each in chosen]
            self._show()
            if not tasks and not replicas.at(Stage.PLANNED):
                return ""
            if not tasks:
                if left := await self._people.why_stopped_by_node():
                    return left
                continue
            done, tasks = await workflow.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            if _is_long():
                await workflow.wait_condition(lambda: not replicas.at(Stage.STARTING))
                await self._continue_if_long()

    async def _continue_if_long(self) -> None:
        """Go on with a new history; replacements that are running are followed from there."""
        if _is_long():
            told = -1
            while told != self._audit.told:  # a replacement may end while the audit is told
                told = self._audit.told
                await self._audit.conclude()
            self._replicas.state.told = told
            request = self._replicas.request.model_dump(mode="json", exclude_unset=True)
            workflow.continue_as_new(args=[request, self._replicas.state])

    def _name_them(self) -> None:
        """In the place of one replica, the audit and people are told how many there are."""
        if number := len(self._replicas.state.replicas):
            self._audit.bind(f"{number} failed replica{'' if number == 1 else 's'}")

    def _tell_of(self, replica: FailedReplica) -> None:
        """Each replica is a line on the page in the audit, which shows a step by its summary."""
        which = f"{replica.replica or replica.stateful_set} of {replica.user_cluster}"
        step = replica.as_step().model_copy(update={"summary": f"{which}: {replica.state}"})
        self._audit.step(step, self._phase, None)

    async def _finish(self, outcome: Outcome, reason: str) -> FailedReplicasResult:
        """The result; it is the detail of an error unless all went well, as that of one replacement."""
        state = self._replicas.state
        found = in_words(state.replicas) or "no failed replica was found"
        # The line of a replica has only the beginning of its reason; a plan is shown with all of them.
        first = "" if self._replicas.request.dry_run else first_reason(state.replicas, outcome)
        self._outcome, self._reason = (
            outcome,
            "; ".join(filter(None, [found, first, reason, *state.not_seen])),
        )
        self._show()
        result = FailedReplicasResult(
            outcome=outcome,
            reason=self._reason,
            approved_by=state.approved.approver if state.approved else None,
            steps=self.progress().steps[:MOST_STEPS],
            replicas=state.replicas,
            counts=counts(state.replicas),
        )
        self._audit.ends(result)
        await self._audit.conclude()
        if outcome in GOOD:
            return result
        kind = ERROR_TYPES.get(outcome, "Stopped")
        raise ApplicationError(self._reason, result, type=kind, non_retryable=True)

    def _show(self) -> None:
        rows, people = self._replicas.state.replicas, self._people
        reason = people.open.why if people.open else self._reason
        shown = page(workflow.info().workflow_id, rows, reason=reason, choices=people.choices)
        show_page(shown)

    @workflow.query(name="progress")
    def progress(self) -> Progress:
        """How far it is, with one step for each replica that has ended."""
        question, ended = self._people.open, self._replicas.at(Stage.ENDED, Stage.RECOVERED)
        return Progress(
            phase=self._phase,
            outcome=self._outcome,
            steps=[each.as_step() for each in sorted(ended, key=lambda each: str(each.ended_at))],
            waiting_for=question.waiting_for if question else None,
            waiting_since=question.since if question else None,
            choices=self._people.choices,
            deadline=question.deadline if question else None,
            reason=question.why if question else self._reason,
        )

    @property
    def _phase(self) -> Phase:
        if self._outcome:
            return Phase.DONE
        if question := self._people.open:
            return Phase.WAITING_FOR_APPROVAL if question.waiting_for == APPROVAL else Phase.HELD
        return Phase.PROTECTING if self._replicas.state.approved else Phase.PREFLIGHT

    @workflow.query(name="replicas")
    def replicas(self) -> list[FailedReplica]:
        """Every failed replica, and what has become of it."""
        return self._replicas.state.replicas

    @workflow.update(name="approve")
    async def approve(self, approval: Approval) -> None:
        """Replace those that are planned."""
        self._people.approve(approval)

    @workflow.update(name="decline")
    async def decline(self, approval: Approval) -> None:
        """Replace none."""
        self._people.decline(approval)

    @workflow.update(name="resolve")
    async def resolve(self, resolution: Resolution) -> None:
        """After too many failures: go on with the rest, or end."""
        self._people.resolve(resolution)

    @workflow.update(name="confirm_node_down")
    async def confirm_node_down(self, reason: SignedReason) -> None:
        """Stand for it that the machine is off, for every replica on it."""
        self._people.confirm_node_down(reason)

    @workflow.signal(name="replica_told")
    def replica_told(self, told: ReplicaEvent) -> None:
        """A replacement that this run has started waits for people, or has ended."""
        self._replicas.hear(told)
        self._show()

    @approve.validator
    def _may_approve(self, approval: Approval) -> None:
        del approval
        self._people.must_wait_for("approve")

    @decline.validator
    def _may_decline(self, approval: Approval) -> None:
        del approval
        self._people.must_wait_for("decline")

    @resolve.validator
    def _may_resolve(self, resolution: Resolution) -> None:
        self._people.must_wait_for(f"resolve {resolution.choice.value}")

    @confirm_node_down.validator
    def _may_confirm_node_down(self, reason: SignedReason) -> None:
        del reason
        self._people.must_wait_for("confirm_node_down")


def _is_long() -> bool:
    info = workflow.info()
    return info.get_current_history_length() > MOST_EVENTS or info.is_continue_as_new_suggested()
