"""Stops rollouts while a remedy edits the pod template, and finds the way back. No I/O.

The patch that sets `OnDelete` also stores the former strategy in an annotation. So whoever diagnoses the etcd after its
cure, on any machine, gets the command that restores the strategy.
"""

import json

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.restarts import has_pre_stop_hook
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.models.commands import Command
from replace_etcd.models.way_out import Parts, WayOut

FORMER = "replace-etcd/update-strategy"
ROLLING = "RollingUpdate"
ON_DELETE: Object = {"type": "OnDelete", "rollingUpdate": None}


def edit_without_rollout(stateful_set: Object, pod_spec: Object) -> Command:
    """Return the one patch that stops rollouts and merges these fields into the spec of the pod template."""
    change: Object = {"spec": {"updateStrategy": ON_DELETE}}
    if pod_spec:
        change["spec"]["template"] = {"spec": pod_spec}
    if former := former_strategy(stateful_set):
        change["metadata"] = {"annotations": {FORMER: json.dumps(former, separators=(",", ":"))}}
    return _patch(stateful_set, change)


def former_strategy(stateful_set: Object) -> Object:
    """Return the strategy to go back to; empty if that is `OnDelete`, or if a rollout would delete data."""
    if kubectl.is_without_claims(stateful_set):
        return {}
    strategy: Object = stateful_set["spec"].get("updateStrategy") or {}
    return strategy if strategy.get("type") == ROLLING else _stored(stateful_set)


def restoring(stateful_set: Object) -> Command:
    """Return the command that restores the former strategy. It restarts each pod that has an earlier template."""
    change = {
        "spec": {"updateStrategy": former_strategy(stateful_set)},
        "metadata": {"annotations": {FORMER: None}},
    }
    return _patch(stateful_set, change)


def way_back(stateful_set: Object) -> WayOut | None:
    """Return the last step of a remedy, for an etcd that is healthy again; None if no remedy has left `OnDelete`."""
    is_stopped = (stateful_set["spec"].get("updateStrategy") or {}).get("type") == "OnDelete"
    if not (is_stopped and former_strategy(stateful_set)):
        return None
    status = stateful_set.get("status") or {}
    if has_pre_stop_hook(stateful_set["spec"]["template"]) and status.get("updatedReplicas") != status.get(
        "replicas"
    ):
        return WayOut.of(when_to_go_back(stateful_set))
    sentence = (
        f"a repair has stopped rollouts: set updateStrategy back to {ROLLING}. Kubernetes then restarts, one at a time,"
        " the pods that still have an earlier template"
    )
    return WayOut.of(sentence, restoring(stateful_set))


def when_to_go_back(stateful_set: Object) -> Parts:
    """Return the way back as a sentence. A rollout runs each pod's preStop hook, so a person has to decide on that."""
    if has_pre_stop_hook(stateful_set["spec"]["template"]):
        when = (
            "keep updateStrategy OnDelete for now: a rollout would run each pod's preStop hook, which may remove its"
            " member. If your members survive a rollout, set the strategy back once every member is healthy: "
        )
    else:
        when = f"once every member is healthy, set updateStrategy back to {ROLLING}: "
    return [when, restoring(stateful_set)]


def _stored(stateful_set: Object) -> Object:
    try:
        stored = json.loads((stateful_set["metadata"].get("annotations") or {}).get(FORMER, "{}"))
    except (ValueError, RecursionError):
        return {}
    return stored if isinstance(stored, dict) and stored.get("type") == ROLLING else {}


def _patch(stateful_set: Object, change: Object) -> Command:
    metadata = stateful_set["metadata"]
    return kubectl.patch(metadata["namespace"], "statefulset", metadata["name"], change)
