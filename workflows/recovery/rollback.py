"""Rolls a recovery back: its own run after a failure, the next run after an interruption, or the janitor."""

from temporalio import workflow

from workflows.engine.errors import GIVES_UP, StepFailed, Stopped
from workflows.recovery.run import Ended, Run
from workflows.recovery.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.record import RecoveryRecordActivities as Record
    from activities.recovery_data import RecoveryDataActivities as Data
    from activities.recovery_departed import RecoveryDepartedActivities as Departed
    from activities.recovery_departed import RecoveryLearnerActivities as Learners
    from activities.recovery_held_back import RecoveryHeldBackActivities as Pods
    from activities.recovery_password import RecoveryPasswordActivities as Password
    from activities.recovery_peer_urls import RecoveryPeerUrlActivities as PeerUrls
    from activities.recovery_workloads import RecoveryWorkloadActivities as Workloads
    from replace_etcd.models.ending import Restoration, Statement, reason_fields
    from replace_etcd.models.janitor import RecoveryTakenOver
    from replace_etcd.models.phase import IRREVERSIBLE, Phase
    from replace_etcd.models.recovery import Action, Procedure, RecoveryRequest
    from replace_etcd.models.request import Limits
    from replace_etcd.models.result import Outcome, ReplacementResult
    from replace_etcd.models.stored_failures import failure_in

OF_A_SWITCH = (
    PeerUrls.unblock_etcd,
    Data.discard_restored_data,
    Workloads.delete_recovery_pods,
    Workloads.start_members,
    Workloads.start_clients,
    Record.delete_recovery_record,
)
OF_AN_ADDITION = (
    Learners.remove_learner,
    Workloads.delete_recovery_pods,
    Departed.release_departed_pods,
    Record.delete_recovery_record,
)
OF_A_START = (Workloads.delete_recovery_pods, Pods.restore_service_of_members, Record.delete_recovery_record)
OF_A_PASSWORD_CHANGE = (
    Password.delete_removal_markers,
    Password.restart_with_password,
    Workloads.delete_recovery_pods,
    Workloads.start_members,
    Workloads.start_clients,
    Record.delete_recovery_record,
)
COMPENSATIONS = {
    Procedure.RESTORE: OF_A_SWITCH,
    Procedure.UNDO: OF_A_SWITCH,
    Procedure.DELETE_OLD_DATA: OF_A_SWITCH,
    Procedure.ADD_MEMBERS: OF_AN_ADDITION,
    Procedure.START_PODS: OF_A_START,
    Procedure.UPDATE_PEER_URLS: (Record.delete_recovery_record,),
    Procedure.SET_PASSWORD: OF_A_PASSWORD_CHANGE,
}
AFTER_A_CHANGE = {
    "discard_restored_data",
    "start_clients",
    "release_departed_pods",
    "restore_service_of_members",
}
"""The compensations that are due only once a run has changed more than its own record and Pods."""
UNCHANGED = "etcd and its data were not changed"
MAY_BE_SET = "the pods are as before, and no key was changed; root may have the new password already"
PARTLY_DELETED = "etcd was not changed, but the old data may be deleted already, on some or all volumes"


async def roll_back(run: Run, *, after: Phase | None = None) -> None:
    """Run the compensations that are due; `after` is the phase of an earlier run, whose changes are not known.

    Each compensation undoes only the changes that it finds marked as a recovery's.
    """
    run.steps.enter(Phase.ROLLING_BACK)
    due = run.steps.to_undo
    everything = after is not None
    if run.target.addition:
        due = due | {"delete_recovery_pods", "delete_recovery_record"}
        everything = after is Phase.ADDING_MEMBERS
    if run.target.password_change:  # a run that nobody has approved must restart no pod
        due = due | {"delete_recovery_pods", "delete_recovery_record"}
        everything = after is Phase.STOPPING
    for compensation in COMPENSATIONS[run.target.procedure]:
        if not (everything or compensation.__name__ in due):
            continue
        if compensation is PeerUrls.unblock_etcd:
            if pods := run.target.pods_to_block:
                await run.compensate(PeerUrls.unblock_etcd, pods=pods)
        elif compensation is not Data.discard_restored_data:
            await run.compensate(compensation)
        elif run.target.snapshot_path or run.target.copies_later:
            await run.compensate(Data.discard_restored_data, pods=run.mounted)
    run.steps.to_undo.clear()


async def roll_back_and_end(run: Run, error: Ended | Stopped | StepFailed) -> ReplacementResult:
    """End a run that has switched no volume."""
    is_updating = run.steps.phase is Phase.PREPARING and run.target.procedure is Procedure.UPDATE_PEER_URLS
    has_begun = bool(run.steps.to_undo & AFTER_A_CHANGE) or is_updating
    was_deleting = run.request.action is Action.DELETE_OLD_DATA and run.steps.phase is Phase.PREPARING
    if isinstance(error, StepFailed) and error.lost_lock:
        run.report.fail(Outcome.LEFT_INCOMPLETE if has_begun else Outcome.REFUSED, error.failure, GIVES_UP)
    try:
        if run.steps.to_undo:
            await roll_back(run)
    except StepFailed as lost:
        run.report.fail(Outcome.LEFT_INCOMPLETE, error.failure, lost.failure, GIVES_UP)
    if isinstance(error, Ended):
        if error.outcome is Outcome.PLANNED:
            return run.report.finish(Outcome.PLANNED)
        run.report.fail(error.outcome, error.failure, *error.stays)
    if isinstance(error, Stopped):
        await run.report.end_as_cancelled(PARTLY_DELETED if was_deleting else _restoration(run))
    if not has_begun:
        run.report.fail(Outcome.REFUSED, error.failure, PARTLY_DELETED if was_deleting else UNCHANGED)
    return run.report.fail(Outcome.ROLLED_BACK, error.failure, _restoration(run))


def _restoration(run: Run) -> Restoration:
    """A rollback cannot take root's password back."""
    may_be_set = any(step.name == Password.set_root_password.__name__ for step in run.steps.done)
    return Restoration(MAY_BE_SET, run.steps.leftovers) if may_be_set else run.steps.restoration


async def roll_back_or_close(steps: Steps, taken: RecoveryTakenOver, ended: str) -> list[Statement]:
    """For the janitor: roll back before the switch; after it, close the record for the next run. Say which.

    The janitor never switches data, because that needs an approval.
    """
    run = Run()  # the interrupted run, whose compensations become steps of the janitor
    run.steps = steps
    run.target = taken.target
    run.report.request = RecoveryRequest(user_cluster=taken.target.user_cluster, action=taken.target.action)
    steps.inherit(Limits(), taken.previous_run_ids, taken.furthest)
    steps.enter(taken.furthest)
    if taken.furthest in IRREVERSIBLE:
        run.pass_point_of_no_return()
        state = taken.typed_failure or failure_in(taken.note)
        reason = reason_fields(ended, state)
        await run.compensate(Record.note_recovery_reason, outcome=Outcome.INTERRUPTED, **reason)
        return [ended, state]
    await roll_back(run, after=taken.furthest)
    if taken.target.action is Action.DELETE_OLD_DATA and taken.furthest is Phase.PREPARING:
        return [ended, PARTLY_DELETED]
    if taken.target.procedure is Procedure.SET_PASSWORD and taken.furthest is Phase.STOPPING:
        return [ended, Restoration(MAY_BE_SET, steps.leftovers)]
    is_restore = taken.target.procedure is Procedure.RESTORE
    return [ended, steps.restoration, "the quorum is not recovered" if is_restore else ""]
