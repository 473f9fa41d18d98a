"""Step 5 of the runbook, the point of no return, with a snapshot before it."""

from temporalio import workflow

from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.etcd_members import EtcdMemberActivities as Members
    from activities.snapshot import SnapshotActivities as Snapshots
    from replace_etcd.models.phase import Phase


async def remove_member(run: Run) -> None:
    """Take a snapshot of a survivor, and remove the failed member."""
    run.enter(Phase.SNAPSHOTTING)
    await run.step(Snapshots.take_snapshot)
    run.audit.deliver()
    removed = await run.steps.run_point_of_no_return(Members.remove_member)
    if removed.alarm_stands:  # etcd keeps the alarm of a removed member, and refuses every write
        await run.step(Members.disarm_alarm_of_removed_member)
