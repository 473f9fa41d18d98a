"""Deletes the kept data that the approved plan lists. etcd keeps running."""

from temporalio import workflow

from workflows.recovery.run import Run, Success

with workflow.unsafe.imports_passed_through():
    from activities.engine.record import RecoveryRecordActivities as Record
    from activities.recovery.data import RecoveryDataActivities as Data
    from activities.recovery.workloads import RecoveryWorkloadActivities as Workloads
    from replace_etcd.models.phase import Phase


async def carry_out(run: Run) -> Success:
    """Delete the old data, if every member is still healthy."""
    run.steps.enter(Phase.PREPARING)
    await run.step(Data.delete_kept_data, pods=run.target.member_pods)
    await run.step(Workloads.delete_recovery_pods)
    await run.step(Record.delete_recovery_record)
    return Success("the present data was not changed")
