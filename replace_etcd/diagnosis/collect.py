"""Reads the evidence for a diagnosis from Kubernetes and etcd, without interpreting or changing anything.

A diagnosis is possible with partial evidence, so an object that the worker is forbidden to read is left out. Only an
unreadable log changes the diagnosis, so only that error is kept.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from replace_etcd.cluster import CLAIM, EVENT, POD, VOLUME, AdminCluster, Object
from replace_etcd.diagnosis.doubts import RECENTLY
from replace_etcd.diagnosis.etcd_log import TAIL_LINES
from replace_etcd.diagnosis.evidence import Logs, MajorityView, MemberEvidence, NodeEvidence
from replace_etcd.diagnosis.pod import BACK_OFF
from replace_etcd.errors import ClusterError, Forbidden, NotSent, Unreachable
from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.command_results import CommandOutcome, answer_of
from replace_etcd.etcd.etcdctl import HashKv
from replace_etcd.etcd.keyspace import read_hashes
from replace_etcd.kubernetes.placement.nodes import node_is_ready, node_of_volume
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.pods.member_pods import claim_names
from replace_etcd.kubernetes.shapes.pod_template import option
from replace_etcd.models.plan import Member
from replace_etcd.runtime.gather import gather

LOG_SECONDS = 5.0
"""The timeout for reading a log. Without it, a kubelet that hangs would use up the whole timeout of a request."""
RECENT_SECONDS = 8
"""How far back the recent log goes. A member that cannot reach its peers logs a warning at least every 5 s."""
CONFIRM_SECONDS = 1.0
LOG_IS_GONE = ("unable to retrieve container logs", "failed to try resolving symlinks")
"""The kubelet sends these texts in place of a log, with status 200."""


def now_of(cluster: AdminCluster) -> datetime:
    """Return the API server's current time, or the local time if the API server has not reported a time."""
    return cluster.now() or datetime.now(UTC)


async def collect_member(cluster: AdminCluster, namespace: str, member: MemberEvidence) -> MemberEvidence:
    """Add the pod's Events, PersistentVolumeClaims and logs to the evidence about a suspect member."""
    if member.pod is None:
        return replace(member, events=await _creation_failures(cluster, namespace, member.name))
    events, claims, logs = await gather(
        _warning_events(cluster, namespace, f"involvedObject.uid={member.pod['metadata']['uid']}"),
        _claims(cluster, namespace, member.pod),
        _logs(cluster, namespace, member),
    )
    return replace(member, events=events, claims=claims, logs=logs)


async def collect_recent_log(cluster: AdminCluster, namespace: str, member: MemberEvidence) -> MemberEvidence:
    """Add the log of a member that serves, if the log can be read: only the log shows a slow disk."""
    seconds = int(RECENTLY.total_seconds())
    read = partial(
        cluster.read_log, namespace, member.name, member.container, lines=TAIL_LINES, since_seconds=seconds
    )
    return replace(member, logs=Logs((await _log(read)).value or ""))


async def refresh_pod(cluster: AdminCluster, namespace: str, member: MemberEvidence) -> MemberEvidence:
    """Read the pod again, because a crash-looping container may have been running just at the previous read."""
    return replace(member, pod=await cluster.get(POD, member.name, namespace))


async def collect_volume_use(
    cluster: AdminCluster, stateful_set: Object, member: MemberEvidence
) -> MemberEvidence:
    """Find out whether a replica without a scheduled pod has never had a volume."""
    names = claim_names(stateful_set, member.name)
    if not names or (member.pod and member.pod["spec"].get("nodeName")):
        return member
    try:
        claims = await gather(
            *(cluster.get(CLAIM, name, stateful_set["metadata"]["namespace"]) for name in names)
        )
    except Forbidden:
        return member
    return replace(
        member, never_had_volume=not any(claim and claim["spec"].get("volumeName") for claim in claims)
    )


async def collect_node(
    cluster: AdminCluster, member: MemberEvidence, nodes: Sequence[Object]
) -> MemberEvidence:
    """Add the pod's node to the evidence. For an unscheduled pod, add the node to which its volume is bound, if any."""
    name = ((member.pod or {}).get("spec") or {}).get("nodeName")
    name = name or await _node_of_volumes(cluster, member.claims, nodes)
    if not name:
        return member
    node = next((node for node in nodes if node["metadata"]["name"] == name), None)
    if node is None:
        return replace(member, node=NodeEvidence(name, is_ready=False, is_deleted=True))
    taints = tuple(f"{taint['key']}:{taint['effect']}" for taint in node["spec"].get("taints") or [])
    return replace(member, node=NodeEvidence(name, is_ready=node_is_ready(node), taints=taints))


