"""What the janitor does with a recovery that was ended from outside. It never switches data: that needs an approval."""

from temporalio import workflow

from workflows.engine.steps import Steps
from workflows.recovery import addition, procedure
from workflows.recovery.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.recovery_record import RecoveryRecordActivities as Record
    from replace_etcd.models.janitor import RecoveryTakenOver
    from replace_etcd.models.phase import IRREVERSIBLE, Phase
    from replace_etcd.models.recovery import Action, RecoveryRequest, RecoveryTarget
    from replace_etcd.models.request import Limits
    from replace_etcd.models.result import Outcome


class _Inherited(Run):
    """The interrupted run, whose compensations become steps of the janitor."""

    def __init__(self, steps: Steps, target: RecoveryTarget) -> None:
        super().__init__()
        self.steps, self.target = steps, target

    @property
    def request(self) -> RecoveryRequest:
        return RecoveryRequest(user_cluster=self.target.user_cluster, action=self.target.action)


async def roll_back_or_close(steps: Steps, taken: RecoveryTakenOver, ended: str) -> str:
    """Roll back before the switch; after it, close the record for the next run. Return the reason."""
    run = _Inherited(steps, taken.target)
    steps.covers_earlier_runs = True
    steps.inherit(Limits(), taken.previous_run_ids, taken.furthest)
    steps.enter(taken.furthest)
    if taken.furthest in IRREVERSIBLE:
        run.pass_point_of_no_return()
        reason = f"{ended}; {taken.note}"
        await run.compensate(Record.note_recovery_reason, reason=reason, outcome=Outcome.INTERRUPTED)
        return reason
    if taken.target.addition:
        await addition.roll_back(run, everything=taken.furthest is Phase.ADDING_MEMBERS)
        return f"{ended}; {steps.rollback_summary}"
    await procedure.roll_back(run, everything=True)
    if taken.target.action is Action.DELETE_OLD_DATA and taken.furthest is Phase.PREPARING:
        return (
            f"{ended}; etcd was not changed, but the old data may be deleted already, on some or all volumes"
        )
    still = "; the quorum is not recovered" if taken.target.action is Action.RESTORE else ""
    return f"{ended}; {steps.rollback_summary}{still}"
