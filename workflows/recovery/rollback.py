"""Rolls a recovery back: its own run after a failure, the next run after an interruption, or the janitor."""

from temporalio import workflow

from workflows.engine import versions
from workflows.engine.errors import GIVES_UP, StepFailed, Stopped
from workflows.engine.report import BEFORE_ANY_CHANGE
from workflows.engine.snapshot_copy import SnapshotCopy
from workflows.recovery.procedures import PROCEDURES, procedure_of
from workflows.recovery.run import Ended, Run
from workflows.recovery.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.record import RecoveryRecordActivities as Record
    from activities.recovery_data import RecoveryDataActivities as Data
    from activities.recovery_peer_urls import RecoveryPeerUrlActivities as PeerUrls
    from replace_etcd.models.ending import Restoration, Statement, reason_fields
    from replace_etcd.models.janitor import RecoveryTakenOver
    from replace_etcd.models.phase import IRREVERSIBLE, Phase
    from replace_etcd.models.recovery import Action, RecoveryRequest
    from replace_etcd.models.request import Limits
    from replace_etcd.models.reset import ResetExamined
    from replace_etcd.models.result import Outcome, ReplacementResult
    from replace_etcd.models.stored_failures import failure_in

AFTER_A_CHANGE = {
    "discard_restored_data",
    "start_clients",
    "release_departed_pods",
    "restore_service_of_members",
    "take_change_back",
}
"""The compensations that are due only once a run has changed more than its own record and Pods."""
NEEDS = {"remove_learner": "addition", "release_departed_pods": "addition", "take_change_back": "repair"}
"""The compensations that have something to undo only if the target has this field."""
INCOMPLETE = "the new members vote, and no voter was stopped that could not start again"


async def roll_back(run: Run, *, after: Phase | None = None) -> None:
    """Run the compensations that are due; `after` is the phase of an earlier run, whose changes are not known.

    Each compensation undoes only the changes that it finds marked as a recovery's.
    """
    run.steps.enter(Phase.ROLLING_BACK)
    procedure = procedure_of(run.target)
    due = run.steps.to_undo
    everything = after is not None
    if procedure.changes_in:  # a run that nobody has approved must restart no pod
        due = due | {"delete_recovery_pods", "delete_recovery_record"}
        everything = after is procedure.changes_in
    run.is_incomplete = False
    for compensation in procedure.compensations:
        name = compensation.__name__
        if not (everything or name in due) or (name in NEEDS and not getattr(run.target, NEEDS[name])):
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
    await run.notice_reset()
    lasting = _lasting(run)
    has_begun = has_made_changes(run)
    if isinstance(error, StepFailed) and error.lost_lock:
        run.report.fail(Outcome.LEFT_INCOMPLETE if has_begun else Outcome.REFUSED, error.failure, GIVES_UP)
    try:
        if run.steps.to_undo:
            await roll_back(run, after=_forgotten_phase(run))
    except StepFailed as lost:
        run.report.fail(Outcome.LEFT_INCOMPLETE, error.failure, lost.failure, GIVES_UP)
    if isinstance(error, Ended):
        if error.outcome is Outcome.PLANNED:
            return run.report.finish(Outcome.PLANNED)
        run.report.fail(error.outcome, error.failure, *error.stays)
    if isinstance(error, Stopped):
        reset = run.resets.latest
        is_left_switched = reset and reset.furthest in IRREVERSIBLE and not has_begun
        await run.report.end_as_cancelled(run.unchanged if is_left_switched else _restoration(run, lasting))
    if not has_begun:
        run.report.fail(Outcome.REFUSED, error.failure, lasting or run.unchanged)
    outcome = Outcome.LEFT_INCOMPLETE if run.is_incomplete else Outcome.ROLLED_BACK
    return run.report.fail(outcome, error.failure, _restoration(run, lasting))


async def take_up(run: Run, unfinished: ResetExamined) -> None:
    """After a reset, roll back what the record shows. Past the switch, an approved run has to finish instead."""
    if unfinished.furthest in IRREVERSIBLE:
        run.unchanged = "this run changed nothing, and the next recovery continues the switch"
        if run.questions.approved:
            run.pass_point_of_no_return()
        return
    run.snapshot_copy.cancel()
    run.snapshot_copy = SnapshotCopy(run.steps, run.report)
    run.target = unfinished.recovery or run.target
    run.steps.inherit(run.request.limits, unfinished.previous_run_ids, Phase.PREFLIGHT)
    await roll_back(run, after=unfinished.furthest)
    run.steps.enter(Phase.PREFLIGHT)
    if unfinished.furthest not in BEFORE_ANY_CHANGE:
        run.unchanged = "the run before the reset was rolled back, and nothing else was changed"


def has_made_changes(run: Run) -> bool:
    """Whether the run has changed more than its own record and Pods, also before a reset."""
    is_deletion = run.request.action is Action.DELETE_OLD_DATA
    return bool(
        run.steps.to_undo & AFTER_A_CHANGE or (_lasting(run) and not is_deletion) or _forgotten_phase(run)
    )


def _forgotten_phase(run: Run) -> Phase | None:
    """In a history of release 0.7.0, return how far the changes before a reset had come."""
    furthest = run.resets.latest.furthest if run.resets.latest and run.steps.to_undo else None
    if furthest is None or furthest in BEFORE_ANY_CHANGE or versions.reset_restarts_the_run():
        return None
    return furthest


def _lasting(run: Run) -> str:
    """Say what stays of a step that has run, and that no compensation takes back."""
    has_succeeded = {step.name: not step.error for step in run.steps.done}
    for lasting in filter(None, (each.lasting for each in PROCEDURES.values())):
        if (name := lasting.step.__name__) in has_succeeded:
            return lasting.once_done if has_succeeded[name] and lasting.once_done else lasting.words
    return ""


def _restoration(run: Run, lasting: str) -> Restoration:
    achieved = INCOMPLETE if run.is_incomplete else lasting
    return Restoration(achieved, run.steps.leftovers, is_partial=True) if achieved else run.steps.restoration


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
    procedure = procedure_of(taken.target)
    lasting = (
        procedure.lasting.words if procedure.lasting and procedure.lasting.phase is taken.furthest else ""
    )
    return [ended, _restoration(run, lasting), procedure.not_achieved]
