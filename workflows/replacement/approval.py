"""Whether the approval of a replacement covers a later plan.

A run plans again after each wait, and the cluster may have changed by then. A plan's *effects* are its purpose, its
actions, its harms, and the identities of the objects. An approval covers a later plan with the same actions on the same
objects, and with no further harm or eviction. Once the run has begun, the plan may lack the actions that are done.
"""

from temporalio import workflow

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


def is_same_target(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    """Whether the targets match, apart from what becomes of a failed node and its pod.

    That node may be deleted or Ready again, and the pod may have started on another node. The decision to keep the old
    data may be new, too.
    """
    if approved.allows(now):
        return True
    return not approved.node_ready and _placed_like(now, approved) == now.as_approved_in(approved)
