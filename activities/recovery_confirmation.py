"""The step that plans a recovery again, after a wait for a person or a reset."""

import asyncio
import time

from activities import RecoveryActivities
from activities.recovery_cluster import RecoveryPlanActivities
from activities.repair_restarts import RepairRestartActivities
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.plan import Check, Impact, Plan, Verdict
from replace_etcd.models.recovery import Action, Procedure
from replace_etcd.models.recovery_steps import ConfirmationInput, PlanConfirmed
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.approval import differences
from replace_etcd.recovery.planned_template import CHANGED, is_as_planned
from replace_etcd.runs.situations import way_to_diagnose
from replace_etcd.step import MONTH, report_progress, step
from replace_etcd.toolbox import Toolbox

SETTLE_SECONDS = 15.0
"""A member in a crash loop shows its cause only between its starts, so a difference counts if it lasts this long."""
RESTART_SECONDS = 60.0
"""The same in the middle of a run, when a member that the run has stopped may still be starting."""
PAUSE_SECONDS = 2.0
REPAIRS = (Procedure.FREE_SPACE, Procedure.CHANGE_TEMPLATE)


class RecoveryConfirmationActivities(RecoveryActivities):
    """The step that compares a new plan with the approved plan."""

    def __init__(self, tools: Toolbox) -> None:
        super().__init__(tools)
        self._planning = RecoveryPlanActivities(tools)
        self._repairs = RepairRestartActivities(tools)

    @step("plan again", attempt=MONTH, total=400, interruptible=True, only_reads=True, reads_data=True)
    async def confirm_recovery_plan(self, input: ConfirmationInput) -> PlanConfirmed:
        """Return why the approval no longer applies, or else the members that serve. No volume is examined."""
        if input.resume:
            return PlanConfirmed(refusals=await self._against_continuation(input))
        deadline = time.monotonic() + (RESTART_SECONDS if input.has_begun else SETTLE_SECONDS)
        while refusals := await self._refusals(input):
            if time.monotonic() > deadline:
                return PlanConfirmed(refusals=refusals, note="the plan differs")
            report_progress(f"observing again: {refusals[0].evidence}")
            await asyncio.sleep(PAUSE_SECONDS)
        etcd = await self._survivors.health_now(input.target)
        served = [pod for pod in input.target.member_pods if pod not in etcd.failed]
        return PlanConfirmed(served=served, note="the plan is the same")

    async def _against_continuation(self, input: ConfirmationInput) -> list[Check]:
        """The run does not have the record yet, so another run may have finished the switch."""
        plan, _ = await self._planning.check_unfinished(input.request)
        if plan and plan.resume and input.resume and plan.resume.step is input.resume.step:
            return []
        return _refuse(
            input, ["another run has continued the unfinished recovery, or its record was deleted"]
        )

    async def _refusals(self, input: ConfirmationInput) -> list[Check]:
        is_repair = input.target.procedure in REPAIRS
        plan, checks = await self._planning.plan_from_objects(input.request)
        now = plan.recovery if plan else None
        if is_repair and now and (now.password_change or (now.repair and now.repair.needs_root)):
            examined = await self._repairs.examine_repair(input.model_copy(update={"target": now}))
            now, checks = examined.target, [*checks, *examined.checks]
        applying = [check for check in checks if check.typed_impact in ("", *input.impacts)]
        if refusals := [check for check in applying if check.verdict is Verdict.REFUSE]:
            return refusals
        assert plan and now  # noqa: S101, PT018 - only a refused plan has no target
        if _has_quorum_again(input, plan):
            return _refuse(input, ["etcd has a quorum now"])
        if (is_repair or Impact.STARTS_PODS in input.impacts) and not is_as_planned(
            await read_stateful_set(self._tools, now), input.target
        ):
            return _refuse(input, [CHANGED, *map(str, now.template.pending if now.template else [])])
        approved = input.target if is_repair else input.unexamined
        return _refuse(input, differences(approved, now, has_begun=input.has_begun))


def _has_quorum_again(input: ConfirmationInput, plan: Plan) -> bool:
    """The objects alone refuse no restore while a member is failed, because the quorum may be that of wiped members."""
    was_needed = (
        input.cure is Cure.RESTORE
        and input.target.action is Action.RESTORE
        and not input.target.serving_revision
    )
    return (
        was_needed and plan.diagnosis is not None and plan.diagnosis.cure in (Cure.REPLACE, Cure.NONE_NEEDED)
    )


def _refuse(input: ConfirmationInput, statements: list[str]) -> list[Check]:
    remedy = way_to_diagnose(input.target.user_cluster)
    return [Check.refuse("approved plan", statements, remedy)] if statements else []
