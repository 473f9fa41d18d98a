"""The steps of a recovery, in order. A step that fails raises, and `RecoverEtcd` then rolls back or holds."""

from temporalio import workflow

from workflows.recovery.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.recovery_data import RecoveryDataActivities as Data
    from activities.recovery_pods import RecoveryPodActivities as Pods
    from activities.recovery_record import RecoveryRecordActivities as Record
    from activities.recovery_source import RecoverySourceActivities as Source
    from activities.recovery_verification import RecoveryVerificationActivities as Verification
    from activities.recovery_workloads import RecoveryWorkloadActivities as Workloads
    from replace_etcd.models.etcd_diagnosis import Cause
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.recovery import Action

UNSOUND = (Cause.DAMAGED_DATA, Cause.LOST_DATA, Cause.OTHER_CLUSTER, Cause.DIFFERENT_DATA, Cause.REMOVED)
COMPENSATIONS = (
    Data.discard_restored_data,
    Pods.delete_recovery_pods,
    Workloads.start_members,
    Workloads.start_clients,
    Record.delete_recovery_record,
)


async def examine(run: Run) -> None:
    """Read the data on the volumes, for the plan."""
    run.steps.enter(Phase.EXAMINING)
    await run.step(Record.claim_recovery_record)
    if run.target.action is Action.RESTORE:
        failed = run.plan.diagnosis.failed if run.plan.diagnosis else []
        unsound = [member.pod for member in failed if member.cause in UNSOUND]
        await run.step(Source.examine_data, pods=run.with_volume, unsound=unsound)
    else:
        await run.step(Source.find_kept_data)


# fmt: off
async def prepare_and_stop(run: Run) -> None:
    """Do everything that can still be rolled back. The restore is tried before the first pod stops."""
    if run.target.action is Action.RESTORE:
        run.steps.enter(Phase.PREPARING)
        await run.step(Data.keep_source_snapshot)
        await run.step(Data.restore_beside_old_data, pods=_mountable(run))
        await run.step(Source.confirm_lost_quorum)
    run.steps.enter(Phase.STOPPING)
    await run.step(Workloads.stop_clients)
    if run.target.action is Action.RESTORE:                       # with a quorum, a preStop hook has no way back
        await run.step(Workloads.stop_members)
        await run.step(Source.confirm_source, pods=run.with_volume)
        if _mountable(run) != run.with_volume:                    # ReadWriteOncePod
            await run.step(Data.restore_beside_old_data, pods=run.with_volume)


async def switch_and_start(run: Run) -> None:
    """Go forward from the point of no return. After a hold, the members are stopped again only before the switch."""
    if run.steps.furthest not in (Phase.STARTING, Phase.VERIFYING, Phase.RESTORING):
        run.steps.enter(Phase.SWITCHING)
        await run.step(Workloads.stop_members)
        if len(run.with_volume) < len(run.target.members):        # a lost node, or a missing claim
            await run.step(Pods.renew_lost_volumes)
        if _may_have_new_volumes(run):
            await run.step(Data.restore_beside_old_data)
        await run.step(Data.switch_data)
    run.steps.enter(Phase.STARTING)
    await run.step(Pods.delete_recovery_pods)
    await run.step(Workloads.start_members)
    if run.target.action is Action.RESTORE:
        run.steps.enter(Phase.VERIFYING)
        run.report.members = (await run.step(Verification.verify_recovery)).members
    run.steps.enter(Phase.RESTORING)
    await run.step(Workloads.start_clients)
    await run.step(Record.delete_recovery_record)
# fmt: on


async def delete_old_data(run: Run) -> None:
    """Delete what earlier recoveries have kept; etcd keeps running."""
    run.steps.enter(Phase.PREPARING)
    await run.step(Data.delete_kept_data)
    await run.step(Pods.delete_recovery_pods)
    await run.step(Record.delete_recovery_record)


async def roll_back(run: Run, *, everything: bool = False) -> None:
    """Run the compensations that are due; `everything` for the unknown changes of an earlier run."""
    run.steps.enter(Phase.ROLLING_BACK)
    for compensation in COMPENSATIONS:
        if not (everything or compensation.__name__ in run.steps.to_undo):
            continue
        if compensation is not Data.discard_restored_data:
            await run.compensate(compensation)
        elif run.target.snapshot_path:
            await run.compensate(Data.discard_restored_data, pods=run.with_volume)
    run.steps.to_undo.clear()


def _may_have_new_volumes(run: Run) -> bool:
    """An `emptyDir` is new whenever somebody has deleted its pod."""
    has_new = run.target.keeps_pods or len(run.with_volume) < len(run.target.members)
    return has_new and run.target.action is Action.RESTORE


def _mountable(run: Run) -> list[str]:
    return [pod for pod in run.with_volume if not run.target.member(pod).is_exclusive]
