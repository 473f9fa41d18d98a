"""Kubernetes Events on the StatefulSet and on a stopped pod, so that `kubectl describe` shows the replacement.

An Event is sent in the background for each phase that the record enters. Events are only informational, so a failure to
create one is ignored.
"""

import asyncio
from uuid import uuid4

from temporalio import activity

from replace_etcd.kubernetes.cluster import EVENT, POD, STATEFUL_SET, Kind, now_of
from replace_etcd.kubernetes.objects import Event, Pod, Resource
from replace_etcd.models.kinds import phases_of
from replace_etcd.models.notice import event_in_words
from replace_etcd.models.phase import Phase
from replace_etcd.models.phase_tables import WITHOUT_RESTORE
from replace_etcd.models.record import Record
from replace_etcd.models.result import Outcome, one_line
from replace_etcd.runs.toolbox import Toolbox

COMPONENT = "replace-etcd"
ANSWER_WITHIN = 5.0
LONGEST_MESSAGE = 1024  # the limit of events.k8s.io, which serves the same objects

WARNINGS = (Phase.HELD, Phase.ROLLING_BACK, Outcome.LEFT_INCOMPLETE, Outcome.INTERRUPTED, Outcome.ROLLED_BACK)
_sending: set[asyncio.Task[None]] = set()


def deserves_event(before: Record, now: Record) -> bool:
    """Whether a change of the record deserves an Event: a new phase, or a new reason for a hold.

    Entering and leaving `WAITING_FOR_NODE` gets no Event, because the node is usually free. A step that finds the node
    locked sends that Event itself.
    """
    if now.phase is Phase.HELD:  # the reason of a hold is written after its phase
        return now.reason != before.reason
    leaves_the_wait = (before.phase, now.phase) == (Phase.WAITING_FOR_NODE, Phase.PROTECTING)
    return now.phase not in (before.phase, Phase.WAITING_FOR_NODE) and not leaves_the_wait


def send_event(tools: Toolbox, record: Record, ended: Outcome | None = None) -> None:
    """Send an Event that the record has entered its phase, or that the replacement has ended; return at once."""
    target = record.any_target
    if target is None:
        return
    stage = ended or record.phase
    action = record.action or ""
    procedure_phases = WITHOUT_RESTORE.get(record.recovery.procedure) if record.recovery else None
    meaning = (procedure_phases or phases_of(action, record.phase)).meanings.get(stage)
    doing = (meaning and meaning.doing) or stage.value
    text = (f"ended: {event_in_words(ended, action)}" if ended else doing).format(
        replica=record.replica,
        node=record.node,
        member=record.member_id,
        reason=one_line(record.reason) or "?",
    )
    noun = record.kind.noun
    because = f": {record.reason}" if ended and record.reason else ""
    message = f"{noun} of {record.replica} {text}{because} ({record.workflow_id}, run {record.run_id})"
    kind = "Warning" if stage in WARNINGS else "Normal"
    reason = noun.capitalize() + "".join(word.capitalize() for word in stage.value.split("_"))
    metadata = {"name": target.stateful_set, "namespace": target.user_cluster, "uid": target.stateful_set_uid}
    _send_later(tools, _event(STATEFUL_SET, Resource({"metadata": metadata}), kind, reason, message))


def send_stop_event(tools: Toolbox, pod: Pod, why: str) -> None:
    """Send an Event that says why this pod is kept stopped; return at once."""
    _send_later(tools, _event(POD, pod, "Warning", "HeldForReplacement", why))


def _send_later(tools: Toolbox, event: Event) -> None:
    task = asyncio.create_task(_send(tools, event))
    _sending.add(task)
    task.add_done_callback(_sending.discard)


async def _send(tools: Toolbox, event: Event) -> None:
    try:
        stamp = now_of(tools.cluster).strftime("%Y-%m-%dT%H:%M:%SZ")
        event = event.with_fields({"firstTimestamp": stamp, "lastTimestamp": stamp})
        async with asyncio.timeout(ANSWER_WITHIN):
            await tools.cluster.create(EVENT, event, event.namespace)
    except Exception as error:
        activity.logger.debug(f"no Event was written: {error}")


def _event(about: Kind[Resource], subject: Resource, kind: str, reason: str, message: str) -> Event:
    manifest = {
        "apiVersion": EVENT.api_version,
        "kind": EVENT.kind,
        "metadata": {"name": f"{subject.name}.{uuid4().hex[:16]}", "namespace": subject.namespace},
        "involvedObject": {
            "apiVersion": about.api_version,
            "kind": about.kind,
            "name": subject.name,
            "namespace": subject.namespace,
            "uid": subject.uid,
        },
        "type": kind,
        "reason": reason,
        "message": message[:LONGEST_MESSAGE],
        "source": {"component": COMPONENT},
        "count": 1,
    }
    return Event(manifest)
