"""`--new-volume`: the node and its disk are lost for good, so the replica starts on another node with a new volume."""

from temporalio import workflow

from workflows.replacement.member_removal import remove_member
from workflows.replacement.planning import plan_again
from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.stateful_set import StatefulSetActivities as Template
    from activities.utility_pod import UtilityPodActivities as Utility
    from activities.volume_claim import VolumeClaimActivities as Volume
    from replace_etcd.models.phase import Phase


async def move_to_new_volume(run: Run) -> None:
    """Remove the member and recreate its claim; the new plan then finds a replica whose member is removed.

    The pod is deleted before the removal, so that nothing starts on the old data if the node returns after all.
    """
    await run.step(Budget.protect_survivors)
    await run.step(Template.join_existing_on_delete)
    run.enter(Phase.DRAINING)
    await run.step(Node.cordon_node)
    await run.step(Utility.create_utility_pod, f"create the utility Pod on {run.target.utility_node}")
    await run.rollback.delete_pod_of_dead_node(run.target)
    if run.todo.remove:
        await remove_member(run)
    run.enter(Phase.CLEANING)
    await run.step(Utility.delete_utility_pod)
    await run.step(Volume.release_volume_claim)
    run.has_left_a_volume = True
    await plan_again(run)
