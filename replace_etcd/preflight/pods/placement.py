"""Preflight: the state of the failed pod's node, and whether the pod could start on another one.

A node that is not Ready may still run the etcd member, and does not refuse the replacement: the run asks later whether
the machine is off. If the volume can move, the evicted pod could start on another node, on data that is about to be
deleted, unless the utility Pod keeps the volume on its node.
"""

from datetime import UTC, datetime

from replace_etcd.cluster import LEASE, NODE, POD, VOLUME, Object
from replace_etcd.kubernetes.edits.cordon import cordon_holders
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.placement.node_fit import obstacles_in_cluster, obstacles_on
from replace_etcd.kubernetes.placement.nodes import NODE_LEASES, is_deleted, lease_renewed_at, node_is_ready
from replace_etcd.kubernetes.placement.scheduling import (
    excluded_domains,
    obstacles,
    soft_anti_affinity,
    volume_fits,
)
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.storage.new_volume import check_new_volume
from replace_etcd.runtime.gather import gather

NODES_SHOWN = 5


async def check_readiness(state: PreflightState) -> None:
    """Report whether the node is Ready, its taints, and when its kubelet last renewed the Lease."""
    node = state.node
    name = node["metadata"]["name"]
    if is_deleted(node):
        state.node_ready = False
        way_out = (
            "the run holds until somebody confirms with confirm_node_down that the machine is off, because its etcd"
            " could still be running"
        )
        state.findings.warn("node", f"{name} was deleted from Kubernetes", way_out)
        return
    conditions = node.get("status", {}).get("conditions") or []
    ready: Object = next((c for c in conditions if c["type"] == "Ready"), {})
    state.node_ready = node_is_ready(node)
    lease = await state.tools.cluster.get(LEASE, name, NODE_LEASES)
    taints = ", ".join(f"{t['key']}:{t['effect']}" for t in node["spec"].get("taints") or [])
    since = ready.get("lastTransitionTime", "an unknown time")
    evidence = f"{name} is {'Ready' if state.node_ready else 'not Ready'} since {since}, {renewed(lease)}"
    evidence += f", taints: {taints}" if taints else ""
    if state.node_ready:
        state.findings.ok("node", evidence)
        return
    state.node_lease = lease_renewed_at(lease)  # not pinned on a Ready node, where it changes all the time
    way_out = (
        "bring the node back; if the machine is off for good, the run holds until somebody confirms that with"
        " confirm_node_down, because its etcd could still be running"
    )
    state.findings.warn("node", f"{evidence}; {ready.get('message', 'no reason given')}", way_out)


def renewed(lease: Object | None) -> str:
    """Say how long ago the node's kubelet renewed its Lease."""
    time = lease_renewed_at(lease)
    if not time:
        return "without a lease"
    age = datetime.now(UTC) - datetime.fromisoformat(time)
    return f"lease renewed {age.total_seconds():.0f} s ago"


async def look_elsewhere(state: PreflightState) -> None:
    """Check which other nodes the new pod could start on after the eviction."""
    cluster = state.tools.cluster
    pod, own = _next_pod(state), state.node["metadata"]["name"]
    volume_name = state.claim.get("spec", {}).get("volumeName")
    nodes, pods = await gather(cluster.find(NODE), cluster.find(POD, state.namespace))
    volume = await cluster.get(VOLUME, volume_name) if volume_name else None
    others = _others(state, pods)
    elsewhere = [node for node in nodes if node["metadata"]["name"] != own]
    state.volume_can_move = volume is None or any(volume_fits(volume, node) for node in elsewhere)
    repelling = excluded_domains(pod, others, nodes)
    kept = {node["metadata"]["name"]: obstacles(pod, node, volume, repelling) for node in elsewhere}
    _report(state, kept, soft=soft_anti_affinity(pod))
    if volume is not None and not state.volume_can_move and not state.node_ready:
        await check_new_volume(state, await other_places(state))


async def other_places(state: PreflightState) -> list[Object]:
    """Return the other nodes that can take the new pod: now, or after the replacements that have cordoned them."""
    cluster, pod = state.tools.cluster, _next_pod(state)
    nodes, pods = await gather(cluster.find(NODE), cluster.find(POD, state.namespace))
    others = _others(state, pods)
    candidates = (
        node
        for node in nodes
        if node["metadata"]["name"] != state.node["metadata"]["name"]
        and node_is_ready(node)
        and (not node["spec"].get("unschedulable") or cordon_holders(node))
    )
    return [
        node
        for node in candidates
        if not obstacles_on(node, pod, others=others, nodes=nodes)
        and not obstacles_in_cluster(node, pod, others=others, nodes=nodes)
    ]


def _next_pod(state: PreflightState) -> Object:
    """Return the failed pod, which has what admission adds, unless the template has changed since."""
    pod = state.pods[state.replica]
    return new_pod(state.stateful_set, state.replica) if has_other_revision(pod, state.stateful_set) else pod


def _others(state: PreflightState, pods: list[Object]) -> list[Object]:
    return [other for other in pods if other["metadata"]["name"] != state.replica]


def _report(state: PreflightState, kept: dict[str, list[str]], *, soft: bool) -> None:
    own = state.node["metadata"]["name"]
    free = [name for name, reasons in kept.items() if not reasons]
    hint = "; its anti-affinity is only a preference" if soft else ""
    if free:
        evidence = f"after its eviction it could start on {', '.join(free)}{hint}"
        if state.node_ready and not state.is_removed:
            # It would start within a second, with `existing` and while its old member is listed: the run would roll
            # back.
            way_out = WayOut(
                sentence="keep it off during the replacement",
                commands=[kubectl("", "cordon", *free)],
                afterwards="then start again",
            )
            state.findings.refuse("start elsewhere", evidence, way_out)
        else:
            state.findings.warn("start elsewhere", evidence, "if it starts there, nothing is wiped")
        return
    reasons = _grouped(kept) or "there is no other node"
    state.findings.ok("start elsewhere", f"it can only start on {own} ({reasons}){hint}")


def _grouped(kept: dict[str, list[str]]) -> str:
    """Write each reason once, with some of its nodes: the plan goes into the history, and there may be hundreds."""
    nodes: dict[str, list[str]] = {}
    for name, why in kept.items():
        nodes.setdefault(", ".join(why), []).append(name)
    return "; ".join(f"{_first(names)}: {why}" for why, names in nodes.items())


def _first(names: list[str]) -> str:
    more = f" and {len(names) - NODES_SHOWN} more" if len(names) > NODES_SHOWN else ""
    return ", ".join(names[:NODES_SHOWN]) + more
