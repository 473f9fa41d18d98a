"""Confirms the approved plan of a recovery. The engine calls this after each wait for a person.

An approval may be hours old. So one step plans again, without reading the volumes, and compares the result with the
approved target as it was before the volumes were read (`unexamined`).
"""

from temporalio import workflow

from workflows.engine.errors import StepFailed
from workflows.recovery.procedures import procedure_of
from workflows.recovery.rollback import has_made_changes
from workflows.recovery.run import Ended, Run

with workflow.unsafe.imports_passed_through():
    from activities.recovery_plan import RecoveryConfirmationActivities as Confirmation
    from replace_etcd.models import changed
    from replace_etcd.models.ending import CHANGED_SINCE_APPROVAL
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.result import Outcome
    from replace_etcd.runs.situations import failure_of_checks


async def confirm_plan(run: Run) -> None:
    """End the run if the cause that it was to cure is gone, or if the plan would now do something else.

    Past the switch, the best outcome is to finish, so no plan is compared.
    """
    if not run.questions.approved or run.is_switched or not run.steps.can_roll_back:
        return
    has_begun = has_made_changes(run)
    confirmed = await run.step(
        Confirmation.confirm_recovery_plan,
        pods=run.target.member_pods,
        request=run.request,
        unexamined=run.unexamined,
        cure=run.plan.diagnosis.cure if run.plan.diagnosis else None,
        impacts=sorted(procedure_of(run.target).impacts(run.target)),
        resume=run.plan.resume,
        has_begun=has_begun,
    )
    if confirmed.refusals:
        why = Failure.of(CHANGED_SINCE_APPROVAL, failure_of_checks(confirmed.refusals))
        if has_begun:
            # "Moved" is the error type of a failed precondition. The run rolls back, and reports that it has.
            raise StepFailed(Confirmation.confirm_recovery_plan.__name__, "Moved", why)
        raise Ended(Outcome.REFUSED, why)
    if not has_begun:
        # The members that serve right before the first change. A rollback is judged against them.
        run.target = changed(run.target, served=confirmed.served)