async def ask_majority(
    etcd: EtcdClient, place: Place, voters: Sequence[str], members: list[Member] | None = None
) -> MajorityView:
    """Read the alarms and data hashes from the majority's voters, and the member list unless `members` is given."""
    if members is None:
        members = (await answer_of(partial(etcd.members_by, place, voters[0]))).value
    alarms, hashes = await gather(
        answer_of(partial(etcd.alarms_by, place, voters[0])),
        answer_of(partial(_confirmed_hashes, etcd, place, voters)),
    )
    raise_if_not_sent([alarms, hashes])
    return MajorityView(members, alarms.value, hashes.value, hashes.words)


def raise_if_not_sent(answers: Iterable[CommandOutcome[Any]]) -> None:
    """Raise `NotSent` if the worker's own rate limit blocked a command, so that the member is not counted as failed."""
    for answer in answers:
        if isinstance(answer.error, NotSent):
            raise answer.error


async def _confirmed_hashes(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> dict[str, HashKv]:
    """Read the members' data hashes, and read them again if they differ: a compaction makes them differ briefly."""
    hashes = await read_hashes(etcd, place, pods)
    if len({each.hash for each in hashes.values()}) == 1:
        return hashes
    await asyncio.sleep(CONFIRM_SECONDS)
    return await read_hashes(etcd, place, pods)


async def _warning_events(cluster: AdminCluster, namespace: str, fields: str) -> list[Object]:
    try:
        events = await cluster.find(EVENT, namespace, fields=fields)
    except Forbidden:
        return []
    # A restart after a failed probe is reported in an Event of type Normal, with the reason Killing.
    wanted = [event for event in events if event.get("type") != "Normal" or event.get("reason") == "Killing"]
    return sorted(wanted, key=lambda event: str(event.get("lastTimestamp") or event.get("eventTime") or ""))


async def _creation_failures(cluster: AdminCluster, namespace: str, pod: str) -> list[Object]:
    owner = f"involvedObject.kind=StatefulSet,involvedObject.name={pod.rpartition('-')[0]}"
    events = await _warning_events(cluster, namespace, f"{owner},reason=FailedCreate")
    return [event for event in events if pod in event["message"].split()]


async def _claims(cluster: AdminCluster, namespace: str, pod: Object) -> list[Object]:
    volumes = pod["spec"].get("volumes") or []
    names = [
        volume["persistentVolumeClaim"]["claimName"]
        for volume in volumes
        if "persistentVolumeClaim" in volume
    ]
    try:
        claims = await gather(*(cluster.get(CLAIM, name, namespace) for name in names))
    except Forbidden:
        return []
    return [claim for claim in claims if claim is not None]


async def _node_of_volumes(cluster: AdminCluster, claims: list[Object], nodes: Sequence[Object]) -> str:
    for claim in claims:
        name = claim["spec"].get("volumeName")
        volume = await cluster.get(VOLUME, name) if name else None
        if volume is None:
            continue
        users = [node["metadata"]["name"] for node in nodes if volume_fits(volume, node)]
        if len(users) <= 1:
            return str(users[0]) if users else node_of_volume(volume, claim)
    return ""


async def _logs(cluster: AdminCluster, namespace: str, member: MemberEvidence) -> Logs:
    status = member.unfinished_init_container or member.container_status
    state = status.get("state") or {}
    has_ended = bool(status.get("lastState")) or (state.get("waiting") or {}).get("reason") == BACK_OFF
    if not has_ended and "running" not in state and "terminated" not in state:
        return Logs()
    read = partial(cluster.read_log, namespace, member.name, status["name"], lines=TAIL_LINES)
    current, previous, recent = await gather(
        _log(read),
        _log(partial(read, previous=True), wanted=has_ended),
        _log(partial(read, since_seconds=RECENT_SECONDS), wanted="running" in state),
    )
    unread = "" if previous.value and "running" not in state else current.words
    unread = unread or ("" if member.unfinished_init_container else _written_elsewhere(member))
    return Logs(current.value or "", previous.value or "", recent.value or "", unread)


def _written_elsewhere(member: MemberEvidence) -> str:
    """Return a message that names etcd's `--log-outputs` if the kubelet does not receive the log; otherwise ""."""
    containers = (member.pod or {})["spec"].get("containers") or []
    outputs = next(
        (option(each, "log-outputs") for each in containers if each["name"] == member.container), None
    )
    is_elsewhere = outputs and {"default", "stdout", "stderr", "/dev/stdout", "/dev/stderr"}.isdisjoint(
        outputs.split(",")
    )
    return f"etcd writes its log to {outputs}" if is_elsewhere else ""


async def _log(read: Callable[[], Awaitable[str]], *, wanted: bool = True) -> CommandOutcome[str]:
    if not wanted:
        return CommandOutcome()
    try:
        async with asyncio.timeout(LOG_SECONDS):
            text = await read()
    except TimeoutError:
        return CommandOutcome(
            error=Unreachable(f"the kubelet has not sent the log within {LOG_SECONDS:.0f} s")
        )
    except (ClusterError, Unreachable) as error:
        return CommandOutcome(error=error)
    return (
        CommandOutcome(error=Unreachable(text))
        if text.startswith(LOG_IS_GONE)
        else CommandOutcome(value=text)
    )
