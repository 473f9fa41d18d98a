"""What becomes of a replacement whose step failed, or that was stopped: rolled back, held, or left incomplete.

Before the removal everything goes back. After it nothing is better than to finish: what is safe is put back, the rest
stays, and people are asked (docs/contract.md, Stop and resume, 2 to 4).
"""

from contextlib import nullcontext
from typing import NoReturn

from temporalio import workflow

from workflows.engine.compensations import Compensations
from workflows.engine.deleted_node import is_deleted
from workflows.engine.errors import StepFailed, Stopped
from workflows.engine.parent import Parent
from workflows.engine.questions import Questions
from workflows.engine.removal import Removal
from workflows.engine.report import Report
from workflows.engine.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.dead_node import DeadNodeActivities as DeadNode
    from activities.etcd_members import EtcdMemberActivities as Members
    from activities.replacement_record import RecordActivities as Record
    from activities.template_guard import GuardActivities as Guard
    from replace_etcd.models.notice import WaitReason
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.plan import Check, ReplacementTarget
    from replace_etcd.models.request import Choice, Limits, Resolution, SignedReason
    from replace_etcd.models.result import Outcome
    from replace_etcd.models.steps import EarlierChanges
    from replace_etcd.temporal.details import dead_node, held, what_stays

GIVES_UP = "this run changes nothing any more"


