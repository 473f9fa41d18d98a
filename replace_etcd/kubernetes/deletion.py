"""Detects that an etcd is being deleted: its namespace, or its StatefulSet together with the pods.

`kubectl delete statefulset --cascade=orphan` is no such deletion. It is the usual way to change an immutable field, and
the members keep running until the next StatefulSet adopts them.
"""

import re

from replace_etcd.kubernetes.cluster import CONFIG_MAP, NAMESPACE, POD, STATEFUL_SET
from replace_etcd.kubernetes.edits.stopped_pod import has_finalizer
from replace_etcd.kubernetes.nearby import OF_STATEFUL_SETS
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.models.errors import ClusterError, Forbidden
from replace_etcd.runs.toolbox import Toolbox


async def why_deleted(tools: Toolbox, namespace: str, stateful_set: str, uid: str = "") -> str:
    """Say what is being deleted; empty if the etcd stays. `uid` is that of the StatefulSet as a run has planned it."""
    if await _is_terminating(tools, namespace):
        return f"namespace {namespace} is being deleted"
    # The StatefulSet is read first: an orphaned pod has lost its owner before that owner is gone.
    found = await tools.cluster.get(STATEFUL_SET, stateful_set, namespace)
    successor = None if found and found.is_terminating else found
    if (successor and successor.uid == uid) or (found and "orphan" in found.finalizers):
        return ""
    pods = pods_named_after(stateful_set, await tools.cluster.find(POD, namespace, labels=OF_STATEFUL_SETS))
    return f"StatefulSet {namespace}/{stateful_set} is being deleted" if _are_deleted(pods, successor) else ""


def pods_named_after(stateful_set: str, pods: list[Pod]) -> list[Pod]:
    """Return the pods with the names of a StatefulSet's replicas, whoever owns them."""
    return [pod for pod in pods if re.fullmatch(rf"{re.escape(stateful_set)}-\d+", pod.name)]


def _are_deleted(pods: list[Pod], successor: StatefulSet | None) -> bool:
    """Whether the pods are deleted with their StatefulSet. Unlike orphaned pods, they still name it as owner."""
    if successor is None:
        return all(_owners_of(pod) or pod.is_terminating for pod in pods)
    return any(_owners_of(pod) - {successor.uid} for pod in filter(has_finalizer, pods))


def _owners_of(pod: Pod) -> set[str]:
    return {owner.uid for owner in pod.owners if owner.kind == STATEFUL_SET.kind}


async def _is_terminating(tools: Toolbox, namespace: str) -> bool:
    """Whether the namespace is terminating. If it may not be read, a dry run shows that: it admits no new object.

    "Not found" gives False: a proxy may hide the namespace, and a deleted namespace also lacks the StatefulSet.
    """
    try:
        found = await tools.cluster.get(NAMESPACE, namespace)
    except Forbidden:
        return await _admits_nothing(tools, namespace)
    return found is not None and found.is_terminating


async def _admits_nothing(tools: Toolbox, namespace: str) -> bool:
    manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": tools.settings.record}}
    try:
        await tools.cluster.create(CONFIG_MAP, manifest, namespace, dry_run=True)
    except ClusterError as error:
        if error.status >= 500:
            raise
        return any(cause.get("reason") == "NamespaceTerminating" for cause in error.causes)
    return False
