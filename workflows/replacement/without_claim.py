"""Data on a hostPath or in an emptyDir: the member is removed first, and only then is its pod deleted.

The next pod may start without the data. Under the old member's ID it would rejoin without its votes, and no rollback
could bring an emptyDir back. So nothing touches the failed pod, or the template's flag, while a rollback is possible.
"""

from temporalio import workflow

from workflows.replacement.member_removal import remove_member
from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.data_directory import DataDirectoryActivities as Data
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.replica_pod import ReplicaPodActivities as ReplicaPod
    from activities.stateful_set import StatefulSetActivities as Template
    from activities.utility_pod import UtilityPodActivities as Utility
    from replace_etcd.models.phase import Phase


async def remove_member_then_pod(run: Run) -> None:
    """Remove the member, and leave a new pod that waits for its cordoned node, where its data directory is empty."""
    await run.step(Budget.protect_survivors)
    if run.todo.remove:
        await run.step(ReplicaPod.stop_rollouts)
    else:
        await run.step(Template.join_existing_on_delete)
    run.enter(Phase.DRAINING)
    await run.step(Node.cordon_node)
    await run.step(Utility.create_utility_pod)
    if run.todo.remove:
        await run.step(Node.watch_failed_member)
        await remove_member(run)
        run.enter(Phase.CLEANING)
        await run.step(Template.join_existing_on_delete)
    run.enter(Phase.CLEANING)
    await run.step(ReplicaPod.recreate_failed_pod)
    if run.target.data_volume.outlives_pod:
        await run.step(Data.clean_data_directory)
