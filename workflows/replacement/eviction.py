"""Steps 2, 4 and 6 of the runbook: take the failed pod off its volume, and mount the volume in the utility Pod."""

from temporalio import workflow

from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.utility_pod import UtilityPodActivities as Utility
    from replace_etcd.models.request import PdbMode


async def evict_and_mount_volume(run: Run) -> None:
    """Evict the failed pod, drain its node if requested, and create the utility Pod.

    The utility Pod comes first where it can, so that a wrong image, Secret or volume is found before the eviction.
    """
    if not run.target.claim_is_exclusive:
        await run.step(Utility.create_utility_pod)
    await _evict_failed_pod(run)
    await run.step(Budget.protect_survivors)
    if run.target.claim_is_exclusive:  # ReadWriteOncePod: only one pod at a time can mount the volume
        await run.step(Utility.create_utility_pod)
    if run.drains_node and not run.steps.member_removal.is_removed:
        count = sum(pod.evict for pod in run.plan.drained)
        await run.step(
            Node.drain_node, f"drain {run.target.node}: {count} pod{'' if count == 1 else 's'} to evict"
        )
    await run.step(Node.wait_until_failed_pod_is_gone)


async def _evict_failed_pod(run: Run) -> None:
    """The PodDisruptionBudget is deleted only for this eviction, and only if the request and the plan allow that."""
    seen_to_fail_at = None
    deletes_budget = PdbMode.DELETE == run.request.pod_disruption_budget == run.target.pdb_mode
    if deletes_budget and not run.follows_a_removal:
        watched = await run.step(Node.watch_failed_member)
        deleted = await run.step(Budget.delete_pod_disruption_budget, seen_to_fail_at=watched.finished_at)
        seen_to_fail_at = deleted.seen_to_fail_at or watched.finished_at
    await run.step(Node.evict_failed_pod, seen_to_fail_at=seen_to_fail_at)
