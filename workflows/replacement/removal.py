"""Removes the failed member (step 5 of the runbook), and orders the steps around that removal for special volumes.

Both procedures use `remove_member` and the two functions for `--new-volume`.

A target `moves_on_request` if a person wants its member on a new volume even if the member answers. Otherwise, a step
that gets `silent_since` fails the run if the member answers again.
"""

from temporalio import workflow

from workflows.engine.errors import StepFailed
from workflows.replacement.planning import plan_again
from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.replacement.data_directory import DataDirectoryActivities as Data
    from activities.replacement.dead_node import VolumeClaimActivities as Volume
    from activities.replacement.etcd_members import EtcdMemberActivities as Members
    from activities.replacement.new_volume import NewVolumeActivities as NewVolume
    from activities.replacement.node import NodeActivities as Node
    from activities.replacement.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.replacement.replica_pod import ReplicaPodActivities as ReplicaPod
    from activities.replacement.snapshot import SnapshotActivities as Snapshots
    from activities.replacement.stateful_set import StatefulSetActivities as Template
    from activities.replacement.utility_pod import UtilityPodActivities as Utility
    from replace_etcd.models.errors import SnapshotGone
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.steps import MemberRemoved

MAX_LOST_SNAPSHOTS = 3
"""If this many snapshots are gone right before the removal, the run fails without it."""


async def remove_member(run: Run) -> None:
    """Take a snapshot of a survivor, and remove the failed member: the point of no return."""
    lost_snapshots = 0
    while True:
        try:
            removed = await _remove_after_snapshot(run, is_retaken=lost_snapshots > 0)
            break
        except StepFailed as error:
            lost_snapshots += 1
            may_be_removed = run.steps.member_removal.may_be_applied
            if error.kind != SnapshotGone.type_name or may_be_removed or lost_snapshots == MAX_LOST_SNAPSHOTS:
                raise
    run.snapshot_copy.note_absence(removed)  # warns if the snapshot was lost after the removal was sent
    if removed.alarm_stands:  # etcd keeps the alarm of a removed member, and refuses every write
        await run.step(Members.disarm_alarm_of_removed_member)


async def _remove_after_snapshot(run: Run, *, is_retaken: bool) -> MemberRemoved:
    """Take the snapshot, and remove the member. A snapshot that is still `to_copy` goes to the worker afterwards.

    The removal first checks that the snapshot exists, and tries the wipe with the same Pod and inode as the real wipe.
    """
    run.enter(Phase.SNAPSHOTTING)
    taken = await run.step(
        Snapshots.take_snapshot, utility_uid=run.utility_pod.uid, required=run.request.require_snapshot
    )
    if run.target.moves_on_request:
        await run.step(NewVolume.move_leadership)
    run.audit.deliver()  # send the events so far to the audit database, before the point of no return
    summary = "removing the member that moves" if run.target.moves_on_request else ""
    to_copy = taken.to_copy
    try:
        return await run.steps.run_point_of_no_return(
            Members.remove_member,
            summary,
            utility_uid=run.utility_pod.uid,
            member_inode=run.utility_pod.member_inode,
            snapshot=taken.snapshot,
            snapshot_in_pod=to_copy,
            is_snapshot_retaken=is_retaken,
        )
    except StepFailed as error:
        if error.kind == SnapshotGone.type_name:
            run.report.snapshot = to_copy = None
        raise
    finally:
        if not run.steps.can_roll_back:
            run.snapshot_copy.begin(to_copy)


async def remove_member_then_pod(run: Run) -> None:
    """Remove the member, and leave a new pod that waits for its cordoned node, where its data directory is empty.

    On a hostPath or in an emptyDir, the next pod may start without the data. Under the old member's ID it would rejoin
    without its votes, and no rollback could bring an emptyDir back. So nothing touches the failed pod, or the
    template's `--initial-cluster-state`, while a rollback is possible.
    """
    await run.step(Budget.protect_survivors, backup=run.backup)
    if run.todo.remove:
        await run.step(ReplicaPod.stop_rollouts)
    else:
        await run.step(Template.join_existing_on_delete)
    run.enter(Phase.DRAINING)
    await run.step(Node.cordon_node)
    await run.step(Utility.create_utility_pod)
    if run.todo.remove:
        await run.step(Node.watch_failed_member, silent_since=run.silent_since)
        await remove_member(run)
        run.enter(Phase.CLEANING)
        await run.step(Template.join_existing_on_delete)
    run.enter(Phase.CLEANING)
    await run.step(ReplicaPod.recreate_failed_pod)
    if run.target.data_volume.outlives_pod:
        await run.step(Data.clean_data_directory, **run.mounted_volume)


async def try_new_volume(run: Run) -> None:
    """`--new-volume`: bind and mount the member's next volume, before anything of etcd is changed."""
    if run.steps.target.trial_claim:
        await run.step(NewVolume.try_new_volume)


async def move_to_new_volume(run: Run) -> None:
    """`--new-volume`: remove the member and recreate its claim; the new plan finds a replica without a member."""
    await run.step(Utility.create_utility_pod, f"create the utility Pod on {run.target.utility_node}")
    await (_leave_ready_node if run.target.leaves_ready_node else _leave_dead_node)(run)
    run.has_left_a_volume = True
    await plan_again(run)


async def _leave_dead_node(run: Run) -> None:
    """Delete the pod and then remove the member, so that nothing starts on the old data if the node returns."""
    await run.rollback.delete_pod_of_dead_node(run.target)
    if run.todo.remove:
        await remove_member(run)
    run.enter(Phase.CLEANING)
    await run.step(Utility.delete_utility_pod)
    await run.step(Volume.release_volume_claim)


async def _leave_ready_node(run: Run) -> None:
    """Remove the member and then delete the pod, because no rollback could bring that pod back to a cordoned node.

    The deletion follows at once: a start script that finds its member removed may wipe the old data.
    """
    if run.todo.remove:
        if not run.target.moves_on_request:
            await run.step(Node.watch_failed_member, silent_since=run.silent_since)
        await remove_member(run)
    run.enter(Phase.CLEANING)
    await run.step(Volume.release_volume_claim)
    await run.step(Utility.delete_utility_pod)
