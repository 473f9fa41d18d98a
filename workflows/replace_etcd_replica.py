"""`ReplaceEtcdReplica`: plan, wait for approval, run a procedure, and roll back or hold when a step fails.

The point of no return is the removal of the member. Before it, a failure or a stop rolls back. After it, the run leaves
a safe state and holds. After `retry`, the run plans again and repeats its procedure, which skips what is done.

The procedures are `replacement/in_place.py` and `runbook.py`. The updates and signals are in `engine/answers.py`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from temporalio import workflow

from workflows.engine.activities import start
from workflows.engine.answers import accept
from workflows.engine.errors import Halted, StepFailed, Stopped
from workflows.engine.format import state_format
from workflows.engine.run import RunWorkflow
from workflows.replacement import planning
from workflows.replacement.parent import Parent
from workflows.replacement.procedures import PROCEDURES
from workflows.replacement.run import Run
from workflows.replacement.whole_etcd import release_deleted_etcd, watchdog_of_etcd

with workflow.unsafe.imports_passed_through():
    from activities.node import NodeActivities as Node
    from activities.record import RecordActivities as Record
    from replace_etcd.models import kinds
    from replace_etcd.models.failed_replicas import ApprovedPlan
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.phase import REVERSIBLE
    from replace_etcd.models.request import ReplacementRequest
    from replace_etcd.models.reset import ResetExamined
    from replace_etcd.models.result import Outcome, ReplacementResult
    from replace_etcd.models.steps import WatchdogInput

REMOVAL_FORGOTTEN = "RemovalForgotten"
"""The error of a step if the workflow was reset to a point before a removal that has already happened."""
VOLUME_IS_LOST = ("UtilityPodGone", "VolumeTaken")
"""The errors of a step if the utility Pod is gone, or another pod has mounted the failed member's volume."""
MAX_UTILITY_POD_RECREATIONS = 3
"""Recreate the utility Pod at most this often after it was deleted or lost its volume, then fail the step."""


