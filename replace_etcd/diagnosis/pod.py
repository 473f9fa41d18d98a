"""Finds why an etcd container has not started, from the state of its pod, node and volumes. Does no I/O.

The checks follow the lifecycle of a pod: created, scheduled, admitted by the kubelet, initialized, started.
`process.py` diagnoses a container that has started.
"""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Self

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.etcd_log import last_lines
from replace_etcd.diagnosis.etcd_messages import OF_PEERS, Trouble
from replace_etcd.diagnosis.quoting import quoted
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.kubernetes.shapes.probes import seconds_until_ready
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.models.failure import Failure, as_line
from replace_etcd.observation.replica import BACK_OFF
from replace_etcd.observation.value import MemberEvidence

IMAGE_REASONS = (
    *("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError"),
    *("RegistryUnavailable", "SignatureValidationFailed"),
)
"""https://github.com/kubernetes/kubernetes/blob/master/pkg/kubelet/images/types.go"""
BEING_CREATED = ("", "ContainerCreating", "PodInitializing")
CREATION_EVENTS = {
    "FailedMount": (Cause.VOLUME, "a volume cannot be mounted"),
    "FailedAttachVolume": (Cause.VOLUME, "a volume cannot be attached"),
    "FailedMapVolume": (Cause.VOLUME, "a volume cannot be mapped"),
    "FileSystemResizeFailed": (Cause.VOLUME, "a file system cannot be resized"),
    "FailedCreatePodSandBox": (Cause.NETWORK, "its sandbox cannot be created"),
    "NetworkNotReady": (Cause.NETWORK, "the node's network is not ready"),
}
"""The Event reasons that explain why a container stays in ContainerCreating. Other warnings are quoted as they are."""


@dataclass(frozen=True)
class Finding:
    """The cause of a member's failure, and its description: a clause that follows the pod's name in a sentence."""

    cause: Cause
    text: str
    log: tuple[str, ...] = ()
    parts: Failure | None = field(default=None, compare=False)
    """What `text` was rendered from, if it quotes Kubernetes or etcd."""
    trouble: Trouble | None = None
    """The message of etcd's log that has shown the cause."""
    is_waiting: bool = False
    """Whether nothing is known against the member itself, which only waits for other members."""

    @property
    def is_own_cause(self) -> bool:
        """Whether the member has failed for a reason of its own, which would outlast the return of its peers."""
        is_symptom = self.is_waiting or self.trouble in OF_PEERS
        return self.cause.cure in (Cure.REPAIR, Cure.REPLACE) and not is_symptom

    @classmethod
    def quoting(cls, cause: Cause, clause: str, quote: str, *more: str, log: tuple[str, ...] = ()) -> Self:
        """Return a finding whose clause is followed by a quotation from `quoted`, and by further statements."""
        parts = Failure(cause=clause, said=quote.strip("`"), findings=[*more])
        return cls(cause, as_line(f"{clause} ({quote})", *more), log, parts)


def why_not_started(member: MemberEvidence) -> Finding | None:
    """Return why the etcd container cannot start; None if it is running, or has run and exited."""
    if member.node and not member.node.is_ready:
        state = "was deleted" if member.node.is_deleted else "is not Ready"
        text = f"is unavailable because its node is down: {member.node.name} {state}"
        return Finding(Cause.NODE_DOWN, text)
    if member.pod is None:
        if member.events:
            said = quoted(member.events[-1]["message"])
            return Finding.quoting(Cause.NO_POD, "has no pod: the StatefulSet cannot create it", said)
        stateful_set = member.name.rpartition("-")[0]
        return Finding(Cause.NO_POD, f"has no pod; for the reason, describe statefulset {stateful_set}")
    return (
        _terminating(member.pod)
        or _unscheduled(member, member.pod)
        or _rejected(member.pod)
        or _initializing(member)
        or _waiting(member, member.container_status)
    )


def _terminating(pod: Object) -> Finding | None:
    metadata = pod["metadata"]
    if not metadata.get("deletionTimestamp"):
        return None
    finalizers = ", ".join(metadata.get("finalizers") or [])
    text = "is being deleted" + (f" (finalizers: {finalizers})" if finalizers else "")
    return Finding(Cause.TERMINATING, text)


def _unscheduled(member: MemberEvidence, pod: Object) -> Finding | None:
    if pod["spec"].get("nodeName"):
        return None
    conditions = (pod.get("status") or {}).get("conditions") or []
    scheduled = next((condition for condition in conditions if condition["type"] == "PodScheduled"), None)
    if scheduled is None:
        return Finding(Cause.STARTING, "waits for the scheduler")
    said = quoted(scheduled.get("message") or scheduled.get("reason") or "no reason")
    more = []
    if member.node and member.node.taints:
        more.append(
            f"its volume is on {member.node.name}, which has the taints {', '.join(member.node.taints)}"
        )
    return Finding.quoting(Cause.UNSCHEDULABLE, "cannot be scheduled", said, *more)


