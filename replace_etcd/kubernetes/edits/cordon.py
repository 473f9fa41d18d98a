"""Cordons and uncordons a node that several replacements may share.

Each replacement that needs the cordon (a holder) adds its own annotation, and only the last holder uncordons the node.
"""

from replace_etcd.kubernetes.cluster import NODE, Patch
from replace_etcd.kubernetes.edits.out_of_service import TAINT_PREFIX, taint_removal
from replace_etcd.kubernetes.edits.patches import ChangePermit, added, guarded_patch
from replace_etcd.kubernetes.objects import Node, Pod
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.toolbox import Toolbox

UNSCHEDULABLE = "/spec/unschedulable"
HOLDER_PREFIX = "replace-etcd/cordon."
NODE_LOCK = "replace-etcd/exclusive"  # names the user cluster whose replacement has locked the node
RUN_PREFIX = "replace-etcd/run."  # names the Temporal run that has locked the node; the record may be deleted


def must_be_cordoned(node: Node, target: ReplacementTarget) -> None:
    """Raise if the node was uncordoned: the failed member could start on data that is about to be deleted."""
    if not node.is_cordoned:
        raise PreconditionFailed(f"somebody uncordoned {target.node}")


def must_be_unscheduled(pod: Pod | None, target: ReplacementTarget) -> None:
    """Raise if the evicted pod's successor has a node: it would run on data that is about to be deleted."""
    if pod is not None and pod.node_name:
        raise PreconditionFailed(
            f"pod {target.replica} was scheduled to {pod.node_name} in spite of the cordon"
        )


async def keep_cordoned(tools: Toolbox, permit: ChangePermit, target: ReplacementTarget) -> None:
    """Cordon the node again if somebody uncordoned it: nothing may start on data that is about to be deleted."""
    holder = HOLDER_PREFIX + target.user_cluster

    def decide(node: Node | None) -> Patch:
        if node is None or node.uid != target.node_uid:
            return []
        return cordon(node, holder, adopt=True)[0]

    if target.procedure.cordons_node:
        await guarded_patch(tools, permit, NODE, target.node, None, change=decide)


def cordon_holders(node: Node) -> dict[str, str]:
    """Return the node's cordon annotations, one for each holder."""
    return {key: value for key, value in node.annotations.items() if key.startswith(HOLDER_PREFIX)}


def lock_holder(node: Node | None) -> str:
    """Return the user cluster whose replacement has locked the node; empty if the node is not locked."""
    return node.annotations.get(NODE_LOCK, "") if node else ""


def cordon(node: Node, holder: str, *, adopt: bool = False) -> tuple[Patch, str]:
    """Return the patch that cordons the node on behalf of `holder` (empty if that is done), and a note for the log.

    A cordon without a holder was set by somebody else. It raises `PreconditionFailed`, unless the plan says to `adopt`
    it.
    """
    holders = cordon_holders(node)
    unschedulable = node.is_cordoned
    if holder in holders:
        # Somebody may have uncordoned the node by hand.
        return ([] if unschedulable else [added(UNSCHEDULABLE, True)]), "cordoned already"
    if unschedulable and not holders and not adopt:
        raise PreconditionFailed(f"somebody else cordoned {node.name}: the new member could not start there")
    noted = added("/metadata/annotations", node.annotations | {holder: "cordoned"})
    if unschedulable:
        return [noted], f"was cordoned already by {', '.join(holders) or 'a person'}"
    return [noted, added(UNSCHEDULABLE, True)], "cordoned"


async def release_node(
    tools: Toolbox,
    permit: ChangePermit,
    target: ReplacementTarget,
    *,
    keep_lock: bool = False,
    found: Node | None = None,
) -> None:
    """Release this user cluster's cordon and node lock; do nothing if the node was deleted or replaced."""
    holder = HOLDER_PREFIX + target.user_cluster

    def decide(node: Node | None) -> Patch:
        if node is None or node.uid != target.node_uid:
            return []
        return uncordon(node, holder, keep_lock=keep_lock)[0]

    if target.procedure.cordons_node:
        await guarded_patch(tools, permit, NODE, target.node, None, change=decide, found=found)


def uncordon(node: Node, holder: str, *, keep_lock: bool = False) -> tuple[Patch, str]:
    """Return the patch that removes a holder of the cordon, and a note for the log.

    Removing the last holder makes the node schedulable. The holder's out-of-service taint goes with it. With
    `keep_lock` the node stays locked against other replacements.
    """
    holders = cordon_holders(node)
    annotations = node.annotations
    user_cluster = holder.removeprefix(HOLDER_PREFIX)
    removed = {holder, TAINT_PREFIX + user_cluster, *([] if keep_lock else [RUN_PREFIX + user_cluster])}
    if annotations.get(NODE_LOCK) == user_cluster and not keep_lock:
        removed.add(NODE_LOCK)
    kept = {key: value for key, value in annotations.items() if key not in removed}
    if kept == annotations:
        return [], "this replacement had not cordoned the node"
    operations = [added("/metadata/annotations", kept), *taint_removal(node, user_cluster)]
    if others := sorted(set(holders) - {holder}):
        return operations, f"still cordoned by {', '.join(others)}"
    if holder not in holders:
        return operations, "not cordoned by this replacement"
    if node.is_cordoned:
        operations.append({"op": "remove", "path": UNSCHEDULABLE})
    return operations, "schedulable again"