@workflow.defn(name=kinds.REPLACEMENT.workflow_type)
class ReplaceEtcdReplica(RunWorkflow):
    """Replaces one failed etcd replica of one user cluster."""

    CLAIM = Record.claim_replacement_record.__name__

    def __init__(self) -> None:
        self._run = Run(PROCEDURES, self._confirm_plan)
        super().__init__(self._run)
        self._utility_pods_lost = 0

    @workflow.run
    async def run(self, submitted: Any = None, approved: ApprovedPlan | None = None) -> ReplacementResult:
        """Run the workflow; `submitted` is the JSON of a `ReplacementRequest`.

        Only `ReplaceFailedReplicas` passes `approved`, after people have approved this plan together with others.
        """
        state_format()
        self._run.report.begin(accept(ReplacementRequest, submitted))
        parent = Parent(approved) if approved else None
        self._run.audit.parent = parent
        self._run.rollback.parent = parent
        self.listen()
        return await self._carry_out(partial(self._replace, parent))

    async def _replace(self, parent: Parent | None, unfinished: ResetExamined | None) -> ReplacementResult:
        """Run one whole replacement. After a reset of the workflow, `unfinished` says what the record shows."""
        run = self._run
        # A run that was stopped rolls back what it changed before the reset, even if the reset has lost its approval.
        must_roll_back = run.steps.stop_requested and unfinished and unfinished.furthest in REVERSIBLE
        may_take_up = unfinished and (run.has_begun or must_roll_back)
        if unfinished and may_take_up:
            run.take_up(unfinished)
        elif planned := await self._plan_and_approve(parent):
            return planned
        run.has_begun = True
        try:
            # Both start an activity beside the steps, so that a survivor that loses its pod gets a new one. The second
            # also halts the run if somebody deletes the etcd.
            with _letting_survivors_start(run), watchdog_of_etcd(run):
                return await self._replace_members(unfinished if may_take_up else None)
        except Halted as deletion:
            await release_deleted_etcd(run, str(deletion))

    async def _plan_and_approve(self, parent: Parent | None) -> ReplacementResult | None:
        """Return the result of a dry run, or None if the replacement may begin. Otherwise end the workflow."""
        run = self._run
        if declined := run.questions.declined_by:  # before a reset
            run.report.fail(Outcome.DECLINED, declined)
        try:
            await planning.make_plan(run)
            if run.request.dry_run:
                return run.report.finish(Outcome.PLANNED)
            if parent:
                await planning.take_approval_of_parent(run, parent)
            else:
                await planning.follow_approval_policy(run)
            if run.request.require_approval:
                await planning.wait_for_approval(run)
        except Stopped:
            await run.report.end_as_cancelled(planning.nothing_changed(run))
        except StepFailed as error:
            run.report.fail(Outcome.REFUSED, error.failure, planning.nothing_changed(run))
        if run.steps.stop_requested and not run.steps.can_roll_back:  # an earlier run has removed a member
            await run.report.end_as_cancelled(planning.nothing_changed(run))
        return None

    async def _replace_members(self, unfinished: ResetExamined | None) -> ReplacementResult:
        """Run the procedure until every failed member is replaced, with a new plan before each repetition."""
        run = self._run
        replicas = run.target.replicas
        if unfinished:
            await self._plan_after_reset(unfinished)
        while True:
            try:
                await PROCEDURES[run.target.procedure.name].replace_member(run)
                if not run.target.other_members:
                    several = f"replaced {' and '.join(replicas)}" if len(replicas) > 1 else ""
                    reason = Failure.of(several, run.snapshot_copy.warning)
                    return run.report.finish_replaced(run.target.replica, reason)
            except (Stopped, StepFailed) as error:
                await self._recover(error)
            await self._plan_again_or_hold()

    async def _recover(self, error: Stopped | StepFailed) -> None:
        """Roll back, or hold until somebody answers `retry`. Returns at once if a new plan is enough to continue."""
        run = self._run
        if isinstance(error, StepFailed) and error.kind == REMOVAL_FORGOTTEN:
            if run.steps.can_roll_back:
                run.steps.member_removal.note_sent()
            return
        if isinstance(error, StepFailed) and error.kind in VOLUME_IS_LOST:
            self._utility_pods_lost += 1
            if self._utility_pods_lost <= MAX_UTILITY_POD_RECREATIONS:
                return
        if await run.rollback.may_roll_back(error):
            await run.rollback.roll_back(error)
        await run.rollback.hold(error, run.request.limits)

    async def _plan_after_reset(self, unfinished: ResetExamined) -> None:
        """Continue what the record shows. If the new plan refuses or is not approved, roll back or hold."""
        if hold := self._run.hold_to_repeat(unfinished):
            await self._run.rollback.hold(hold, self._run.request.limits)
        try:
            await planning.plan_again(self._run)
        except (Stopped, StepFailed) as error:
            await self._recover(error)
            await self._plan_again_or_hold()

    async def _plan_again_or_hold(self) -> None:
        while True:
            try:
                return await planning.plan_again(self._run)
            except Stopped as error:
                await self._recover(error)
            except StepFailed as error:
                await self._run.rollback.hold(error, self._run.request.limits)

    async def _confirm_plan(self) -> None:
        await planning.confirm_plan(self._run)

    async def _conclude_audit(self) -> None:
        self._run.snapshot_copy.cancel()  # not at a reset, because the copy may be the only snapshot
        await super()._conclude_audit()


@contextmanager
def _letting_survivors_start(run: Run) -> Iterator[None]:
    """If a survivor is on the node that the run cordons, lift the cordon whenever that survivor's pod waits."""
    target = run.steps.target
    summary = f"let survivors start on {target.node}"
    watchdog = (
        start(Node.let_survivors_start, WatchdogInput(target=target), summary) if target.shares_node else None
    )
    try:
        yield
    finally:
        if watchdog and not watchdog.done():
            watchdog.cancel()
