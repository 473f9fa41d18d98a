"""`RecoverEtcd`: examine the data, wait for approval, restore, and roll back or hold when a step fails.

The steps are in `recovery/procedure.py`. If members have only left, `recovery/addition.py` adds them instead.
"""

import asyncio
from types import MappingProxyType
from typing import Any, NoReturn

from temporalio import workflow
from temporalio.exceptions import ApplicationError

from workflows.engine.answers import TakesAnswers, update
from workflows.engine.errors import StepFailed, Stopped
from workflows.engine.input import accept
from workflows.recovery import addition, procedure
from workflows.recovery.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.recovery_plan import RecoveryPlanActivities as Planning
    from activities.recovery_record import RecoveryRecordActivities as Record
    from replace_etcd.errors import FINAL, NoProgress
    from replace_etcd.models import Input
    from replace_etcd.models.audit import EventKind
    from replace_etcd.models.phase import IRREVERSIBLE, Phase
    from replace_etcd.models.recovery import WORKFLOW_TYPE, Action, RecoveryApproval, RecoveryRequest
    from replace_etcd.models.request import Choice, SignedReason
    from replace_etcd.models.result import Outcome, Progress, ReplacementResult
    from replace_etcd.recovery.actions import actions_of
    from replace_etcd.temporal.details import held, refusal

UNCHANGED = "etcd and its data were not changed"
PARTLY_DELETED = "etcd was not changed, but the old data may be deleted already, on some or all volumes"
STAYS = "the clients stay stopped, and the old data is kept on each volume; do not scale etcd yourself"


class _Ended(Exception):
    """The run ends with this outcome, once its Pods and its record are deleted."""

    def __init__(self, outcome: Outcome, reason: str = "") -> None:
        super().__init__(reason)
        self.outcome = outcome


