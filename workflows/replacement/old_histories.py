"""What earlier releases did differently in a replacement. Only the replay of their histories needs this."""

from temporalio import workflow

from workflows.engine import versions
from workflows.replacement.run import Run

with workflow.unsafe.imports_passed_through():
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from replace_etcd.models import changed
    from replace_etcd.models.plan import Plan


def without_newer_features(plan: Plan) -> Plan:
    """Turn off what the history's release did not know. A new run gets the plan unchanged."""
    if plan.target and plan.target.follows_earlier_removal and not versions.second_removal_is_known():
        plan = changed(plan, target=changed(plan.target, follows_earlier_removal=False))
    if plan.for_steps.get("learner_pod_comes_first") and not versions.learner_pod_comes_first():
        plan = changed(plan, for_steps=plan.for_steps | {"learner_pod_comes_first": False})
    return plan


async def delete_budget_and_evict(run: Run) -> None:
    """Up to release 0.3.0, the runbook deleted the PodDisruptionBudget for the eviction of the failed pod."""
    watched = await run.step(Node.watch_failed_member, silent_since=run.silent_since)
    deleted = await run.step(
        Budget.delete_pod_disruption_budget, backup=run.backup, seen_to_fail_at=watched.finished_at
    )
    seen_to_fail_at = deleted.seen_to_fail_at or watched.finished_at
    await run.step(Node.evict_failed_pod, silent_since=run.silent_since, seen_to_fail_at=seen_to_fail_at)
    await run.step(Budget.protect_survivors, backup=run.backup)
