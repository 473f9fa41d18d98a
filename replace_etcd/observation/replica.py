"""Reads what Kubernetes has about one replica: its Events, claims, volumes, node and logs.

A diagnosis is possible with partial evidence, so an object that may not be read is noted as `Unread`.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count

from replace_etcd.cluster import CLAIM, EVENT, NODE, STORAGE_CLASS, VOLUME, AdminCluster, Object
from replace_etcd.errors import ClusterError, Forbidden, Unreachable
from replace_etcd.etcd.command_results import CommandOutcome, answer_of
from replace_etcd.kubernetes.ordinals import first_ordinal
from replace_etcd.kubernetes.placement.nodes import node_is_ready, node_of_volume
from replace_etcd.kubernetes.placement.scheduling import unmet_selectors, volume_fits
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.kubernetes.pods.member_pods import claim_names
from replace_etcd.kubernetes.shapes.known_shapes import BEFORE_HIDDEN_START, HIDDEN_LOGS
from replace_etcd.kubernetes.shapes.pod_template import option
from replace_etcd.observation.reading import if_permitted
from replace_etcd.observation.value import Logs, MemberEvidence, NodeEvidence, Observation, Unread
from replace_etcd.runtime.gather import gather

BACK_OFF = "CrashLoopBackOff"
TAIL_LINES = 3000
"""How many log lines to read. After a crash, Go prints the stack of every goroutine below the line with the error."""
LOG_SECONDS = 5.0
"""The timeout for reading a log. Without it, a kubelet that hangs would use up the whole timeout of a request."""
RECENT_SECONDS = 8
"""How far back the recent log goes. A member that cannot reach its peers logs a warning at least every 5 s."""
RECENTLY = timedelta(minutes=5)
"""How far back the restarts and the log of a member that serves count: the kubelet's longest back-off."""
LOG_IS_GONE = ("unable to retrieve container logs", "failed to try resolving symlinks")
"""The kubelet sends these texts in place of a log, with status 200."""
TO_KUBELET = {"default", "stdout", "stderr", "/dev/stdout", "/dev/stderr"}
STORAGE, VOLUMES, EVENTS = "claims and volumes", "volumes", "Events"
RELEASED_VOLUMES = "released volumes"
ATTACHED, PULLING = "SuccessfulAttachVolume", "Pulling"
NORMAL_REASONS = ("Killing", ATTACHED, PULLING)
"""The Events of type Normal that count: a restart after a failed probe, and progress that outdates a warning."""


def now_of(cluster: AdminCluster) -> datetime:
    """Return the API server's current time, or the local time if the API server has not reported a time."""
    return cluster.now() or datetime.now(UTC)


async def collect_member(
    cluster: AdminCluster, namespace: str, member: MemberEvidence, stateful_set: Object | None = None
) -> MemberEvidence:
    """Add the Events, the claims with their volumes, and the logs of a member that does not serve."""
    logs, member = await gather(
        _logs(cluster, namespace, member), with_storage(cluster, namespace, member, stateful_set)
    )
    member = await _with_causes_of_unbound_claims(cluster, namespace, member)
    return await with_events(cluster, namespace, replace(member, logs=logs))


async def with_events(cluster: AdminCluster, namespace: str, member: MemberEvidence) -> MemberEvidence:
    """Add the warning Events, which have the output of a failed probe."""
    events = await _warning_events(cluster, namespace, member)
    if isinstance(events, Unread):
        return replace(member, unread=(*member.unread, events))
    return replace(member, events=events)


async def recent_log(
    cluster: AdminCluster, namespace: str, member: MemberEvidence, seconds: int = RECENTLY.seconds
) -> Logs:
    """Return the end of a running member's log. Only the log shows a slow disk."""
    read = partial(cluster.read_log, namespace, member.runs_in, member.container, lines=TAIL_LINES)
    log = await _log(partial(read, since_seconds=seconds))
    return Logs(log.value or "", unread=log.words, is_forbidden=isinstance(log.error, Forbidden))


