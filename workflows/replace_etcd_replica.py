"""`ReplaceEtcdReplica`: plan, wait for approval, run the runbook, and roll back or hold when a step fails.

The runbook itself is in `replacement/runbook.py`. This file also has the workflow's query and updates.
"""

import asyncio
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ApplicationError

from workflows.engine import versions
from workflows.engine.errors import StepFailed, Stopped
from workflows.engine.input import accept
from workflows.engine.parent import Parent
from workflows.engine.signals import Update
from workflows.replacement import planning
from workflows.replacement.run import Run
from workflows.replacement.runbook import replace_member

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.audit import EventKind
    from replace_etcd.models.failed_replicas import ApprovedPlan
    from replace_etcd.models.request import Approval, NodeDown, ReplacementRequest, Resolution, SignedReason
    from replace_etcd.models.result import Outcome, Progress, ReplacementResult

MAX_UTILITY_POD_RECREATIONS = 3
"""Recreate the utility Pod at most this often after it was deleted or lost its volume, then fail the step."""


@workflow.defn(name="ReplaceEtcdReplica")
class ReplaceEtcdReplica:
    """Replaces one failed etcd replica of one user cluster."""

    def __init__(self) -> None:
        self._run = Run()
        self._utility_pods_lost = 0

    @workflow.run
    async def run(self, submitted: Any = None, approved: ApprovedPlan | None = None) -> ReplacementResult:
        """Run the workflow; `submitted` is the JSON of a `ReplacementRequest`.

        Only `ReplaceFailedReplicas` passes `approved`, after people have approved this plan together with others.
        """
        self._run.report.begin(accept(ReplacementRequest, submitted))
        self._run.report.signals.listen(self._updates())
        parent = self._run.audit.parent = self._run.recovery.parent = Parent(approved) if approved else None
        # The work has a task of its own, so that a cancellation is raised here and never in the middle of a step.
        work = asyncio.create_task(self._replace_and_conclude_audit(parent))
        while not work.done():
            try:
                await workflow.wait([work])
            except asyncio.CancelledError:
                self._handle_cancellation()
        await workflow.wait_condition(workflow.all_handlers_finished)
        return work.result()

    async def _replace_and_conclude_audit(self, parent: Parent | None) -> ReplacementResult:
        try:
            result = await self._replace(parent)
        except (ApplicationError, asyncio.CancelledError):
            await self._run.audit.conclude()
            raise
        await self._run.audit.conclude()
        return result

    async def _replace(self, parent: Parent | None) -> ReplacementResult:
        run = self._run
        try:
            await planning.make_plan(run)
            if run.request.dry_run:
                return run.report.finish(Outcome.PLANNED)
            if parent:
                planning.take_approval_of_parent(run, parent)
            if run.request.require_approval:
                await planning.wait_for_approval(run)
        except Stopped:
            await run.report.end_as_cancelled(planning.nothing_changed())
        except StepFailed as error:
            run.report.fail(Outcome.REFUSED, f"{error}; {planning.nothing_changed()}")
        if run.steps.stop_requested and not run.steps.can_roll_back:  # an earlier run has removed a member
            await run.report.end_as_cancelled(planning.nothing_changed())

        while True:
            try:
                await replace_member(run)
                return run.report.finish(Outcome.REPLACED)
            except (Stopped, StepFailed) as error:
                await self._recover(error)
            await self._plan_again_or_hold()

    async def _recover(self, error: Stopped | StepFailed) -> None:
        """Roll back, or hold until somebody answers `retry`. Returns at once if a new plan is enough to continue."""
        run = self._run
        if isinstance(error, StepFailed) and error.forgets_the_removal:
            if run.steps.can_roll_back:
                run.steps.member_removal.note_sent()
            return
        if isinstance(error, StepFailed) and error.lacks_the_volume:
            self._utility_pods_lost += 1
            if self._utility_pods_lost <= MAX_UTILITY_POD_RECREATIONS:
                return
        if await run.recovery.may_roll_back(error):
            await run.recovery.roll_back(error)
        await run.recovery.hold(error, run.request.limits)

    async def _plan_again_or_hold(self) -> None:
        while True:
            try:
                return await planning.plan_again(self._run)
            except StepFailed as error:
                await self._run.recovery.hold(error, self._run.request.limits)

    def _handle_cancellation(self) -> None:
        self._run.audit.note(EventKind.STOP_REQUESTED, by="a cancel of the workflow")
        self._run.steps.request_stop()
        versions.mark_command_after_background_task()
        self._run.publish()

    @workflow.query(name="progress")
    def progress(self) -> Progress:
        """Return the phase, the steps so far, and the open question."""
        return self._run.report.progress()

    @workflow.update(name="approve")
    async def approve(self, approval: Approval) -> None:
        """Approve the plan of a replacement that waits for approval."""
        self._run.questions.approve(approval)

    @workflow.update(name="decline")
    async def decline(self, approval: Approval) -> None:
        """Decline the plan of a replacement that waits for approval."""
        self._run.questions.decline(approval)

    @workflow.update(name="resolve")
    async def resolve(self, resolution: Resolution) -> None:
        """End a hold: `retry` checks again and continues, `abandon` leaves the replacement incomplete."""
        self._run.questions.resolve(resolution)

    @workflow.update(name="confirm_node_down")
    async def confirm_node_down(self, reason: NodeDown) -> None:
        """Confirm that the machine of the failed replica is off, so that its pod may be deleted by force."""
        self._run.questions.confirm_node_down(reason)

    @workflow.update(name="abort")
    async def abort(self, reason: SignedReason) -> None:
        """Stop the replacement. Before the removal it rolls back; after the removal it runs to its end."""
        self._run.questions.abort(reason)

    def _updates(self) -> dict[str, Update]:
        return {
            "approve": Update(Approval, self._may_approve, self.approve),
            "decline": Update(Approval, self._may_decline, self.decline),
            "resolve": Update(Resolution, self._may_resolve, self.resolve),
            "confirm_node_down": Update(NodeDown, self._may_confirm_node_down, self.confirm_node_down),
            "abort": Update(SignedReason, self._may_abort, self.abort),
        }

    @approve.validator
    def _may_approve(self, approval: Approval) -> None:
        del approval
        self._run.questions.must_wait_for("approve")

    @decline.validator
    def _may_decline(self, approval: Approval) -> None:
        del approval
        self._run.questions.must_wait_for("decline")

    @resolve.validator
    def _may_resolve(self, resolution: Resolution) -> None:
        self._run.questions.must_wait_for(f"resolve {resolution.choice.value}")

    @confirm_node_down.validator
    def _may_confirm_node_down(self, reason: NodeDown) -> None:
        del reason
        self._run.questions.must_wait_for("confirm_node_down")

    @abort.validator
    def _may_abort(self, reason: SignedReason) -> None:
        del reason
        if outcome := self._run.report.outcome:
            raise ApplicationError(f"this replacement has ended: {outcome.value}")