def _rejected(pod: Object) -> Finding | None:
    """Detect a pod that the kubelet has evicted or has not admitted. The StatefulSet keeps recreating such a pod."""
    status = pod.get("status") or {}
    if status.get("phase") != "Failed" or not status.get("reason"):
        return None
    return Finding.quoting(
        Cause.REJECTED_BY_NODE, "was evicted or rejected by the kubelet", _reason_of(status)
    )


def _initializing(member: MemberEvidence) -> Finding | None:
    status = member.unfinished_init_container
    if not status:
        return None
    name, ended = status["name"], last_termination(status)
    if finding := _waiting(member, status):
        return finding
    log = tuple(last_lines(member.logs.current or member.logs.previous))
    if ended.get("exitCode"):
        said = f": {quoted(log[-1])}" if log else ""
        text = f"does not start: its init container {name} fails ({describe_exit(ended)}{said})"
        return Finding(Cause.INIT_CONTAINER, text, log)
    return Finding(Cause.STARTING, f"waits for its init container {name}", log)


def _waiting(member: MemberEvidence, status: Object) -> Finding | None:
    """Explain why a container is waiting; None if it has started or is in CrashLoopBackOff.

    Every other waiting reason comes from the kubelet, and is unrelated to etcd's data.
    """
    state = status.get("state") or {}
    if "running" in state or "terminated" in state:
        return None
    waiting = state.get("waiting") or {}
    reason = waiting.get("reason", "")
    if reason == BACK_OFF:
        return None
    if reason in IMAGE_REASONS:
        said = _pull_error(member) or _reason_of(waiting)
        text = f"does not start: the image {status.get('image')} cannot be pulled"
        return Finding.quoting(Cause.IMAGE, text, said)
    if reason not in BEING_CREATED:
        text = f"does not start: its container {status['name']} cannot be started"
        return Finding.quoting(Cause.CONTAINER, text, _reason_of(waiting))
    obstacles = [event for event in member.events if event.get("reason") not in _IRRELEVANT_EVENT_REASONS]
    if not obstacles:
        return Finding(Cause.STARTING, "is starting")
    cause, text = CREATION_EVENTS.get(obstacles[-1].get("reason", ""), (Cause.CONTAINER, "the kubelet warns"))
    return Finding.quoting(cause, f"does not start: {text}", _reason_of(obstacles[-1]))


_IRRELEVANT_EVENT_REASONS = (
    "FailedScheduling",
    "DNSConfigForming",
    "MissingClusterDNS",
    "Unhealthy",
    "Killing",
    "BackOff",
)
"""Reasons of Events that concern an earlier stage of the pod, or that do not keep a container from starting."""


def _pull_error(member: MemberEvidence) -> str:
    """Return the registry's error from the Events: during the back-off, kubelets before 1.32 report it only there."""
    failures = [event["message"] for event in member.events if event["message"].startswith("Failed to pull")]
    return quoted(failures[-1]) if failures else ""


def _reason_of(state: Object) -> str:
    return quoted(": ".join(state[key] for key in ("reason", "message") if state.get(key)))


def last_termination(status: Object) -> Object:
    """Return how the container with this status has last ended; empty if it has never ended."""
    ended = (status.get("state") or {}).get("terminated") or (status.get("lastState") or {}).get("terminated")
    return ended or {}


def describe_exit(terminated: Object) -> str:
    """Format the reason and the exit code of a terminated container."""
    reason = terminated.get("reason", "")
    code = f"exit code {terminated.get('exitCode')}"
    return code if reason in ("", "Error", "Completed") else f"{reason}, {code}"


def seconds_since_exit(member: MemberEvidence, now: datetime) -> float:
    """Return how long ago the etcd container has last ended; infinity if it has never ended."""
    ended = last_termination(member.container_status).get("finishedAt")
    return (now - datetime.fromisoformat(ended)).total_seconds() if ended else float("inf")


def has_failed_probes(member: MemberEvidence, now: datetime) -> bool:
    """Whether the pod is not Ready although each probe has had its turn."""
    if not member.is_running or is_ready(member.pod):
        return False
    turns = seconds_until_ready(member.own_container)
    return 0 < turns < seconds_running(member, now)


def seconds_running(member: MemberEvidence, now: datetime) -> float:
    """Return how long the etcd container has been running; infinity if the kubelet reports no start time."""
    started = ((member.container_status.get("state") or {}).get("running") or {}).get("startedAt")
    return (now - datetime.fromisoformat(started)).total_seconds() if started else float("inf")