async def with_storage(
    cluster: AdminCluster, namespace: str, member: MemberEvidence, stateful_set: Object | None
) -> MemberEvidence:
    """Add the claims that the pod mounts, or that its StatefulSet would give it, and their volumes."""
    own = claim_names(stateful_set, member.name) if stateful_set else []
    shared = claims_of(member.pod or (stateful_set["spec"]["template"] if stateful_set else {"spec": {}}))
    try:
        found = await gather(
            *(cluster.get(CLAIM, name, namespace) for name in dict.fromkeys([*own, *shared]))
        )
        bound = {each["metadata"]["name"]: each["spec"].get("volumeName") for each in found if each}
        is_scheduled = bool(member.pod and member.pod["spec"].get("nodeName"))
        is_new = bool(own) and not is_scheduled and not any(map(bound.get, own))
        member = replace(member, claims=[each for each in found if each], never_had_volume=is_new)
    except Forbidden as error:
        return replace(member, unread=(*member.unread, Unread(STORAGE, str(error))))
    try:
        volumes = {claim: await cluster.get(VOLUME, name) for claim, name in bound.items() if name}
    except Forbidden as error:
        return replace(member, unread=(*member.unread, Unread(VOLUMES, str(error))))
    return replace(member, volumes={claim: volume for claim, volume in volumes.items() if volume})


async def visible_nodes(cluster: AdminCluster) -> list[Object] | None:
    """Return all nodes; None for an identity that may not list them, such as the admin of one namespace."""
    return await if_permitted(cluster.find(NODE))


async def with_node(
    cluster: AdminCluster, member: MemberEvidence, nodes: Sequence[Object] | None = None
) -> MemberEvidence:
    """Add the pod's node. For an unscheduled pod, add the node to which its volume is bound, if any."""
    try:
        nodes = await cluster.find(NODE) if nodes is None else nodes
    except Forbidden as error:
        return replace(member, unread=(*member.unread, Unread("nodes", str(error))))
    ready = [node for node in nodes if node_is_ready(node)] if member.volumes else []
    is_lost = any(not any(volume_fits(volume, node) for node in ready) for volume in member.volumes.values())
    member = replace(member, is_volume_lost=is_lost)
    if not (name := node_name_of(member, nodes)):
        return member
    node = next((node for node in nodes if node["metadata"]["name"] == name), None)
    if node is None:
        return replace(member, node=NodeEvidence(name, is_ready=False, is_deleted=True))
    taints = tuple(f"{taint['key']}:{taint['effect']}" for taint in node["spec"].get("taints") or [])
    cached = [
        image for each in (node.get("status") or {}).get("images") or [] for image in each.get("names") or []
    ]
    images = tuple(image for image in cached if "etcd" in image)
    lacks_labels = bool(
        member.pod and not member.pod["spec"].get("nodeName") and unmet_selectors(member.pod, node)
    )
    evidence = NodeEvidence(
        name, node_is_ready(node), taints=taints, images=images, lacks_labels=lacks_labels
    )
    return replace(member, node=evidence)


async def with_unused_volumes(cluster: AdminCluster, observed: Observation) -> Observation:
    """Add the claims that remain from a scale-down; without a majority, also the volumes whose claims are gone."""
    stateful_set, former = observed.stateful_set, {each.name: each for each in observed.former}
    for ordinal in count(first_ordinal(stateful_set) + len(observed.members)):
        name = f"{observed.name}-{ordinal}"
        found = MemberEvidence(name, observed.container["name"], observed.pods.get(name))
        found = await with_storage(cluster, observed.namespace, found, stateful_set)
        kept = [
            each["metadata"]["name"] for each in found.claims if "deletionTimestamp" not in each["metadata"]
        ]
        if set(kept).isdisjoint(claim_names(stateful_set, name)):
            break
        former[name] = found
    observed = replace(observed, former=list(former.values()))
    if observed.has_majority or not (prefixes := claim_names(stateful_set, f"{observed.name}-")):
        return observed
    try:
        volumes = await cluster.find(VOLUME)
    except Forbidden as error:
        return replace(observed, unread=(*observed.unread, Unread(RELEASED_VOLUMES, str(error))))
    of_member = re.compile(rf"{observed.namespace}/(?:{'|'.join(map(re.escape, prefixes))})\d+")
    released = [
        each
        for each in volumes
        if (each.get("status") or {}).get("phase") in ("Released", "Failed")
        and of_member.fullmatch("{namespace}/{name}".format_map(each["spec"]["claimRef"]))
    ]
    return replace(observed, released_volumes=released)


