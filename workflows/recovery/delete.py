"""Deletes the data that earlier replacements and recoveries have kept. etcd keeps running.

*Kept data* is an earlier data directory that a run has set aside on a member's volume, instead of deleting it. The
approved plan lists those directories. The run reaches them through *recovery Pods*, which mount the volumes, and ends
by deleting its *record*, the ConfigMap that locks the etcd.
"""

from temporalio import workflow

from workflows.recovery.run import Run, Success

with workflow.unsafe.imports_passed_through():
    from activities.record import RecoveryRecordActivities as Record
    from activities.recovery_data import RecoveryDataActivities as Data
    from activities.recovery_workloads import RecoveryWorkloadActivities as Workloads
    from replace_etcd.models.phase import Phase


async def carry_out(run: Run) -> Success:
    """Delete the old data, if every member is still healthy."""
    run.steps.enter(Phase.PREPARING)
    await run.step(Data.delete_kept_data, pods=run.target.member_pods)
    await run.step(Workloads.delete_recovery_pods)
    await run.step(Record.delete_recovery_record)
    return Success("the present data was not changed")
