"""Starts and deletes the recovery Pods, limits the attempts at their commands, and waits for other pods to go."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from temporalio import activity

from replace_etcd.cluster import POD, AdminCluster, Object
from replace_etcd.errors import CommandFailed, Conflict, NoProgress, NotStarted, NotYet, SnapshotDamaged
from replace_etcd.kubernetes.edits.patches import guarded_delete
from replace_etcd.kubernetes.placement.scheduling import labels_of
from replace_etcd.kubernetes.pods.trial_pod import NOT_CREATED, NOT_PULLED
from replace_etcd.kubernetes.pods.utility_pod import where_to_copy, why_not_ready
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.kubernetes.waits import until_gone, wait_for
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.pod import LABEL, is_over, recovery_pod, recovery_pod_name, volume_source
from replace_etcd.recovery.volume import MemberVolume
from replace_etcd.toolbox import Toolbox

READY_SECONDS = 120.0
GONE_SECONDS = 120.0
NO_EMPTY_DIR = "; if the kubelet has another --root-dir, set REPLACE_ETCD_KUBELET_DIRECTORY to it"
ATTEMPTS = 4


async def mount(
    tools: Toolbox, attempt: Attempt, target: RecoveryTarget, pod: str, *, before_stop: bool = False
) -> MemberVolume:
    """Return a member's volume, after starting its recovery Pod if that does not run. The result knows its node.

    `before_stop`, a ReadWriteOncePod claim is in use: the Pod gets an empty directory, and can only open snapshots.
    """
    member, cluster = target.member(pod), tools.cluster
    name, namespace = recovery_pod_name(member, tools.settings), target.user_cluster
    if not member.volume.outlives_pod:
        member = await _with_its_pod(cluster, member, namespace)
    found = await cluster.get(POD, name, namespace)
    source = (
        {"emptyDir": {}} if before_stop and member.is_exclusive else volume_source(member, tools.settings)
    )
    if found is not None and not _can_be_used(found, source):
        if LABEL not in labels_of(found):
            raise NoProgress(f"there is a pod {name} that replace-etcd did not create: delete it")
        await delete_pod(tools, attempt, found)
        found = None
    if found is None:
        template = (await read_stateful_set(tools, target))["spec"]["template"]["spec"]
        record, _ = await attempt.read()
        await attempt.check_before_change()
        found = await cluster.create(
            POD, recovery_pod(target, member, template, tools.settings, record, source=source), namespace
        )
        attempt.settled()
    if not is_ready(found):
        found = await _until_ready(tools, found, member)
    return MemberVolume(tools, target, member.model_copy(update={"node": found["spec"]["nodeName"]}))


async def delete_pod(tools: Toolbox, attempt: Attempt, pod: Object, *, grace: int | None = None) -> None:
    """Delete a pod, and wait until that pod is gone."""
    name, namespace, uid = (pod["metadata"][key] for key in ("name", "namespace", "uid"))
    with suppress(Conflict):  # the name belongs to another pod by now
        await guarded_delete(tools, attempt, POD, pod, grace=grace)
    await until_gone(tools, POD, name, namespace, uid, seconds=GONE_SECONDS)


async def _with_its_pod(cluster: AdminCluster, member: RecoveryMember, namespace: str) -> RecoveryMember:
    """An `emptyDir` is that of the pod that exists now."""
    pod = await cluster.get(POD, member.pod, namespace)
    if pod is None or not pod["spec"].get("nodeName"):
        raise NoProgress(f"pod {member.pod} is on no node, so there is no {member.volume}")
    return member.model_copy(update={"pod_uid": pod["metadata"]["uid"], "node": pod["spec"]["nodeName"]})


def _can_be_used(pod: Object, volume: Object) -> bool:
    ((kind, source),) = volume.items()
    mounted = pod["spec"]["volumes"][0].get(kind)
    has_volume = mounted is not None and all(mounted.get(key, "") == value for key, value in source.items())
    is_placed = "nodeName" in pod["spec"]  # an unscheduled Pod may wait for the node of a former volume
    return LABEL in labels_of(pod) and has_volume and is_placed and not is_over(pod)


async def _until_ready(tools: Toolbox, pod: Object, member: RecoveryMember) -> Object:
    name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
    remedy = "" if member.volume.outlives_pod else NO_EMPTY_DIR

    def is_decided(now: Object | None) -> bool:
        return is_ready(now) or bool(_failure(now))

    with suppress(NotYet):
        until = f"pod {name} has mounted {member.volume}"
        await wait_for(tools, (POD, name, namespace), is_decided, until, READY_SECONDS, after=pod)
    found = await tools.cluster.get(POD, name, namespace)
    if found is None:
        raise NotYet(f"somebody has deleted pod {name}")
    if not is_ready(found):
        raise NoProgress(f"pod {name} does not start: {_failure(found) or why_not_ready(found) + remedy}")
    return found


def _failure(pod: Object | None) -> str:
    for container in (pod or {}).get("status", {}).get("containerStatuses") or []:
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting.get("reason") in (*NOT_PULLED, *NOT_CREATED, "CrashLoopBackOff"):
            remedy = f"; {where_to_copy(container['image'])}" if waiting["reason"] in NOT_PULLED else ""
            return f"container {container['name']}: {waiting['reason']}: {waiting.get('message', '')}{remedy}"
    return ""


@asynccontextmanager
async def with_few_attempts() -> AsyncIterator[None]:
    """From the fourth attempt on, a failed command is final. An API server that does not answer is still waited for.

    The time limit of a long step is hours, and meanwhile etcd serves nobody.
    """
    try:
        yield
    except (CommandFailed, NotStarted, NotYet, SnapshotDamaged) as error:
        if activity.info().attempt < ATTEMPTS:
            raise
        raise NoProgress(str(error)) from error