class Recovery:
    """The ways on and back for a replacement that cannot simply go on."""

    def __init__(
        self, steps: Steps, compensations: Compensations, questions: Questions, report: Report
    ) -> None:
        self._steps = steps
        self._compensations = compensations
        self._questions = questions
        self._report = report
        self.parent: Parent | None = None
        self._off: tuple[ReplacementTarget, SignedReason] | None = None
        """The confirmation that a node is off, and the plan for which it was given."""
        self._abandoned: Resolution | None = None
        """The answer `abandon` to the question about a node; nobody is asked again."""

    async def may_roll_back(self, error: Stopped | StepFailed) -> bool:
        """Whether there is a way back: not once a removal was sent, by this run or an earlier one."""
        steps = self._steps
        late = isinstance(error, StepFailed) and error.lost_lock
        if steps.can_roll_back and not late and steps.knows_all_that_was_begun:
            try:
                await steps.confirm_removal()
            except StepFailed as failed:
                self._report.fail(Outcome.LEFT_INCOMPLETE, f"{error}; {failed}; {GIVES_UP}")
        return steps.can_roll_back

    async def roll_back(self, error: Stopped | StepFailed) -> NoReturn:
        """Put everything back, in the order that is safe; then say what failed."""
        stopped = isinstance(error, Stopped) or self._steps.stop_requested
        if isinstance(error, StepFailed) and error.lost_lock:
            nothing_begun = error.name == "claim_replacement_record"
            outcome = Outcome.REFUSED if nothing_begun else Outcome.LEFT_INCOMPLETE
            self._report.fail(outcome, f"{error}; {GIVES_UP}")
        try:
            await self._put_everything_back(str(error))
        except StepFailed as late:
            self._report.fail(Outcome.LEFT_INCOMPLETE, f"{late}; {GIVES_UP}")
        if stopped:
            await self._report.end_as_cancelled(self._steps.how_much_is_back)
        self._report.fail(Outcome.ROLLED_BACK, f"{error}; {self._steps.how_much_is_back}")

    async def hold(self, error: Stopped | StepFailed, limits: Limits) -> None:
        """After the removal: put back what is safe, and ask what to do; returns where somebody says `retry`."""
        steps = self._steps
        removed = steps.removal in (Removal.REMOVED, Removal.LISTED_AGAIN)
        stays = what_stays(steps.furthest, steps.target, removed=removed)
        workflow.deprecate_patch("nothing-begun-is-forgotten")
        if isinstance(error, StepFailed) and error.lost_lock:
            self._report.fail(Outcome.LEFT_INCOMPLETE, f"{error}; {GIVES_UP}")
        steps.enter(Phase.HELD)
        try:
            if more := await self._compensations.rest_safely(removed=removed):
                stays = f"{stays}; {more}"
            reason = held(*self._why(error), stays)
            await steps.run_compensation(Guard.note_hold, "record the reason for the hold", reason=reason)
            said, in_time = await self._ask(limits, reason)
        except StepFailed as late:
            self._report.fail(Outcome.LEFT_INCOMPLETE, f"{error}; {late}; {GIVES_UP}")
        if said is None:
            by = f"stopped{self._questions.stopped_by}" if in_time else "nobody answered `retry` in time"
            await self._leave_incomplete(f"{error}; {stays}; {by}")
        elif said.choice is Choice.ABANDON:
            await self._leave_incomplete(f"{error}; {stays}; abandoned by {said.by}: {said.reason or '-'}")

    async def _ask(self, limits: Limits, reason: str) -> tuple[Resolution | None, bool]:
        if self._abandoned:
            return self._abandoned, True
        if self.parent:
            await self.parent.tell(WaitReason.HELD, reason)
        async with self._steps.survivors_guarded():
            return await self._questions.hold(limits.hold, reason)

    def _why(self, error: Stopped | StepFailed) -> tuple[str, list[Check]]:
        """What a step said, or the checks that refuse to go on."""
        refused = isinstance(error, StepFailed) and error.kind == "PreflightRefused" and self._report.plan
        return getattr(error, "why", str(error)), refused.refusals if refused else []

    async def leave_dead_node(self, target: ReplacementTarget, limits: Limits) -> bool:
        """The node is not Ready: ask, unless somebody has confirmed that it is off.

        Returns where the node is worth another look, with whether the pod has left it. If its volume is to be left
        there, the pod is deleted later.
        """
        down = self.parent.take_node_down(target) if self.parent else None
        down = down or await self._hold_for_node(target, limits)
        if down is None:
            return False
        self._off = target, down
        if target.volume_to_leave:
            return False
        await self.delete_pod_of_dead_node(target)
        return True

    async def _hold_for_node(self, target: ReplacementTarget, limits: Limits) -> SignedReason | None:
        """Ask what to do; returns the confirmation that the machine is off, or None if a new plan is to be made."""
        steps, why = self._steps, dead_node(target)
        steps.enter(Phase.HELD)
        await steps.run(Guard.note_hold, "record the reason for the hold", reason=why)
        if not steps.can_roll_back:
            workflow.deprecate_patch("guard-while-a-node-is-waited-for")
        may_move = target.volume_can_move or bool(target.volume_to_leave)
        async with nullcontext() if steps.can_roll_back else steps.survivors_guarded():
            said, down = await self._questions.hold_for_node(limits.hold, why, may_move=may_move)
        if down is None and (said is None or said.choice is Choice.ABANDON):
            if said and not steps.can_roll_back and workflow.patched("abandon-is-said-once"):
                self._abandoned = said
            raise StepFailed(
                "node", "NodeNotReady", f"{target.node} is not Ready, and nobody answered `retry`"
            )
        return down

    def is_known_to_be_off(self, target: ReplacementTarget) -> bool:
        """Whether somebody has confirmed it, and the node has not renewed its Lease since; it may be deleted by now."""
        known = self._off[0] if self._off else None
        if known is None or known.node != target.node:
            return False
        unchanged = (known.node_uid, known.node_lease) == (target.node_uid, target.node_lease)
        return unchanged or is_deleted(target)

    async def delete_pod_of_dead_node(self, target: ReplacementTarget) -> None:
        """Delete the pod by force, which needs the confirmation that the node is off."""
        assert self._off is not None  # noqa: S101 - it was asked for
        _, down = self._off
        await self._steps.run(
            DeadNode.delete_pod_of_dead_node,
            f"delete {target.replica}: {down.by} says that {target.node} is off",
            by=down.by,
            reason=down.reason,
        )

    async def _put_everything_back(self, why: str) -> None:
        """As far as it is known; a run that was reset may have forgotten what it has begun, and asks first."""
        steps, compensations = self._steps, self._compensations
        try:
            await compensations.roll_back()
        except StepFailed as error:
            if not error.lacks_earlier_changes:
                raise
            recalled = await steps.run_compensation(
                Members.recall_what_was_begun, "find the changes from before the reset"
            )
            steps.target = recalled.target
            compensations.expect_everything(compensations.backup)
            if not recalled.can_roll_back:
                await self._rest(recalled, why)
            await compensations.roll_back()

    async def _rest(self, recalled: EarlierChanges, why: str) -> NoReturn:
        """The removal was sent before this run was reset: what is safe goes back, the rest stays, written down."""
        removed = recalled.is_removed
        self._steps.removal = Removal.REMOVED if removed else Removal.SENT
        self._steps.enter(recalled.furthest)
        reason = f"{why}; {what_stays(recalled.furthest, recalled.target, removed=removed)}"
        if more := await self._compensations.rest_safely(removed=removed):
            reason = f"{reason}; {more}"
        await self._leave_incomplete(reason)

    async def _leave_incomplete(self, reason: str) -> NoReturn:
        """Write down how things are left; whoever starts the replacement again resumes it."""
        outcome = Outcome.LEFT_INCOMPLETE
        try:
            await self._steps.run_compensation(
                Record.close_replacement_record, "write down why", outcome=outcome, reason=reason
            )
        except StepFailed as late:
            reason = f"{reason}; {late}; {GIVES_UP}"
        self._report.fail(outcome, reason)