async def _with_causes_of_unbound_claims(
    cluster: AdminCluster, namespace: str, member: MemberEvidence
) -> MemberEvidence:
    """The scheduler only says that a claim is unbound. The claim's own Events say why."""
    unbound = [each["metadata"] for each in member.claims if not each["spec"].get("volumeName")]
    if not (unbound and member.pod) or member.pod["spec"].get("nodeName"):
        return member
    reads = (cluster.find(EVENT, namespace, fields=f"involvedObject.uid={each['uid']}") for each in unbound)
    events = [event for found in await gather(*map(if_permitted, reads)) for event in found or []]
    may_list = await cluster.permitted("list", STORAGE_CLASS.group, STORAGE_CLASS.plural, None)
    classes = await if_permitted(cluster.find(STORAGE_CLASS)) if may_list else None
    return replace(member, claim_events=sorted(events, key=_time_of), storage_classes=classes)


def _time_of(event: Object) -> str:
    return str(event.get("lastTimestamp") or event.get("eventTime") or "")


async def _warning_events(
    cluster: AdminCluster, namespace: str, member: MemberEvidence
) -> list[Object] | Unread:
    about = f"kind=StatefulSet,involvedObject.name={member.name.rpartition('-')[0]},reason=FailedCreate"
    about = f"uid={member.pod['metadata']['uid']}" if member.pod else about
    try:
        events = await cluster.find(EVENT, namespace, fields=f"involvedObject.{about}")
    except Forbidden as error:
        return Unread(EVENTS, str(error))
    wanted = [
        event for event in events if event.get("type") != "Normal" or event.get("reason") in NORMAL_REASONS
    ]
    wanted = [event for event in wanted if member.pod or member.name in event["message"].split()]
    return sorted(wanted, key=_time_of)


def node_name_of(member: MemberEvidence, nodes: Sequence[Object], last_node: str = "") -> str:
    """Return the pod's node; for an unscheduled pod `last_node`, or else the only node that can use its volume."""
    if member.pod is None or member.pod["spec"].get("nodeName") or last_node:
        return str((member.pod or {}).get("spec", {}).get("nodeName") or last_node)
    for claim in member.claims:
        if volume := member.volumes.get(claim["metadata"]["name"]):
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
    read = partial(cluster.read_log, namespace, member.runs_in, status["name"], lines=TAIL_LINES)
    current, previous, recent = await gather(
        _log(read),
        _log(partial(read, previous=True), wanted=has_ended),
        _log(partial(read, since_seconds=RECENT_SECONDS), wanted="running" in state),
    )
    unread = "" if previous.value and "running" not in state else current.words
    is_forbidden = bool(unread) and isinstance(current.error, Forbidden)
    unread = unread or ("" if member.unfinished_init_container else _written_elsewhere(member))
    logs = Logs(current.value or "", previous.value or "", recent.value or "", unread, is_forbidden)
    first = await _log(partial(read, lines=None), wanted=logs.current.count("\n") >= TAIL_LINES)
    part_unread = (recent.words or first.words or previous.words) if "running" in state else ""
    logs = replace(logs, beginning=first.value or "", part_unread=part_unread)
    is_hidden = any(each.rstrip().endswith(BEFORE_HIDDEN_START) for each in (logs.current, logs.previous))
    if not (is_hidden and "running" in state):
        return logs
    newest = f'$(stat -c "%Y %n" {HIDDEN_LOGS} | sort -n | tail -n 1 | cut -d " " -f 2-)'
    command = ["sh", "-c", f'tail -n {TAIL_LINES} "{newest}"']
    run = partial(cluster.execute, namespace, member.runs_in, status["name"], command, seconds=LOG_SECONDS)
    answer = await answer_of(run)
    if answer.value is None or answer.value.exit_code:
        return replace(logs, hidden_unread=answer.value.stderr if answer.value else answer.words)
    return replace(logs, hidden=answer.value.stdout)


def _written_elsewhere(member: MemberEvidence) -> str:
    """Return a message that names etcd's `--log-outputs` if the kubelet does not receive the log; otherwise ""."""
    containers = (member.pod or {})["spec"].get("containers") or []
    of_etcd = (option(each, "log-outputs") for each in containers if each["name"] == member.container)
    outputs = next(of_etcd, None)
    is_elsewhere = outputs and TO_KUBELET.isdisjoint(outputs.split(","))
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
    if text.startswith(LOG_IS_GONE):
        return CommandOutcome(error=Unreachable(text))
    return CommandOutcome(value=text)
