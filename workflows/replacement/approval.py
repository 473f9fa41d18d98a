"""An approval is valid for the target that the approver saw. These are the differences that keep the approval valid."""

from temporalio import workflow

from workflows.engine import versions

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.ending import CHANGED_SINCE_APPROVAL
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.target import ReplacementTarget

PLACEMENT = ("pod_uid", "node", "node_uid", "node_hostname", "node_ready", "node_lease", "volume_can_move")
"""The fields of a target that change when its pod starts on another node."""


def is_deleted(target: ReplacementTarget) -> bool:
    """Whether the target's node was deleted from Kubernetes, as a cloud provider does with a machine that is gone."""
    return target.node_is_deleted and versions.approval_survives_a_deleted_node()


def approval_holds(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    """Whether a later plan has the approved target, or differs only because the failed node was deleted."""
    return approved == now.as_approved_in(approved) or (approved.allows(now) and is_deleted(now))


def differs_only_as_expected(
    approved: ReplacementTarget | None, now: ReplacementTarget, *, pod_was_moved: bool
) -> bool:
    """Like `approval_holds`, but also accepts the results of a hold for a failed node: a Ready node, or a moved pod."""
    if approved is None:
        return False
    if approval_holds(approved, now):
        return True
    now = now.as_approved_in(approved)
    return _only_node_has_recovered(approved, now) or (pod_was_moved and _only_pod_has_moved(approved, now))


def what_differs(approved: ReplacementTarget, now: ReplacementTarget) -> Failure:
    """Name the fields of the target that have changed."""
    fields = [name for name, value in now.as_approved_in(approved) if getattr(approved, name) != value]
    return Failure(cause=CHANGED_SINCE_APPROVAL, findings=[f"the new plan differs in {', '.join(fields)}"])


def _only_node_has_recovered(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    if approved.node_ready or not now.node_ready:
        return False
    if approved.model_copy(update={"node_ready": True, "node_lease": now.node_lease}) != now:
        return False
    versions.mark_approval_survives_a_recovered_node()
    return True


def _only_pod_has_moved(approved: ReplacementTarget, now: ReplacementTarget) -> bool:
    moved = approved.model_copy(update={name: getattr(now, name) for name in PLACEMENT})
    return moved == now and versions.approval_survives_a_moved_pod()
