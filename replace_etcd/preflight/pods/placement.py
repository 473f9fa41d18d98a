"""Preflight: checks the state of the failed pod's node, and whether the pod could start on another node.

A node that is not Ready may still be running the etcd member. That is not a refusal: the run asks later whether the
machine is off. If the volume can move, the evicted pod could start on another node with data that is about to be
deleted, unless the utility Pod keeps the volume on its node.
"""

import re
from dataclasses import replace
from datetime import datetime

from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.objects import Lease, Pod
from replace_etcd.kubernetes.placement import scheduling
from replace_etcd.kubernetes.placement.nodes import NODE_LEASES, is_deleted
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.observation.value import Logs, Unread
from replace_etcd.preflight.facts import Judged, Manifest, Placement, ReplicaNode, ReplicaVolume, Resumption

NODES_SHOWN = 5


MAY_STILL_RUN = "the etcd member could still be running on that machine"


def check_readiness(node: ReplicaNode, lease: Lease | Unread | None, now: datetime) -> Judged[ReplicaNode]:
    """Report whether the node is Ready, its taints, and when its kubelet last renewed the Lease."""
    failed = replace(node, is_ready=False)
    if is_deleted(node.found):
        remedy = (
            Remedy.of("make sure that the machine is off")
            .because(MAY_STILL_RUN, "the run holds until somebody confirms that the machine is off")
            .then("confirm that with confirm_node_down")
        )
        return Judged(failed, [Check.warn("node", f"{node.name} was deleted from Kubernetes", remedy)])
    ready = node.found.condition("Ready")
    is_ready = node.found.is_ready
    since = ready.last_transition_time or "an unknown time"
    renewed = describe_lease(None if isinstance(lease, Unread) else lease, now)
    evidence = f"{node.name} is {'Ready' if is_ready else 'not Ready'} since {since}, {renewed}"
    if taints := ", ".join(f"{taint.key}:{taint.effect}" for taint in node.found.taints):
        evidence += f", taints: {taints}"
    if is_ready:
        return Judged(node, [Check.ok("node", evidence)])
    if isinstance(lease, Unread):
        evidence += f"; without its Lease in {NODE_LEASES}, nothing shows whether the machine is off"
        remedy = Remedy.of("bring the node back, or let somebody who may read Leases start")
        return Judged(failed, [Check.refuse("node", evidence, remedy)])
    remedy = Remedy.of("bring the node back", why=MAY_STILL_RUN).otherwise(
        "if the machine is off for good, the run holds until somebody confirms that with confirm_node_down"
    )
    warning = Check.warn("node", [evidence, ready.message or "no reason given"], remedy)
    return Judged(replace(failed, lease=lease.renew_time if lease else ""), [warning])


def without_confirmation(checks: list[Check], node: ReplicaNode, placement: Placement) -> list[Check]:
    """Withdraw the confirmation that `check_readiness` advises, if the member cannot leave its node."""
    if placement.volume_can_move or placement.volume_to_leave:
        return checks
    action = "make sure that the machine is off" if is_deleted(node.found) else "bring the node back"
    remedy = Remedy.of(action, why=MAY_STILL_RUN)
    return [
        Check.warn(each.name, each.statements, remedy)
        if not node.is_ready and (each.name, each.verdict) == ("node", Verdict.WARN)
        else each
        for each in checks
    ]


def check_unseen_node(node: str, logs: Logs) -> list[Check]:
    """For a node that may not be read: refuse if its kubelet sends no log, as the machine may still run the member."""
    if not re.search(r"dial tcp|error dialing|has not sent|no route to host|No agent available", logs.unread):
        return []
    evidence = f"the kubelet of {node} does not answer, and this identity may not read nodes: {logs.unread}"
    return [Check.refuse("node", evidence, "bring the node back, or let somebody who may read nodes start")]


def describe_lease(lease: Lease | None, now: datetime) -> str:
    """Format how long ago the node's kubelet renewed its Lease."""
    if lease is None or not lease.renew_time:
        return "without a lease"
    age = now - datetime.fromisoformat(lease.renew_time)
    return f"lease renewed {age.total_seconds():.0f} s ago"


def next_pod(manifest: Manifest, replica: str) -> Pod:
    """Predict the new pod: the failed pod as admitted, or a pod from the template if the revisions differ."""
    pod = manifest.pods[replica]
    return new_pod(manifest.stateful_set, replica) if has_other_revision(pod, manifest.stateful_set) else pod


def check_other_nodes(
    pod: Pod, volume: ReplicaVolume, node: ReplicaNode, around: Surroundings, resumption: Resumption
) -> Judged[bool]:
    """Check which other nodes the next pod could start on; return whether its volume can move to another node."""
    if not around.sees_volumes:
        raise ReplacementError(
            f"{node.name} is not Ready, and this identity may not read whether the volume can move"
        )
    bound = around.volumes.get(volume.claim.volume_name)
    elsewhere = [other for other in around.nodes if other.name != node.name]
    can_move = bound is None or any(scheduling.volume_fits(bound, other) for other in elsewhere)
    repelling = scheduling.excluded_domains(pod, _other_pods(pod, around), around.nodes)
    obstacles = {other.name: scheduling.obstacles(pod, other, bound, repelling) for other in elsewhere}
    free = [name for name, reasons in obstacles.items() if not reasons]
    hint = "; the pod's anti-affinity is only a preference" if scheduling.soft_anti_affinity(pod) else ""
    name = "start elsewhere"
    if not free:
        reasons = _grouped(obstacles) or "there is no other node"
        return Judged(can_move, [Check.ok(name, f"the pod can only start on {node.name} ({reasons}){hint}")])
    evidence = f"after the eviction, the pod could start on {', '.join(free)}{hint}"
    if resumption.is_removed or not node.is_ready:
        return Judged(
            can_move, [Check.warn(name, [evidence, "if the pod starts on another node, nothing is wiped"])]
        )
    # The pod would start within a second, with `--initial-cluster-state=existing` and while its old member is still
    # listed, and the run would roll back.
    remedy = Remedy.of(
        "cordon those nodes until the replacement has ended", kubectl("", "cordon", *free)
    ).then_start_again()
    return Judged(can_move, [Check.refuse(name, evidence, remedy)])


def _other_pods(pod: Pod, around: Surroundings) -> list[Pod]:
    return [other for other in around.pods if other.name != pod.name]


def _grouped(obstacles_by_node: dict[str, list[str]]) -> str:
    """Format each reason once, with a few of its nodes: the plan is stored in the history, and nodes can be many."""
    nodes: dict[str, list[str]] = {}
    for name, why in obstacles_by_node.items():
        nodes.setdefault(", ".join(why), []).append(name)
    return "; ".join(f"{_abbreviated(names)}: {why}" for why, names in nodes.items())


def _abbreviated(names: list[str]) -> str:
    more = f" and {len(names) - NODES_SHOWN} more" if len(names) > NODES_SHOWN else ""
    return ", ".join(names[:NODES_SHOWN]) + more
