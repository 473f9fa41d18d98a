"""A node that was not Ready when people were asked may be deleted from Kubernetes by the time they answer."""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.plan import ReplacementTarget


def is_deleted(target: ReplacementTarget) -> bool:
    """Whether the node was deleted; a run that an earlier release has begun takes that for another plan."""
    return target.node_is_deleted and workflow.patched("a-node-may-be-deleted")


def approval_holds(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    """Whether an approval holds for a later plan: for the same one, or where only the lost node was deleted."""
    return approved == now.as_approved_in(approved) or (approved.allows(now) and is_deleted(now))
