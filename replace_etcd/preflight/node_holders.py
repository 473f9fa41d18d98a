"""Reports a node's *holders*: the replacements that have locked, cordoned or tainted it. For `plan` and `doctor`."""

from replace_etcd.kubernetes.edits import cordon
from replace_etcd.kubernetes.edits.out_of_service import KEY, TAINT_PREFIX, taint_holders, taint_removal
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.objects import Node
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.preflight.facts import Resumption
from replace_etcd.record.node_holders import Holder, HolderState

NAME = "node lock"
REMEDIES = {
    HolderState.ACTIVE: Remedy.of(
        "wait until that replacement has ended",
        why="only one replacement at a time locks a node, and the others wait",
    ),
    HolderState.GONE: Remedy.of("let the janitor or the next replacement on this node release the node"),
    HolderState.INTERRUPTED: Remedy.of(
        "wait a minute or two", why="the janitor restores that replacement and releases the node"
    ),
}


def check_node_holders(holders: list[tuple[Node, Holder]], resumption: Resumption) -> list[Check]:
    """Warn of each other holder. Refuse if an unfinished replacement's cordon would block the new pod."""
    checks = []
    for node, holder in holders:
        blocks = holder.state is HolderState.UNFINISHED and node.is_ready
        verdict = resumption.refuse_unless_removed if blocks else Check.warn
        checks.append(verdict(NAME, _evidence(node, holder), _remedy(node, holder)))
    return checks


def report_holders(holders: list[tuple[Node, Holder]]) -> list[Check]:
    """Report every holder of every node."""
    checks = [
        Check.ok(NAME, _evidence(node, holder))
        if holder.state is HolderState.ACTIVE
        else Check.warn(NAME, _evidence(node, holder), _remedy(node, holder))
        for node, holder in holders
    ]
    return checks or [Check.ok(NAME, "every node is free for a replacement")]


def _evidence(node: Node, holder: Holder) -> str:
    name = holder.user_cluster
    ways = {
        "locked": cordon.lock_holder(node) == name,
        "cordoned": cordon.HOLDER_PREFIX + name in cordon.cordon_holders(node),
        "tainted": name in taint_holders(node),
    }
    how = " and ".join(way for way, applies in ways.items() if applies)
    return f"the replacement of {name} has {how} {node.name}: {holder.why}"


def _remedy(node: Node, holder: Holder) -> Remedy:
    if holder.state is HolderState.UNKNOWN:
        return remedy_to_release(node, holder.user_cluster)
    if holder.state is HolderState.UNFINISHED:
        return Remedy.of(
            f"start the replacement of {holder.user_cluster} again, so that it continues and releases the node"
        )
    return REMEDIES[holder.state]


def remedy_to_release(node: Node, user_cluster: str) -> Remedy:
    """Return the remedy that takes a holder's lock, cordon and taint off the node."""
    name = node.name
    keys = [prefix + user_cluster for prefix in (cordon.HOLDER_PREFIX, TAINT_PREFIX, cordon.RUN_PREFIX)]
    keys += [cordon.NODE_LOCK] if cordon.lock_holder(node) == user_cluster else []
    untaint = kubectl("", "taint", "node", name, f"{KEY}:NoSchedule-")
    commands = [untaint] if taint_removal(node, user_cluster) else []
    if set(cordon.cordon_holders(node)) == {cordon.HOLDER_PREFIX + user_cluster}:
        commands.append(kubectl("", "uncordon", name))
    removals = [f"{key}-" for key in keys if key in node.annotations]
    action = f"release the node, but only if no replacement of {user_cluster} is running or unfinished"
    return Remedy.of(action, *commands, kubectl("", "annotate", "node", name, *removals))
