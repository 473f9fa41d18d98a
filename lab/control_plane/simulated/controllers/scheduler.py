"""The scheduler: binds a pod to a node that every filter admits, or says on the pod why none does.

Of several nodes it takes one without a pod that this one would rather avoid, and of these the one with the fewest pods.
A pod that fits nowhere is looked at again when something has changed that helps it (a node that now takes it; a pod
gone that was in its way), as by the real one's queueing hints: in a fleet every cordon would have it look at hundreds
(https://kubernetes.io/docs/concepts/scheduling-eviction/scheduling-framework/#queueinghint).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any

from lab.control_plane.simulated.cluster import Cluster
from lab.control_plane.simulated.controllers.base import Controller
from lab.control_plane.simulated.controllers.placement import (
    BY_PODS,
    Situation,
    UnboundError,
    is_within,
    refusal,
)
from lab.control_plane.simulated.controllers.recorder import record
from lab.control_plane.simulated.operations import bind
from lab.control_plane.simulated.pod_status import FINISHED, condition, is_terminating, phase, set_condition
from lab.control_plane.simulated.selectors import labels_of
from lab.control_plane.simulated.store import Change

Json = dict[str, Any]

HINT = "Preemption is not helpful for scheduling."
SOURCE = "default-scheduler"
NOTHING: Json = {"metadata": {}}


class Scheduler(Controller):
    """Keys are (namespace, name) of pods that have no node."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._refused: dict[tuple[str, str], frozenset[str]] = {}
        """The pods that fit nowhere when they were looked at last, and for which reasons."""

    def keys(self, change: Change) -> Iterable[tuple[str, str]]:
        """Look at a new pod, and at those that wait for what a node, a volume or another pod has become."""
        what = change.resource.qualified
        if what == "pods" and change.type != "DELETED" and _waits(change.object):
            return [(change.namespace, change.name)] if _is_new(change) else []
        if what == "pods":
            self._refused.pop((change.namespace, change.name), None)
            return self._kept_away() if _makes_room(change) else []
        if what == "nodes":
            return self._helped_by(change)
        if (namespace := _concerned_by_volume(change)) is not None:
            return [pod for pod in self._refused if pod[0] == namespace]
        return []

    def _kept_away(self) -> list[tuple[str, str]]:
        """The pods that another pod keeps away from some node."""
        return [pod for pod, reasons in self._refused.items() if reasons & BY_PODS]

    def _helped_by(self, change: Change) -> list[tuple[str, str]]:
        """The pods that a node would take now; which node a pod is on says what it keeps others away from, too."""
        before, node = change.previous or NOTHING, change.object
        moved = self._kept_away() if labels_of(before) != labels_of(node) or change.type == "DELETED" else []
        if change.type == "DELETED" or not _changed(change):
            return moved
        return [*moved, *(pod for pod in tuple(self._refused) if self._admits(node, pod))]

    def _admits(self, node: Json, key: tuple[str, str]) -> bool:
        """Whether a node would take a pod that waits; if not, why is remembered."""
        pod = self.store.get(self.cluster.resource("pods"), *key)
        if pod is None:
            return False
        try:
            reason = refusal(Situation(self.cluster, pod), node)
        except UnboundError:
            return False
        if reason is not None:
            self._refused[key] |= {reason}
        return reason is None

    def sync(self, key: tuple[str, str]) -> None:
        """Place one pod, or explain."""
        self._refused.pop(key, None)
        pod = self.store.get(self.cluster.resource("pods"), *key)
        if pod is None or not _waits(pod):
            return
        self._refused[key] = frozenset()
        nodes = self.store.list(self.cluster.resource("nodes"))
        seen = Situation(self.cluster, pod)
        try:
            _ = seen.volumes  # before any node is looked at, as the real one does
        except UnboundError as error:
            self._explain(pod, len(nodes), f"{error}.")
            return
        reasons = {node["metadata"]["name"]: refusal(seen, node) for node in nodes}
        possible = [node for node in nodes if reasons[node["metadata"]["name"]] is None]
        if possible:
            del self._refused[key]
            self._bind(pod, _best(seen, possible))
            return
        counted = Counter(reason for reason in reasons.values() if reason)
        self._refused[key] = frozenset(counted)
        listed = ", ".join(sorted(f"{count} {reason}" for reason, count in counted.items()))
        self._explain(pod, len(nodes), f"{listed}.")

    def _bind(self, pod: Json, node: str) -> None:
        metadata = pod["metadata"]
        bind(self.cluster, metadata["namespace"], metadata["name"], node)
        message = f"Successfully assigned {metadata['namespace']}/{metadata['name']} to {node}"
        record(self.cluster, pod, "Scheduled", message, SOURCE)

    def _explain(self, pod: Json, nodes: int, why: str) -> None:
        message = f"0/{nodes} nodes are available: {why}" if nodes else "no nodes available to schedule pods"
        if nodes:
            found = condition(pod, "PodScheduled")
            message += (
                f" no new claims to deallocate, preemption: 0/{nodes} nodes are available: {nodes} {HINT}"
            )
            if found is not None and found.get("message") == message:
                return
        about = {"reason": "Unschedulable", "message": message}
        self.cluster.change(
            self.cluster.resource("pods"),
            pod,
            lambda draft: set_condition(draft, "PodScheduled", "False", **about),
            status=True,
        )
        record(self.cluster, pod, "FailedScheduling", message, SOURCE, warning=True)


def _changed(change: Change) -> bool:
    """Whether something else than the status is not as before."""
    before, after = change.previous or NOTHING, change.object
    return labels_of(before) != labels_of(after) or before.get("spec") != after.get("spec")


def _is_new(change: Change) -> bool:
    """Whether a pod that waits is to be looked at: what is said about it changes nothing."""
    return change.previous is None or _changed(change)


def _makes_room(change: Change) -> bool:
    """Whether another pod is in nobody's way any more."""
    before, after = change.previous or NOTHING, change.object
    ended = phase(after) in FINISHED and phase(before) not in FINISHED
    return change.type == "DELETED" or ended or labels_of(before) != labels_of(after)


def _concerned_by_volume(change: Change) -> str | None:
    """The namespace whose pods a claim or a volume is for."""
    if change.resource.qualified == "persistentvolumeclaims":
        return change.namespace
    if change.resource.qualified == "persistentvolumes":
        return (change.object["spec"].get("claimRef") or {}).get("namespace")
    return None


def _waits(pod: Json) -> bool:
    spec = pod["spec"]
    ours = spec.get("schedulerName") == SOURCE and not spec.get("schedulingGates")
    return ours and not spec.get("nodeName") and not is_terminating(pod)


def _best(seen: Situation, nodes: list[Json]) -> str:
    if len(nodes) == 1:  # nothing to count, which takes long in a fleet
        return str(nodes[0]["metadata"]["name"])
    used = Counter(pod["spec"]["nodeName"] for pod in seen.placed)
    avoided: dict[str, bool] = {node["metadata"]["name"]: is_within(node, seen.disliked) for node in nodes}
    return min(avoided, key=lambda name: (avoided[name], used[name], name))
