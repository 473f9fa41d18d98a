"""Creates a Pod, waits for it, says why it does not start, and deletes it. No other module does that."""

import asyncio
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from replace_etcd.kubernetes.cluster import EVENT, POD, Condition, gone
from replace_etcd.kubernetes.edits.patches import UNFENCED, ChangePermit, guarded_delete
from replace_etcd.kubernetes.objects import ContainerStatus, Event, Pod, StatusCondition, Termination, Waiting
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, has_started, where_to_copy
from replace_etcd.kubernetes.waits import wait_for
from replace_etcd.models.errors import Conflict, Forbidden, Invalid, NotTried, NotYet, PodRefused
from replace_etcd.models.failure import Failure
from replace_etcd.models.remedy import Remedy
from replace_etcd.runs.step import report_progress
from replace_etcd.runs.toolbox import Toolbox

NOT_PULLED = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
NOT_CREATED = ("CreateContainerConfigError", "CreateContainerError")
QUOTA_SECONDS = 30.0
"""A ResourceQuota counts a pod for some seconds after that pod has stopped."""
PAUSE_SECONDS = 1.0
GONE_SECONDS = 120.0
_QUOTA = re.compile(r"(?:exceeded|status unknown for) quota: ([^\s,]+)")
_NO_PERMISSION = "cannot create resource"


async def create(tools: Toolbox, permit: ChangePermit, *manifests: Pod, waits_for_quota: bool = True) -> Pod:
    """Create the first of these arrangements of one Pod that is admitted; `PodRefused` if none is."""
    deadline = time.monotonic() + (QUOTA_SECONDS if waits_for_quota else 0)
    name = manifests[0].name
    while True:
        try:
            for manifest in manifests[:-1]:
                with suppress(Forbidden, Invalid):
                    return await _send(tools, permit, manifest)
            return await _send(tools, permit, manifests[-1])
        except (Forbidden, Invalid) as error:
            if _NO_PERMISSION in error.message:
                raise
            quota = _QUOTA.search(error.message)
            if not quota or time.monotonic() >= deadline:
                if isinstance(error, NotTried):
                    raise
                remedy = f"raise ResourceQuota {quota[1]}" if quota else f"let the cluster admit pod {name}"
                raise PodRefused(
                    error.status, error.reason, error.message, remedies=[Remedy.of(remedy)]
                ) from error
            report_progress(f"waiting until ResourceQuota {quota[1]} has room for pod {name}")
        await asyncio.sleep(PAUSE_SECONDS)


async def _send(tools: Toolbox, permit: ChangePermit, manifest: Pod) -> Pod:
    await permit.check_before_change()
    try:
        pod = await tools.cluster.create(POD, manifest, manifest.namespace)
    except Conflict, Forbidden, Invalid:
        permit.settled()
        raise
    permit.settled()
    return pod


async def until(tools: Toolbox, pod: Pod, condition: Condition[Pod], goal: str, seconds: float) -> Pod:
    """Return the Pod once the condition holds; `NotYet` with the obstacle. `goal` is a phrase such as "has started"."""
    name, namespace = pod.name, pod.namespace
    is_gone = gone(pod.uid)

    def is_decided(found: Pod | None) -> bool:
        return is_gone(found) or condition(found)

    try:
        found = await wait_for(
            tools, (POD, name, namespace), is_decided, f"pod {name} {goal}", seconds, after=pod
        )
    except NotYet as error:
        why = await _explained(tools, await tools.cluster.get(POD, name, namespace))
        raise NotYet(Failure.of(error.failure.cause, why)) from error
    if found is None or is_gone(found):
        raise NotYet(f"somebody has deleted pod {name}")
    return found


async def until_started(tools: Toolbox, pod: Pod, seconds: float) -> Pod:
    """Return the Pod once it runs. A failed pull is waited out, because the kubelet tries again."""
    return await until(tools, pod, has_started, "has started", seconds)


def has_started_or_failed(pod: Pod | None) -> bool:
    """Whether the Pod has started or failed, for a caller that does not wait for the kubelet's retry."""
    return has_started(pod) or failure_of(pod) is not None


