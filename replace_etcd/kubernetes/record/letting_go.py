"""Releases the stopped pods of an etcd that is being deleted, because they would block the deletion.

A stopped pod would keep its claim, its StatefulSet and its namespace. The release needs no fence, because there is no
etcd left to protect. It needs no record either, which may have been deleted with the namespace.
"""

from dataclasses import dataclass

from replace_etcd.kubernetes.cluster import CONFIG_MAP, POD
from replace_etcd.kubernetes.deletion import pods_named_after, why_deleted
from replace_etcd.kubernetes.edits import stopped_pod
from replace_etcd.kubernetes.edits.headless_service import restore_headless_service
from replace_etcd.kubernetes.edits.patches import UNFENCED
from replace_etcd.kubernetes.nearby import OF_STATEFUL_SETS
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.next_volume import NextVolume
from replace_etcd.kubernetes.pods.utility_pod import utility_pod_name
from replace_etcd.kubernetes.record.unfinished_replacement import readable_record
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.toolbox import Toolbox


@dataclass(frozen=True)
class DeletedEtcd:
    """An etcd that is being deleted, and the stopped pods that a run has left in it."""

    why: str
    stopped: list[str]
    target: ReplacementTarget | None
    """The target of a replacement in place of this etcd, if its record exists."""


async def find_deleted(tools: Toolbox, namespace: str) -> list[DeletedEtcd]:
    """Return each etcd of the namespace that is being deleted, and has a stopped pod or a replacement in place."""
    record = await readable_record(tools, namespace)
    target = record.target if record and record.target and record.target.procedure.keeps_pod_stopped else None
    stopped = [
        pod
        for pod in await tools.cluster.find(POD, namespace, labels=OF_STATEFUL_SETS)
        if stopped_pod.has_finalizer(pod)
    ]
    names = {pod.name.rpartition("-")[0] for pod in stopped} | ({target.stateful_set} if target else set())
    found = []
    for name in sorted(names):
        own = target if target and target.stateful_set == name else None
        if why := await why_deleted(tools, namespace, name, own.stateful_set_uid if own else ""):
            found.append(DeletedEtcd(why, [pod.name for pod in pods_named_after(name, stopped)], own))
    return found


async def let_go(tools: Toolbox, namespace: str, deleted: DeletedEtcd) -> None:
    """Delete the run's Pods and its trial of a new volume, release the stopped pods, and delete the record last."""
    cluster = tools.cluster
    target = deleted.target
    own_pods = [*map(learner_pod_name, deleted.stopped)]
    if target:
        own_pods.append(utility_pod_name(target, tools.settings))
        await restore_headless_service(tools, UNFENCED, target)
    for name in own_pods:
        if pod := await cluster.get(POD, name, namespace):
            await cluster.delete(POD, name, namespace, uid=pod.uid)
    for name in deleted.stopped:
        await stopped_pod.release(tools, UNFENCED, name, namespace)
    if target and target.trial_claim:
        await NextVolume(tools, UNFENCED, target).discard()
    if target and (record := await cluster.get(CONFIG_MAP, tools.settings.record, namespace)):
        await cluster.delete(CONFIG_MAP, tools.settings.record, namespace, uid=record.uid)
