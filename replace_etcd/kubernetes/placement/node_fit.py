"""Explains why the scheduler would not place a pod on a given node, or the kubelet would reject it there; no I/O.

Each function mirrors one of the scheduler's filters
(https://kubernetes.io/docs/reference/scheduling/config/#scheduling-plugins). The cordon and the node's readiness are
left out: a replacement sets the cordon itself, and checks both separately.
"""

import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from decimal import Decimal

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.placement.resources import demands, has_ended, lasting_containers, total
from replace_etcd.kubernetes.placement.scheduling import (
    CORDON,
    labels_of,
    required,
    selects,
    unmet_selectors,
    untolerated_taints,
    volume_fits,
)
from replace_etcd.kubernetes.quantity import quantity

CHECKED_SEPARATELY = (CORDON, "node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
SET_BY_CONDITION = {
    "node.kubernetes.io/disk-pressure": "DiskPressure",
    "node.kubernetes.io/memory-pressure": "MemoryPressure",
    "node.kubernetes.io/pid-pressure": "PIDPressure",
    "node.kubernetes.io/network-unavailable": "NetworkUnavailable",
}
CRITICAL_PRIORITY = 2_000_000_000
ALL_ADDRESSES = "0.0.0.0"  # noqa: S104 - compared, not bound


@dataclass(frozen=True)
class Obstacle:
    """A reason why a pod cannot run on a node, with the `taint` to remove or the `labels` to add if that fixes it."""

    reason: str
    taint: Object | None = None
    labels: dict[str, str] = field(default_factory=dict)


def obstacles_on(
    node: Object, pod: Object, *, others: list[Object], nodes: list[Object], volume: Object | None = None
) -> list[Obstacle]:
    """Return the reasons why the pod cannot run on the node.

    `others` are the known pods that will remain, and `nodes` the known nodes; unknown pods and nodes cause no obstacle.
    Pod affinity and topology spread need complete lists, and are checked by `obstacles_in_cluster`.
    """
    name = node["metadata"]["name"]
    staying = [other for other in others if not has_ended(other)]
    # The scheduler preempts pods of a lower priority, so those pods are no obstacle.
    here = [other for other in staying if other["spec"].get("nodeName") == name and not _preempts(pod, other)]
    elsewhere = [other for other in staying if other["spec"].get("nodeName") != name]
    reasons = [
        *_pressure(pod, node),
        *_resources(pod, node, here),
        *_host_ports(pod, here),
        *_anti_affinity(pod, node, [*here, *elsewhere], nodes),
    ]
    if volume is not None and not volume_fits(volume, node):
        reasons.append(f"the node affinity of PersistentVolume {volume['metadata']['name']} excludes {name}")
    return [*_taints(pod, node), *_selectors(pod, node), *map(Obstacle, reasons)]


def obstacles_in_cluster(
    node: Object, pod: Object, *, others: list[Object], nodes: list[Object]
) -> list[Obstacle]:
    """Return the obstacles from pod affinity and topology spread, given all nodes and all pods of the namespace."""
    staying = [other for other in others if not has_ended(other)]
    reasons = [*_affinity(pod, node, staying, nodes), *_spread(pod, node, staying, nodes)]
    return [Obstacle(reason) for reason in reasons]


def format_taint(taint: Object) -> str:
    """Format a taint in the syntax of `kubectl taint`."""
    value = f"={taint['value']}" if taint.get("value") else ""
    return f"{taint['key']}{value}:{taint['effect']}"


def _taints(pod: Object, node: Object) -> Iterator[Obstacle]:
    for taint in untolerated_taints(pod, node):
        if taint["key"] in CHECKED_SEPARATELY:
            continue
        reason = (
            f"{node['metadata']['name']} has the taint {format_taint(taint)}, which the pod does not tolerate"
        )
        if condition := SET_BY_CONDITION.get(taint["key"]):  # Kubernetes would set the taint again at once
            message = _condition(node, condition).get("message")
            yield Obstacle(f"{reason} ({condition}: {message})" if message else reason)
        else:
            yield Obstacle(reason, taint=taint)


def _pressure(pod: Object, node: Object) -> Iterator[str]:
    """Yield the node's pressure conditions, under which the kubelet rejects non-critical pods despite tolerations."""
    reported = {SET_BY_CONDITION.get(taint["key"]) for taint in untolerated_taints(pod, node)}
    for name in ("DiskPressure", "PIDPressure"):
        condition = _condition(node, name)
        is_critical = (pod["spec"].get("priority") or 0) >= CRITICAL_PRIORITY
        if condition.get("status") == "True" and name not in reported and not is_critical:
            yield f"{node['metadata']['name']} has the condition {name}, under which its kubelet rejects new pods"


def _condition(node: Object, name: str) -> Object:
    conditions = (node.get("status") or {}).get("conditions") or []
    return next((each for each in conditions if each["type"] == name), {})


def _selectors(pod: Object, node: Object) -> Iterator[Obstacle]:
    name, spec = node["metadata"]["name"], pod["spec"]
    wanted = spec.get("nodeSelector") or {}
    if lacking := {key: value for key, value in wanted.items() if labels_of(node).get(key) != value}:
        listed = ", ".join(f"{key}={value}" for key, value in lacking.items())
        # Never suggest overwriting a label that has another value: it describes the node.
        addable = lacking if lacking.keys().isdisjoint(labels_of(node)) else {}
        yield Obstacle(f"{name} lacks {listed}, which the pod's node selector requires", labels=addable)
    if "its node affinity" in unmet_selectors(pod, node):
        terms = json.dumps(required(spec, "nodeAffinity")["nodeSelectorTerms"])
        yield Obstacle(f"{name} does not match the pod's node affinity {terms}")


def _preempts(pod: Object, other: Object) -> bool:
    spec = pod["spec"]
    is_higher = (spec.get("priority") or 0) > (other["spec"].get("priority") or 0)
    return is_higher and spec.get("preemptionPolicy") != "Never"


def _resources(pod: Object, node: Object, here: list[Object]) -> Iterator[str]:
    allocatable = (node.get("status") or {}).get("allocatable")
    if not allocatable:
        return
    taken = total(demands(other) for other in here)
    for resource, amount in demands(pod).items():
        free = max(quantity(allocatable.get(resource, 0)) - taken.get(resource, 0), Decimal())
        if amount > free:
            yield (
                f"Insufficient {resource}: the pod requests {_format_amount(resource, amount)},"
                f" and {node['metadata']['name']} has {_format_amount(resource, free)} free without the old pod"
            )


def _format_amount(resource: str, amount: Decimal) -> str:
    if resource == "cpu":
        return f"{amount * 1000:.0f}m"
    is_bytes = resource in ("memory", "ephemeral-storage") or resource.startswith("hugepages-")
    return f"{amount / 2**20:.0f}Mi" if is_bytes else f"{amount:.0f}"


def _host_ports(pod: Object, here: list[Object]) -> Iterator[str]:
    for address, port in _ports(pod):
        for other in here:
            addresses = {theirs for theirs, same in _ports(other) if same == port}
            if addresses and (address in addresses or ALL_ADDRESSES in {address, *addresses}):
                yield f"pod {_full_name(other)} has the host port {port}"


def _ports(pod: Object) -> Iterator[tuple[str, str]]:
    """Yield the host IP and the `port/protocol` of each host port of the pod."""
    for container in lasting_containers(pod["spec"]):
        for port in container.get("ports") or []:
            number = port["containerPort"] if pod["spec"].get("hostNetwork") else port.get("hostPort")
            if number:
                yield port.get("hostIP") or ALL_ADDRESSES, f"{number}/{port.get('protocol', 'TCP')}"


def _anti_affinity(pod: Object, node: Object, others: list[Object], nodes: list[Object]) -> Iterator[str]:
    labels = _labels_by_node(nodes) if others else {}
    for other in others:
        there = labels.get(other["spec"].get("nodeName"), {})
        for owner, selected in ((pod, other), (other, pod)):
            for term in required(owner["spec"], "podAntiAffinity") or []:
                key = term["topologyKey"]
                if key in there and there[key] == labels_of(node).get(key) and selects(term, owner, selected):
                    whose = f"{'the' if owner is pod else 'that'} pod's anti-affinity excludes"
                    yield f"pod {_full_name(other)} runs in {key}={there[key]}, and {whose} this domain"


def _affinity(pod: Object, node: Object, others: list[Object], nodes: list[Object]) -> Iterator[str]:
    terms = required(pod["spec"], "podAffinity") or []
    if not terms:
        return
    own = [pod["metadata"].get("namespace")]
    if any(term.get("namespaceSelector") is not None or term.get("namespaces", own) != own for term in terms):
        return  # the pods of other namespaces are not known
    labels = _labels_by_node(nodes)
    placed = [other for other in others if other["spec"].get("nodeName") in labels]
    selected = [other for other in placed if all(selects(term, pod, other) for term in terms)]
    companions = [labels[other["spec"]["nodeName"]] for other in selected]
    is_the_first = not companions and all(selects(term, pod, pod) for term in terms)
    for term in terms:
        key = term["topologyKey"]
        value = labels_of(node).get(key)
        if value is None or not (is_the_first or any(each.get(key) == value for each in companions)):
            selector = json.dumps(term.get("labelSelector"))
            yield f"the pod's affinity requires a pod {selector} in the same {key}, and there is none"


def _spread(pod: Object, node: Object, others: list[Object], nodes: list[Object]) -> Iterator[str]:
    constraints = pod["spec"].get("topologySpreadConstraints") or []
    hard = [each for each in constraints if each["whenUnsatisfiable"] == "DoNotSchedule"]
    keys = {each["topologyKey"] for each in hard}
    if lacking := sorted(keys - labels_of(node).keys()):
        yield f"{node['metadata']['name']} lacks the label {', '.join(lacking)} of the pod's topology spread"
        return
    for constraint in hard:
        key = constraint["topologyKey"]
        domains = {
            each["metadata"]["name"]: labels_of(each)[key]
            for each in nodes
            if each is node or (keys <= labels_of(each).keys() and _is_eligible(constraint, pod, each))
        }
        staying = [other for other in others if not other["metadata"].get("deletionTimestamp")]
        counted = [other for other in staying if selects(constraint, pod, other)]
        pods = Counter(domains.get(other["spec"].get("nodeName")) for other in counted)
        counts = [pods[domain] for domain in set(domains.values())]
        fewest = min(counts) if len(counts) >= (constraint.get("minDomains") or 1) else 0
        skew = pods[labels_of(node)[key]] + selects(constraint, pod, pod) - fewest
        if skew > constraint["maxSkew"]:
            yield (
                f"the pod's topology spread over {key} would have a skew of {skew},"
                f" and its maxSkew is {constraint['maxSkew']}"
            )


def _is_eligible(constraint: Object, pod: Object, node: Object) -> bool:
    """Whether the node's topology domain is eligible for a spread constraint."""
    by_affinity = constraint.get("nodeAffinityPolicy") == "Ignore" or not unmet_selectors(pod, node)
    return by_affinity and (
        constraint.get("nodeTaintsPolicy") != "Honor" or not untolerated_taints(pod, node)
    )


def _labels_by_node(nodes: list[Object]) -> dict[str, dict[str, str]]:
    return {node["metadata"]["name"]: labels_of(node) for node in nodes}


def _full_name(pod: Object) -> str:
    return f"{pod['metadata'].get('namespace')}/{pod['metadata']['name']}"
