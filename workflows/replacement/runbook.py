"""The main procedure: the steps of the vendor's runbook, in an order that keeps the quorum.

The numbers are the runbook's. Steps without a number are missing there (docs/runbook.md has the reason for each). A
step that fails raises, and `ReplaceEtcdReplica` then rolls back or holds.
"""

from collections.abc import Sequence
from typing import Any

from temporalio import workflow

from workflows.engine.activities import Activity
from workflows.replacement.removal import (
    evict_and_mount_volume,
    move_to_new_volume,
    remove_member,
    remove_member_then_pod,
    try_new_volume,
)
from workflows.replacement.reservation import reserve, reserve_node
from workflows.replacement.run import Run
from workflows.replacement.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.data_directory import DataDirectoryActivities as Data
    from activities.data_directory import OldDataActivities as OldData
    from activities.etcd_members import EtcdMemberActivities as Members
    from activities.new_volume import NewVolumeActivities as NewVolume
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.record import RecordActivities as Record
    from activities.replica_pod import ReplicaPodActivities as ReplicaPod
    from activities.restart import RestartActivities as Restart
    from activities.stateful_set import StatefulSetActivities as Template
    from activities.utility_pod import UtilityPodActivities as Utility
    from activities.verification import VerificationActivities as Verification
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.target import ReplacementTarget


# fmt: off
async def replace_member(run: Run) -> None:
    """Replace the failed member. A resumed run skips the parts that the preflight found done."""
    await reserve(run)                                            # lock the record
    await reserve_node(run)                                       # lock the node; 1: back up the PDB
    while run.target.volume_to_leave:                             # --new-volume
        await _leave_volume(run)

    if run.todo.wipe and run.target.pod_volume:                   # a hostPath or an emptyDir
        await remove_member_then_pod(run)
    elif run.todo.wipe:
        if run.follows_a_removal:                                 # resumed: the strict PDB comes first
            await run.step(Budget.protect_survivors)
        await run.step(Template.join_existing_on_delete)          # 3: --initial-cluster-state=existing
        run.enter(Phase.DRAINING)
        await run.step(Node.cordon_node)                          # 4
        await evict_and_mount_volume(run)                         # 2, 4, 6
        if run.todo.remove:
            await remove_member(run)                              # snapshot; 5: the point of no return
        run.enter(Phase.CLEANING)
        await run.step(Data.clean_data_directory)                 # 7
    elif run.todo.protect_again:                                  # resumed after the wipe
        run.enter(Phase.ADDING)
        await run.step(Budget.protect_survivors)
        await run.step(Template.join_existing_on_delete)

    if run.todo.add:
        await run.step(Utility.delete_utility_pod)                # 8
        run.enter(Phase.ADDING)
        await run.step(Members.add_member)
        await run.step(Node.uncordon_node, keeps_it=True)         # 9; the node stays locked until the end
        run.enter(Phase.REJOINING)
        await run.step(Members.promote_member)
        await run.step(Members.wait_for_voter)

    run.enter(Phase.RESTORING)
    await run.step(Template.restore_initial_cluster_state)        # 10
    await run.step(Restart.restart_replaced_pod)
    if run.target.pod_volume:
        await run.step(ReplicaPod.adopt_replaced_pod)             # a rollout would cost the pod its data
    await run.step(Template.restore_update_strategy)              # only now, when no pod is left to restart
    await run.step(Budget.restore_pod_disruption_budget)          # 11
    run.enter(Phase.VERIFYING)
    run.report.members = (await run.step(Verification.verify_replacement)).members
    if run.target.keeps_old_data:
        await run.step(OldData.delete_old_data)
    await run.step(Record.delete_replacement_record)


async def _leave_volume(run: Run) -> None:
    """Remove the member, and give its claim a new volume. The runbook then continues on that volume's node."""
    await try_new_volume(run)
    await run.step(Budget.protect_survivors)
    await run.step(Template.join_existing_on_delete)              # 3
    run.enter(Phase.DRAINING)
    if not run.target.leaves_ready_node:
        await run.step(Node.cordon_node)                          # 4
    await move_to_new_volume(run)                                 # removes the member, then plans again
    await reserve(run)
    await reserve_node(run)
# fmt: on


COMPENSATIONS: Sequence[Activity[Any, Any]] = (
    Budget.restore_pod_disruption_budget,
    Template.restore_flag_and_strategy,
    Restart.replace_pod_with_wrong_flag,
    Utility.delete_utility_pod,
    Node.uncordon_node,
    NewVolume.discard_new_volume,
    Record.delete_replacement_record,
)
"""The rollback, which is not the steps in reverse. Restoring the PodDisruptionBudget is always safe, so it comes first,
and the node is uncordoned last (docs/contract.md, Stop and resume, 2)."""


def compensations_of(_target: ReplacementTarget) -> Sequence[Activity[Any, Any]]:
    """Return all compensations: each may have something to undo."""
    return COMPENSATIONS


def describe_stuck_utility_pod() -> str:
    """Say what stays if the utility Pod does not terminate."""
    return "the utility Pod is not gone, and the node stays cordoned"


async def rest_after_removal(_steps: Steps) -> str:
    """Do nothing more: `existing` and `OnDelete` stay, which is safe for members with data."""
    return ""