@workflow.defn(name=WORKFLOW_TYPE)
class RecoverEtcd(TakesAnswers):
    """Recovers one etcd cluster that has lost its quorum."""

    ANSWERS = MappingProxyType({**TakesAnswers.ANSWERS, "approve": RecoveryApproval, "abort": SignedReason})
    abort = update("abort")

    def __init__(self) -> None:
        self._run = Run()
        # Unlike a replacement, a recovery waits for Pods and learners while it can still roll back.
        self._run.steps.final_errors = [*FINAL, NoProgress.type_name]
        super().__init__(self._run.questions, self._run.report.rejections)

    @workflow.run
    async def run(self, submitted: Any = None) -> ReplacementResult:
        """Run the workflow; `submitted` is the JSON of a `RecoveryRequest`."""
        self._run.report.begin(accept(RecoveryRequest, submitted))
        self.listen()
        # The work has a task of its own, so that a cancellation is raised here and never in the middle of a step.
        work = asyncio.create_task(self._recover_and_conclude_audit())
        while not work.done():
            try:
                await workflow.wait([work])
            except asyncio.CancelledError:
                self._run.audit.note(EventKind.STOP_REQUESTED, by="a cancel of the workflow")
                self._run.steps.request_stop()
                self._run.publish()
        await workflow.wait_condition(workflow.all_handlers_finished)
        return work.result()

    async def _recover_and_conclude_audit(self) -> ReplacementResult:
        try:
            result = await self._recover()
        except (ApplicationError, asyncio.CancelledError):
            await self._run.audit.conclude()
            raise
        await self._run.audit.conclude()
        return result

    async def _recover(self) -> ReplacementResult:
        run = self._run
        try:
            is_resumed = await self._plan()
            await self._wait_for_approval()
            if is_resumed:
                await self._take_over()
            elif run.target.action is Action.DELETE_OLD_DATA:
                await procedure.delete_old_data(run)
                return run.report.finish(Outcome.RECOVERED, "the old data is deleted")
            elif run.target.addition:
                return run.report.finish(Outcome.RECOVERED, await addition.add_members(run))
            else:
                await self._wait_until_nodes_are_off()
                await procedure.prepare_and_stop(run)
        except (_Ended, Stopped, StepFailed) as error:
            return await self._roll_back(error)
        run.pass_point_of_no_return()
        while True:
            try:
                await procedure.switch_and_start(run)
            except StepFailed as error:
                await self._hold(error)
            else:
                is_undo = run.target.action is Action.UNDO
                return run.report.finish(
                    Outcome.RECOVERED, "the members have their old data again" if is_undo else ""
                )

    async def _plan(self) -> bool:
        """Make the plan, and return whether it only finishes the switch of an earlier run."""
        run = self._run
        await self._plan_from_objects()
        resume = run.plan.resume
        is_resumed = resume is not None and resume.step in IRREVERSIBLE
        if resume and not is_resumed and not run.request.dry_run:
            await self._take_over()
            if run.target.addition:
                await addition.roll_back(run, everything=resume.step is Phase.ADDING_MEMBERS)
            else:
                await procedure.roll_back(run, everything=True)
            run.steps.enter(Phase.PREFLIGHT)
            await self._plan_from_objects()
        if run.plan.resume is None and run.target.addition:
            await addition.examine(run)
        if run.plan.resume is None and not run.target.addition:
            await procedure.examine(run)
        actions = [] if run.plan.refusals else actions_of(run.target)
        run.report.plan = run.plan.model_copy(update={"recovery": run.target, "actions": actions})
        run.audit.note(EventKind.PLANNED, plan=run.plan.model_dump(mode="json"))
        self._must_not_be_refused()
        if run.request.dry_run:
            raise _Ended(Outcome.PLANNED)
        return is_resumed

    async def _plan_from_objects(self) -> None:
        run = self._run
        summary = f"plan the recovery of {run.request.user_cluster}"
        run.report.plan = (await run.steps.run_read_only(Planning.plan_recovery, run.request, summary)).plan
        self._must_not_be_refused()
        assert run.plan.recovery is not None  # noqa: S101 - only a refused plan has no target
        run.target = run.plan.recovery

    def _must_not_be_refused(self) -> None:
        if self._run.plan.refusals:
            raise _Ended(Outcome.REFUSED, f"{refusal(self._run.plan)}; {UNCHANGED}")

    async def _take_over(self) -> None:
        """Claim the record of the unfinished run. Past the switch, no failure may lead to that run's rollback."""
        run, resume = self._run, self._run.plan.resume
        assert resume is not None  # noqa: S101 - both callers have checked
        is_switched = resume.step in IRREVERSIBLE
        run.steps.inherit(
            run.request.limits, resume.previous_run_ids, resume.step if is_switched else Phase.PREFLIGHT
        )
        if is_switched:
            run.pass_point_of_no_return()
        run.steps.enter(resume.step if is_switched else Phase.EXAMINING)
        await run.compensate(Record.claim_recovery_record)

    async def _wait_for_approval(self) -> None:
        run, limit = self._run, self._run.request.limits.approval
        run.steps.enter(Phase.WAITING_FOR_APPROVAL)
        is_answered = await run.questions.wait_for_approval(limit)
        if run.steps.stop_requested:
            raise Stopped
        if not is_answered:
            raise _Ended(Outcome.DECLINED, f"nobody approved within {limit}; {UNCHANGED}")
        if declined := run.questions.declined:
            raise _Ended(Outcome.DECLINED, f"declined by {declined.approver}: {declined.comment or '-'}")

    async def _wait_until_nodes_are_off(self) -> None:
        run, nodes = self._run, ", ".join(node.name for node in self._run.target.lost_nodes)
        if not nodes:
            return
        why = (
            f"not Ready: {nodes}. A member may still run there. If you know that each machine is off, confirm it;"
            " if a node can come back, abort, because its data may be newer"
        )
        run.steps.enter(Phase.HELD)
        if await run.questions.wait_for_node_down(run.request.limits.hold, why) is None:
            raise (
                Stopped
                if run.steps.stop_requested
                else _Ended(Outcome.DECLINED, f"nobody confirmed that {nodes} is off")
            )

    async def _roll_back(self, error: _Ended | Stopped | StepFailed) -> ReplacementResult:
        run = self._run
        has_begun = bool(
            run.steps.to_undo & {"discard_restored_data", "start_clients", "release_departed_pods"}
        )
        was_deleting = run.request.action is Action.DELETE_OLD_DATA and run.steps.phase is Phase.PREPARING
        if isinstance(error, StepFailed) and error.lost_lock:
            run.report.fail(
                Outcome.LEFT_INCOMPLETE if has_begun else Outcome.REFUSED,
                f"{error}; this run changes nothing any more",
            )
        try:
            if run.steps.to_undo:
                await (addition if run.target.addition else procedure).roll_back(run)
        except StepFailed as lost:
            run.report.fail(Outcome.LEFT_INCOMPLETE, f"{error}; {lost}; this run changes nothing any more")
        if isinstance(error, _Ended):
            if error.outcome is Outcome.PLANNED:
                return run.report.finish(Outcome.PLANNED)
            run.report.fail(error.outcome, str(error))
        if isinstance(error, Stopped):
            await run.report.end_as_cancelled(PARTLY_DELETED if was_deleting else run.steps.rollback_summary)
        if not has_begun:
            run.report.fail(Outcome.REFUSED, f"{error}; {PARTLY_DELETED if was_deleting else UNCHANGED}")
        return run.report.fail(Outcome.ROLLED_BACK, f"{error}; {run.steps.rollback_summary}")

    async def _hold(self, error: StepFailed) -> None:
        """Ask people how to go on; returns only if somebody answers `retry`."""
        run, reason = self._run, held(error.why, [], STAYS)
        if error.lost_lock:
            run.report.fail(Outcome.LEFT_INCOMPLETE, f"{error}; this run changes nothing any more")
        run.steps.enter(Phase.HELD)
        await self._write_into_record(reason)
        resolution, _ = await run.questions.hold(run.request.limits.hold, reason)
        if resolution is None or resolution.choice is Choice.ABANDON:
            await self._leave_incomplete(f"{error}; {STAYS}; the next recovery continues here")

    async def _leave_incomplete(self, reason: str) -> NoReturn:
        await self._write_into_record(reason, Outcome.LEFT_INCOMPLETE)
        self._run.report.fail(Outcome.LEFT_INCOMPLETE, reason)

    async def _write_into_record(self, reason: str, outcome: Outcome | None = None) -> None:
        try:
            await self._run.compensate(Record.note_recovery_reason, reason=reason, outcome=outcome)
        except StepFailed as lost:
            self._run.report.fail(Outcome.LEFT_INCOMPLETE, f"{reason}; {lost}")

    @workflow.query(name="progress")
    def progress(self) -> Progress:
        """Return the phase, the steps so far, and the open question."""
        return self._run.report.progress()

    def check_answer(self, name: str, answer: Input) -> None:
        """An approval must name etcd's StatefulSet. `abort` needs no open question, and rolls back until the switch."""
        if name != "abort":
            super().check_answer(name, answer)
        elif outcome := self._run.report.outcome:
            raise ApplicationError(f"this recovery has ended: {outcome.value}")
        if isinstance(answer, RecoveryApproval):
            wanted = self._run.target.stateful_set
            if answer.confirm.strip() not in (wanted, f"{self._run.target.user_cluster}/{wanted}"):
                does = "changes the members" if self._run.target.addition else "may lose writes"
                raise ApplicationError(f"a recovery {does}: to approve it, set confirm to {wanted}")
