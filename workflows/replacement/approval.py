"""Whether the approval of a replacement covers a later plan.

A run plans again after each wait, and the cluster may have changed by then. A plan's *effects* are its purpose, its
actions, its harms, and the identities of the objects. An approval covers a later plan with the same actions on the same
objects, and with no further harm or eviction. Once the run has begun, the plan may lack the actions that are done.

The functions `had_…` compare the fields of two targets instead. Histories up to release 0.7.0 need them, and so does
`planning.confirm_plan`.
"""

from temporalio import workflow

from workflows.engine import versions

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models import changed
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.plan import DrainedPod, Plan
    from replace_etcd.models.target import ReplacementTarget
    from replace_etcd.runs.approval import differences, further_evictions, not_approved
    from replace_etcd.runs.replacement_effects import effects_of


def why_not_covered(
    approved: ReplacementTarget,
    evictions: list[DrainedPod],
    plan: Plan,
    now: ReplacementTarget,
    *,
    pod_was_moved: bool = False,
) -> Failure | None:
    """Say what the plan with the target `now` does beyond the approved target and evictions; None if nothing."""
    if pod_was_moved:  # by the run itself, after a person's confirmation
        approved = _placed_like(now, approved)
    found = differences(effects_of(approved), effects_of(now), has_begun=plan.resume is not None)
    found += further_evictions(evictions, plan.drained)
    return not_approved(found, now.user_cluster) if found else None


def is_deleted(target: ReplacementTarget) -> bool:
    """Whether the target's node was deleted from Kubernetes, as a cloud provider does with a machine that is gone."""
    return target.node_is_deleted and versions.approval_survives_a_deleted_node()


def _placed_like(now: ReplacementTarget, approved: ReplacementTarget) -> ReplacementTarget:
    """Return the approved target with the fields that change when its pod starts on another node."""
    return changed(
        approved,
        pod_uid=now.pod_uid,
        node=now.node,
        node_uid=now.node_uid,
        node_hostname=now.node_hostname,
        node_ready=now.node_ready,
        node_lease=now.node_lease,
        volume_can_move=now.volume_can_move,
    )


def had_same_fields(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    """Whether a later plan has the approved target, or differs only because the node was deleted.

    `as_approved_in` ignores a new decision to keep the old data, and `allows` also ignores a deleted node.
    """
    return approved == now.as_approved_in(approved) or (approved.allows(now) and is_deleted(now))


def had_expected_fields(
    approved: ReplacementTarget | None, now: ReplacementTarget, *, pod_was_moved: bool
) -> bool:
    """Whether the targets match, apart from a deleted node, a node that is Ready again, or a pod that was moved."""
    if approved is None:
        return False
    if had_same_fields(approved, now):
        return True
    now = now.as_approved_in(approved)
    if _only_node_has_recovered(approved, now):
        return True
    return pod_was_moved and _placed_like(now, approved) == now and versions.approval_survives_a_moved_pod()


def _only_node_has_recovered(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    if approved.node_ready or not now.node_ready:
        return False
    if changed(approved, node_ready=True, node_lease=now.node_lease) != now:
        return False
    versions.mark_approval_survives_a_recovered_node()
    return True