def failure_of(pod: Pod | None) -> Failure | None:
    """Return why a container has exited or cannot start, or why the Pod has failed; None while it may start."""
    if pod is None:
        return None
    for container in pod.container_statuses:
        if container.waiting.reason in (*NOT_PULLED, *NOT_CREATED, "CrashLoopBackOff"):
            return obstacle_of(pod, container.name)
        if container.terminated and container.name == CONTAINER:
            return reason_of_end(container.terminated)
    if pod.phase == "Failed":
        return reason_of_end(Termination({"reason": pod.reason, "message": pod.message}))
    return None


def reason_of_end(ended: Termination) -> Failure:
    """Return Kubernetes' words about a container that has terminated, or about a Pod that has failed."""
    return Failure(cause=ended.reason or "Error", said=ended.message or f"exit code {ended.exit_code}")


def obstacle_of(pod: Pod | None, container: str = "") -> Failure:
    """Return Kubernetes' reason why this or the first container has not started, with a remedy if one is known."""
    pod = pod or Pod()
    status = pod.container(container) if container else next(iter(pod.container_statuses), ContainerStatus())
    waiting = status.waiting
    if not waiting:  # the scheduler or the kubelet may have refused the Pod
        refusal = pod if pod.message else pod.condition("PodScheduled")
        return _reason_of(refusal) if refusal.message else Failure(cause="")
    if waiting.reason == "ContainerCreating" and not waiting.message:
        secrets = [volume.secret.name for volume in pod.volumes if volume.secret]
        among = f", among them Secret {', '.join(secrets)}" if secrets else ""
        return Failure(cause=f"ContainerCreating: the Pod may be waiting for its volumes{among}")
    if waiting.reason in NOT_PULLED and container in ("", CONTAINER):
        return _reason_of(waiting).with_remedies(where_to_copy(status.image))
    return _reason_of(waiting)


def _reason_of(state: Waiting | Pod | StatusCondition | Event) -> Failure:
    return Failure(cause=state.reason, said=state.message) if state.reason else Failure(cause=state.message)


async def _explained(tools: Toolbox, pod: Pod | None) -> Failure:
    """Return the Pod's obstacle, with the last Event if needed: only Events show a failed mount or a slow pull."""
    obstacle = obstacle_of(pod)
    if pod is None or obstacle.said:
        return obstacle
    events = await events_of(tools, pod)
    last = max(events, key=lambda event: (event.type == "Warning", event.name), default=None)
    return Failure.of(obstacle, _reason_of(last) if last else "")


async def events_of(tools: Toolbox, pod: Pod) -> list[Event]:
    """Return the Events of a pod; none if they may not be listed."""
    with suppress(Forbidden):
        return await tools.cluster.find(EVENT, pod.namespace, fields=f"involvedObject.uid={pod.uid}")
    return []


async def delete(
    tools: Toolbox,
    permit: ChangePermit,
    pod: Pod,
    *,
    grace: int | None = None,
    seconds: float = GONE_SECONDS,
) -> None:
    """Delete this pod, never its successor, and wait until the pod is gone."""
    with suppress(Conflict):  # the name belongs to another pod by now
        await guarded_delete(tools, permit, POD, pod, grace=grace)
    await wait_for(tools, (POD, pod.name, pod.namespace), gone(pod.uid), f"pod {pod.name} is gone", seconds)


async def discard(tools: Toolbox, pod: Pod) -> None:
    """Delete a trial Pod at once. No fence is needed, because such a Pod changes nothing."""
    await guarded_delete(tools, UNFENCED, POD, pod, grace=0)


@asynccontextmanager
async def temporary(tools: Toolbox, *manifests: Pod, waits_for_quota: bool = False) -> AsyncIterator[Pod]:
    """Keep a trial Pod during the block."""
    pod = await create(tools, UNFENCED, *manifests, waits_for_quota=waits_for_quota)
    try:
        yield pod
    finally:
        await discard(tools, pod)
