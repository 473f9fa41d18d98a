"""The cordon of a node: one annotation for each holder, so that replacements on one node do not undo each other's."""

from replace_etcd.cluster import NODE, Object, Patch
from replace_etcd.errors import PreconditionFailed
from replace_etcd.kubernetes.edits.patches import ChangePermit, guarded_patch
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.toolbox import Toolbox

HOLDER_PREFIX = "replace-etcd/cordon."
EXCLUSIVE = "replace-etcd/exclusive"  # its value: the user cluster whose replacement has the node to itself


def must_be_cordoned(node: Object, target: ReplacementTarget) -> None:
    """Check that the node is still cordoned: the member could start on data that is about to be deleted."""
    if not node["spec"].get("unschedulable"):
        raise PreconditionFailed(f"somebody uncordoned {target.node}")


def must_be_unscheduled(pod: Object | None, target: ReplacementTarget) -> None:
    """Check that the evicted pod's successor has no node: it would run on data that is about to be deleted."""
    if pod is not None and pod["spec"].get("nodeName"):
        raise PreconditionFailed(
            f"pod {target.replica} was scheduled to {pod['spec']['nodeName']} in spite of the cordon"
        )


async def keep_cordoned(tools: Toolbox, permit: ChangePermit, target: ReplacementTarget) -> None:
    """Cordon the node again if somebody uncordoned it: nothing may start on data that is about to be deleted."""
    holder = HOLDER_PREFIX + target.user_cluster

    def decide(node: Object | None) -> Patch:
        if node is None or node["metadata"]["uid"] != target.node_uid:
            return []
        return cordon(node, holder, adopt=True)[0]

    await guarded_patch(tools, permit, NODE, target.node, None, change=decide)


def cordon_holders(node: Object) -> dict[str, str]:
    """Return the annotations of the replacements that hold the node's cordon."""
    annotations = node["metadata"].get("annotations") or {}
    return {key: value for key, value in annotations.items() if key.startswith(HOLDER_PREFIX)}


def exclusive_holder(node: Object | None) -> str:
    """Return the user cluster whose replacement has the node to itself; empty if there is none."""
    return str(((node or {"metadata": {}})["metadata"].get("annotations") or {}).get(EXCLUSIVE, ""))


def cordon(node: Object, holder: str, *, adopt: bool = False) -> tuple[Patch, str]:
    """Return the patch that makes `holder` a holder of the cordon, and a note; the patch is empty if it is one.

    A cordon without a holder is somebody else's: it is refused, unless the plan says to `adopt` it.
    """
    holders = cordon_holders(node)
    unschedulable = bool(node["spec"].get("unschedulable"))
    if holder in holders:
        # Somebody may have uncordoned the node by hand.
        return ([] if unschedulable else [_unschedulable(True)]), "cordoned already"
    if unschedulable and not holders and not adopt:
        raise PreconditionFailed(
            f"somebody else cordoned {node['metadata']['name']}: the new member could not start there"
        )
    annotations = {**(node["metadata"].get("annotations") or {}), holder: "cordoned"}
    operations: Patch = [{"op": "add", "path": "/metadata/annotations", "value": annotations}]
    if not unschedulable:
        operations.append(_unschedulable(True))
    if unschedulable:
        return operations, f"was cordoned already by {', '.join(holders) or 'a person'}"
    return operations, "cordoned"


async def release_node(
    tools: Toolbox,
    permit: ChangePermit,
    target: ReplacementTarget,
    *,
    keep_exclusive: bool = False,
    found: Object | None = None,
) -> None:
    """Remove this user cluster's annotations from the node; a node that is gone, or another one, is left alone."""
    holder = HOLDER_PREFIX + target.user_cluster

    def decide(node: Object | None) -> Patch:
        if node is None or node["metadata"]["uid"] != target.node_uid:
            return []
        return uncordon(node, holder, keep_exclusive=keep_exclusive)[0]

    await guarded_patch(tools, permit, NODE, target.node, None, change=decide, found=found)


def uncordon(node: Object, holder: str, *, keep_exclusive: bool = False) -> tuple[Patch, str]:
    """Return the patch that removes a holder of the cordon, and a note.

    The last holder makes the node schedulable, if it was so before. With `keep_exclusive` no other replacement may
    have the node yet.
    """
    holders = cordon_holders(node)
    annotations = node["metadata"].get("annotations") or {}
    user_cluster = holder.removeprefix(HOLDER_PREFIX)
    removed = {holder}
    if annotations.get(EXCLUSIVE) == user_cluster and not keep_exclusive:
        removed.add(EXCLUSIVE)
    kept = {key: value for key, value in annotations.items() if key not in removed}
    if kept == annotations:
        return [], "this replacement had no cordon on it"
    operations: Patch = [{"op": "add", "path": "/metadata/annotations", "value": kept}]
    if others := sorted(set(holders) - {holder}):
        return operations, f"still cordoned by {', '.join(others)}"
    if holder not in holders:
        return operations, "not cordoned by this replacement"
    if node["spec"].get("unschedulable"):
        operations.append(_unschedulable(False))
    return operations, "schedulable again"


def _unschedulable(value: bool) -> dict[str, object]:
    if value:
        return {"op": "add", "path": "/spec/unschedulable", "value": True}
    return {"op": "remove", "path": "/spec/unschedulable"}
