"""Decides on which nodes a pod could run, from the requirements of its spec and its volume; no I/O.

As in the scheduler's filters, only *required* rules count
(https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/). An obstacle proves that the pod cannot start
on a node; no obstacle does not prove that it can. `node_fit` has the filters that depend on the node's other pods.
"""

import math
from collections.abc import Callable
from typing import Any

from replace_etcd.cluster import Object

HOSTNAME = "kubernetes.io/hostname"
NAMESPACE_NAME = "kubernetes.io/metadata.name"
CORDON = "node.kubernetes.io/unschedulable"
BLOCKING_EFFECTS = ("NoSchedule", "NoExecute")
_COMPARE: dict[str, Callable[[str | None, list[str]], bool]] = {
    "In": lambda value, values: value in values,
    "NotIn": lambda value, values: value not in values,
    "Exists": lambda value, _: value is not None,
    "DoesNotExist": lambda value, _: value is None,
    "Gt": lambda value, values: _number(value) > _number(values[0]),
    "Lt": lambda value, values: _number(value) < _number(values[0]),
}


Domain = tuple[str, str]
"""A node label and its value: a topology domain, in the terms of anti-affinity."""


def obstacles(pod: Object, node: Object, volume: Object | None, excluded: set[Domain]) -> list[str]:
    """Return the reasons why the pod cannot run on the node; `excluded` is the result of `excluded_domains`."""
    found = []
    if volume is not None and not volume_fits(volume, node):
        found.append("the volume's node affinity")
    found += unmet_selectors(pod, node)
    if any(labels_of(node).get(key) == value for key, value in excluded):
        found.append("its anti-affinity")
    return found + [f"the taint {taint['key']}" for taint in untolerated_taints(pod, node)]


def unmet_selectors(pod: Object, node: Object) -> list[str]:
    """Return which of the pod's node selector and node affinity the node does not match."""
    spec, found = pod["spec"], []
    if not (spec.get("nodeSelector") or {}).items() <= labels_of(node).items():
        found.append("its node selector")
    if not _matches_node(required(spec, "nodeAffinity"), node):
        found.append("its node affinity")
    return found


def excluded_domains(pod: Object, others: list[Object], nodes: list[Object]) -> set[Domain]:
    """Return the topology domains that the pod's required anti-affinity excludes; computed once for all nodes."""
    labels = {node["metadata"]["name"]: labels_of(node) for node in nodes}
    found = set()
    for term in required(pod["spec"], "podAntiAffinity") or []:
        key = term["topologyKey"]
        for other in others:
            value = labels.get(other["spec"].get("nodeName") or "", {}).get(key)
            if value is not None and selects(term, pod, other):
                found.add((key, value))
    return found


def selects(term: Object, owner: Object, other: Object) -> bool:
    """Whether an affinity term or a spread constraint of the pod `owner` selects the other pod.

    Only the name of a namespace is known, so a namespace selector that uses other labels selects nothing.
    """
    namespace, by_labels = other["metadata"].get("namespace", ""), term.get("namespaceSelector")
    if by_labels is None:
        in_scope = namespace in (term.get("namespaces") or [owner["metadata"].get("namespace", "")])
    else:
        keys = {each["key"] for each in by_labels.get("matchExpressions") or []}
        in_scope = namespace in (term.get("namespaces") or []) or (
            keys <= {NAMESPACE_NAME} and matches_labels(by_labels, {NAMESPACE_NAME: namespace})
        )
    own, theirs = labels_of(owner), labels_of(other)
    return (
        in_scope
        and term.get("labelSelector") is not None
        and matches_labels(term["labelSelector"], theirs)
        and all(theirs.get(key) == own[key] for key in term.get("matchLabelKeys") or [] if key in own)
        and all(theirs.get(key) != own[key] for key in term.get("mismatchLabelKeys") or [] if key in own)
    )


def volume_fits(volume: Object, node: Object) -> bool:
    """Whether a PersistentVolume can be used on a node; a volume without node affinity can be used on any node."""
    return _matches_node((volume["spec"].get("nodeAffinity") or {}).get("required"), node)


def soft_anti_affinity(pod: Object) -> bool:
    """Whether the pod's anti-affinity is only a preference, so that it may start beside another member."""
    return not required(pod["spec"], "podAntiAffinity")


def required(spec: Object, kind: str) -> Any:
    """Return the required part of `nodeAffinity`, `podAffinity` or `podAntiAffinity`; None if there is none."""
    affinity = (spec.get("affinity") or {}).get(kind) or {}
    return affinity.get("requiredDuringSchedulingIgnoredDuringExecution")


def _matches_node(selector: Object | None, node: Object) -> bool:
    """Whether all requirements of at least one term match the node."""
    if selector is None:
        return True
    name = {"metadata.name": node["metadata"]["name"]}
    return any(
        _all_match(term.get("matchExpressions") or [], labels_of(node))
        and _all_match(term.get("matchFields") or [], name)
        for term in selector["nodeSelectorTerms"]
        if term.get("matchExpressions") or term.get("matchFields")
    )


def _all_match(requirements: list[Object], labels: dict[str, str]) -> bool:
    return all(_COMPARE[r["operator"]](labels.get(r["key"]), r.get("values") or []) for r in requirements)


def matches_labels(selector: Object, labels: dict[str, str]) -> bool:
    """Whether a label selector selects an object with these labels; an empty one selects all."""
    exact = (selector.get("matchLabels") or {}).items()
    expressions = selector.get("matchExpressions") or []
    return all(labels.get(key) == value for key, value in exact) and _all_match(expressions, labels)


def untolerated_taints(pod: Object, node: Object) -> list[Object]:
    """Return the taints without a toleration; a cordon counts as one even before its taint is set."""
    taints = [taint for taint in node["spec"].get("taints") or [] if taint["effect"] in BLOCKING_EFFECTS]
    cordon = {"key": CORDON, "effect": "NoSchedule"}
    if node["spec"].get("unschedulable") and not any(taint["key"] == cordon["key"] for taint in taints):
        taints.append(cordon)
    tolerations = pod["spec"].get("tolerations") or []
    return [taint for taint in taints if not any(_tolerates(each, taint) for each in tolerations)]


def _tolerates(toleration: Object, taint: Object) -> bool:
    if toleration.get("effect") not in (None, "", taint["effect"]):
        return False
    if toleration.get("operator") == "Exists":
        return toleration.get("key") in (None, "", taint["key"])
    same = toleration.get("key") == taint["key"]
    if toleration.get("operator") in ("Gt", "Lt"):
        return same and _COMPARE[toleration["operator"]](taint.get("value"), [toleration["value"]])
    return same and (toleration.get("value") or "") == (taint.get("value") or "")


def labels_of(found: Object) -> dict[str, str]:
    """Return the labels of an object."""
    return found["metadata"].get("labels") or {}


def _number(text: str | None) -> float:
    """Parse an integer label. Any other value becomes NaN, which is neither greater nor less than a number."""
    return int(text) if text and text.removeprefix("-").isdecimal() else math.nan
