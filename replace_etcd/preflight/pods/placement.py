"""Preflight: checks the state of the failed pod's node, and whether the pod could start on another node.

A node that is not Ready may still be running the etcd member. That is not a refusal: the run asks later whether the
machine is off. If the volume can move, the evicted pod could start on another node with data that is about to be
deleted, unless the utility Pod keeps the volume on its node.
"""

import re
from datetime import UTC, datetime

from replace_etcd.cluster import Object
from replace_etcd.errors import ReplacementError
from replace_etcd.kubernetes.edits.cordon import cordon_holders
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.placement import scheduling
from replace_etcd.kubernetes.placement.node_fit import obstacles_in_cluster, obstacles_on
from replace_etcd.kubernetes.placement.nodes import NODE_LEASES, is_deleted, lease_renewed_at, node_is_ready
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.state import PreflightState

NODES_SHOWN = 5


def check_readiness(state: PreflightState) -> None:
    """Report whether the node is Ready, its taints, and when its kubelet last renewed the Lease."""
    node = state.node
    name = node["metadata"]["name"]
    if is_deleted(node):
        state.node_ready = False
        way_out = (
            "the run holds until somebody confirms with confirm_node_down that the machine is off, because the etcd"
            " member could still be running on it"
        )
        state.findings.warn("node", f"{name} was deleted from Kubernetes", way_out)
        return
    conditions = node.get("status", {}).get("conditions") or []
    ready: Object = next((c for c in conditions if c["type"] == "Ready"), {})
    state.node_ready = node_is_ready(node)
    lease = None if isinstance(state.around.lease, Unread) else state.around.lease
    taints = ", ".join(f"{t['key']}:{t['effect']}" for t in node["spec"].get("taints") or [])
    since = ready.get("lastTransitionTime", "an unknown time")
    evidence = (
        f"{name} is {'Ready' if state.node_ready else 'not Ready'} since {since}, {describe_lease(lease)}"
    )
    evidence += f", taints: {taints}" if taints else ""
    if state.node_ready:
        state.findings.ok("node", evidence)
        return
    if isinstance(state.around.lease, Unread):
        evidence += f"; without its Lease in {NODE_LEASES}, nothing shows whether the machine is off"
        state.findings.refuse(
            "node", evidence, "bring the node back, or let somebody who may read Leases start"
        )
        return
    state.node_lease = lease_renewed_at(lease)  # not stored for a Ready node, whose Lease keeps changing
    way_out = (
        "bring the node back; if the machine is off for good, the run holds until somebody confirms that with"
        " confirm_node_down, because the etcd member could still be running on it"
    )
    state.findings.warn("node", f"{evidence}; {ready.get('message', 'no reason given')}", way_out)


def check_unseen_node(state: PreflightState) -> None:
    """Refuse if the kubelet does not answer: the machine may be off, or may still run the member."""
    node = state.node["metadata"]["name"]
    said = state.observed.member(state.replica).logs.unread if state.observed else ""
    if re.search(r"dial tcp|error dialing|has not sent|no route to host|No agent available", said):
        evidence = f"the kubelet of {node} does not answer, and this identity may not read nodes: {said}"
        way_out = "bring the node back, or let somebody who may read nodes start"
        state.findings.refuse("node", evidence, way_out)


def describe_lease(lease: Object | None) -> str:
    """Format how long ago the node's kubelet renewed its Lease."""
    time = lease_renewed_at(lease)
    if not time:
        return "without a lease"
    age = datetime.now(UTC) - datetime.fromisoformat(time)
    return f"lease renewed {age.total_seconds():.0f} s ago"


def check_other_nodes(state: PreflightState) -> bool:
    """Check which other nodes the new pod could start on; return whether its volume keeps it on a failed node."""
    pod, own = _next_pod(state), state.node["metadata"]["name"]
    nodes, others = state.around.nodes, _others(state)
    if not state.around.sees_volumes:
        raise ReplacementError(
            f"{own} is not Ready, and this identity may not read whether the volume can move"
        )
    volume = state.around.volumes.get(state.claim.get("spec", {}).get("volumeName"))
    elsewhere = [node for node in nodes if node["metadata"]["name"] != own]
    state.volume_can_move = volume is None or any(scheduling.volume_fits(volume, node) for node in elsewhere)
    repelling = scheduling.excluded_domains(pod, others, nodes)
    obstacles_by_node = {
        node["metadata"]["name"]: scheduling.obstacles(pod, node, volume, repelling) for node in elsewhere
    }
    _report(state, obstacles_by_node, soft=scheduling.soft_anti_affinity(pod))
    return not state.volume_can_move and not state.node_ready


def other_fitting_nodes(state: PreflightState) -> list[Object]:
    """Return the other nodes on which the new pod fits, including nodes that another replacement has cordoned."""
    pod, nodes, others = _next_pod(state), state.around.nodes, _others(state)
    elsewhere = [node for node in nodes if node["metadata"]["name"] != state.node["metadata"]["name"]]
    ready = filter(node_is_ready, elsewhere)
    candidates = (node for node in ready if not node["spec"].get("unschedulable") or cordon_holders(node))
    return [
        node
        for node in candidates
        if not obstacles_on(node, pod, others=others, nodes=nodes)
        and not obstacles_in_cluster(node, pod, others=others, nodes=nodes)
    ]


def _next_pod(state: PreflightState) -> Object:
    """Return a model of the new pod: the failed pod, with its defaults from admission, unless the template is newer."""
    pod = state.pods[state.replica]
    return new_pod(state.stateful_set, state.replica) if has_other_revision(pod, state.stateful_set) else pod


def _others(state: PreflightState) -> list[Object]:
    return [other for other in state.around.pods if other["metadata"]["name"] != state.replica]


def _report(state: PreflightState, obstacles_by_node: dict[str, list[str]], *, soft: bool) -> None:
    own = state.node["metadata"]["name"]
    free = [name for name, reasons in obstacles_by_node.items() if not reasons]
    hint = "; the pod's anti-affinity is only a preference" if soft else ""
    if free:
        evidence = f"after the eviction, the pod could start on {', '.join(free)}{hint}"
        if state.node_ready and not state.is_removed:
            # The pod would start within a second, with `--initial-cluster-state=existing` and while its old member is
            # still listed, and the run would roll back.
            sentence = "cordon those nodes for the duration of the replacement"
            commands = [kubectl("", "cordon", *free)]
            way_out = WayOut(sentence=sentence, commands=commands, afterwards="then start again")
            state.findings.refuse("start elsewhere", evidence, way_out)
        else:
            otherwise = "if the pod starts on another node, nothing is wiped"
            state.findings.warn("start elsewhere", evidence, otherwise)
        return
    reasons = _grouped(obstacles_by_node) or "there is no other node"
    state.findings.ok("start elsewhere", f"the pod can only start on {own} ({reasons}){hint}")


def _grouped(obstacles_by_node: dict[str, list[str]]) -> str:
    """Format each reason once, with a few of its nodes: the plan is stored in the history, and nodes can be many."""
    nodes: dict[str, list[str]] = {}
    for name, why in obstacles_by_node.items():
        nodes.setdefault(", ".join(why), []).append(name)
    return "; ".join(f"{_abbreviated(names)}: {why}" for why, names in nodes.items())


def _abbreviated(names: list[str]) -> str:
    more = f" and {len(names) - NODES_SHOWN} more" if len(names) > NODES_SHOWN else ""
    return ", ".join(names[:NODES_SHOWN]) + more
