"""Starts and deletes the recovery Pods, limits the attempts at their commands, and waits for other pods to go."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from temporalio import activity

from replace_etcd.cluster import CLAIM, EVENT, POD, AdminCluster, Object
from replace_etcd.diagnosis.quoting import quoted
from replace_etcd.errors import (
    CommandFailed,
    Conflict,
    Forbidden,
    NoProgress,
    NotStarted,
    NotYet,
    SnapshotDamaged,
)
from replace_etcd.kubernetes.edits.patches import guarded_delete
from replace_etcd.kubernetes.placement.scheduling import labels_of
from replace_etcd.kubernetes.pods.trial_pod import NOT_CREATED, NOT_PULLED
from replace_etcd.kubernetes.pods.utility_pod import has_started, where_to_copy, why_not_ready
from replace_etcd.kubernetes.waits import until_gone, wait_for
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget
from replace_etcd.models.way_out import WayOut
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.volumes.pod import LABEL, is_over, recovery_pod, recovery_pod_name, volume_source
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.toolbox import Toolbox

MOUNT_SECONDS, READY_SECONDS, DETACH_SECONDS = 30.0, 90.0, 450.0
GONE_SECONDS = 120.0
NO_EMPTY_DIR = WayOut.of("if the kubelet has another --root-dir, set REPLACE_ETCD_KUBELET_DIRECTORY to it")
ATTEMPTS = 4


class CannotMount(NoProgress, released_as="NoProgress"):
    """The kubelet cannot mount a member's claim."""


async def mount(
    tools: Toolbox, attempt: Attempt, target: RecoveryTarget, pod: str, *, before_stop: bool = False
) -> MemberVolume:
    """Return a member's volume, after starting its recovery Pod if that does not run. The result knows its node.

    `before_stop`, an exclusive volume is in use: the Pod gets an empty directory, and can only open snapshots.
    """
    member, cluster = target.member(pod), tools.cluster
    name, namespace = recovery_pod_name(member, tools.settings), target.user_cluster
    if not member.volume.outlives_pod:
        member = await with_its_pod(cluster, member, namespace)
    found = await cluster.get(POD, name, namespace)
    source = (
        {"emptyDir": {}} if before_stop and member.is_exclusive else volume_source(member, tools.settings)
    )
    is_stranded = bool(found and member.lost_node and found["spec"].get("nodeName") == member.lost_node.name)
    if found is not None and (is_stranded or not _can_be_used(found, source)):
        if LABEL not in labels_of(found):
            raise NoProgress(
                f"there is a pod {name} that replace-etcd did not create", remedies=[WayOut.of("delete it")]
            )
        await delete_pod(tools, attempt, found, grace=0 if is_stranded else None)
        found = None
    if found is None:
        template = (await read_stateful_set(tools, target))["spec"]["template"]["spec"]
        record, _ = await attempt.read()
        await attempt.check_before_change()
        manifest = recovery_pod(target, member, template, tools.settings, record, source=source)
        found = await cluster.create(POD, manifest, namespace)
        attempt.settled()
    if not has_started(found):
        found = await until_ready(tools, found, member)
    member = member.model_copy(update={"node": found["spec"]["nodeName"]})
    return MemberVolume(tools, target, member, found, has_data="emptyDir" not in source)


async def delete_pod(tools: Toolbox, attempt: Attempt, pod: Object, *, grace: int | None = None) -> None:
    """Delete a pod, and wait until that pod is gone."""
    name, namespace, uid = (pod["metadata"][key] for key in ("name", "namespace", "uid"))
    with suppress(Conflict):  # the name belongs to another pod by now
        await guarded_delete(tools, attempt, POD, pod, grace=grace)
    await until_gone(tools, POD, name, namespace, uid, seconds=GONE_SECONDS)


async def with_its_pod(cluster: AdminCluster, member: RecoveryMember, namespace: str) -> RecoveryMember:
    """An `emptyDir` is that of the pod that exists now."""
    pod = await cluster.get(POD, member.pod, namespace)
    if pod is None or not pod["spec"].get("nodeName"):
        raise NoProgress(f"pod {member.pod} is on no node, so there is no {member.volume}")
    return member.model_copy(update={"pod_uid": pod["metadata"]["uid"], "node": pod["spec"]["nodeName"]})


def _can_be_used(pod: Object, volume: Object) -> bool:
    ((kind, source),) = volume.items()
    # A webhook may put its own volumes first.
    mounted = next((each.get(kind) for each in pod["spec"]["volumes"] if each["name"] == "data"), None)
    has_volume = mounted is not None and all(mounted.get(key, "") == value for key, value in source.items())
    is_placed = "nodeName" in pod["spec"]  # an unscheduled Pod may wait for the node of a former volume
    return LABEL in labels_of(pod) and has_volume and is_placed and not is_over(pod)


async def until_ready(tools: Toolbox, pod: Object, member: RecoveryMember) -> Object:
    """Return a Pod of ours once it has mounted the member's volume and runs; otherwise raise with the reason."""
    name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]

    def is_decided(now: Object | None) -> bool:
        return has_started(now) or bool(_failure(now))

    # Kubernetes detaches a volume from a lost node after six minutes.
    for seconds, reasons in (
        (MOUNT_SECONDS, ("FailedMount",)),
        (DETACH_SECONDS if member.lost_node else READY_SECONDS, ("FailedMount", "FailedAttachVolume")),
    ):
        with suppress(NotYet):
            until = f"pod {name} has mounted {member.volume}"
            await wait_for(tools, (POD, name, namespace), is_decided, until, seconds, after=pod)
        if (found := await tools.cluster.get(POD, name, namespace)) is None:
            raise NotYet(f"somebody has deleted pod {name}")
        if is_decided(pod := found):
            break
        if said := await _why_not_mounted(tools.cluster, pod, member, reasons):
            raise CannotMount(f"pod {name} cannot mount it ({quoted(said)})")
    if not has_started(pod):
        failure = _failure(pod)
        remedies = [] if failure or member.volume.outlives_pod else [NO_EMPTY_DIR]
        raise NoProgress(f"pod {name} does not start", said=failure or why_not_ready(pod), remedies=remedies)
    return pod


async def _why_not_mounted(
    cluster: AdminCluster, pod: Object, member: RecoveryMember, reasons: tuple[str, ...]
) -> str:
    """Return the kubelet's words about the member's claim. A missing Secret has the same reason, but not that name.

    The kubelet tries a volume for one pod at a time, so the member's pod may have the only event.
    """
    namespace, events = pod["metadata"]["namespace"], list[Object]()
    claim = (
        await cluster.get(CLAIM, member.volume.name, namespace) if isinstance(member.volume, Claim) else None
    )
    if not (volume := claim and claim["spec"].get("volumeName")):
        return ""
    own = await cluster.get(POD, member.pod, namespace)
    is_waiting = own is not None and own["status"]["phase"] == "Pending" and not own["status"].get("podIP")
    with suppress(Forbidden):  # the caller then reports that the Pod does not start
        for each in filter(None, [own if is_waiting else None, pod]):
            events += await cluster.find(
                EVENT, namespace, fields=f"involvedObject.uid={each['metadata']['uid']}"
            )
    said = [each["message"] for each in events if each.get("reason") in reasons]
    return next((each for each in reversed(said) if f'"{volume}"' in each), "")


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
        raise NoProgress(error.failure) from error
