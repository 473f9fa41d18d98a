"""Describes an unfinished replacement from the cluster alone, for a machine whose Temporal does not have the run."""

from dataclasses import dataclass

from replace_etcd.cluster import POD
from replace_etcd.diagnosis.unfinished import way_to_continue
from replace_etcd.kubernetes.edits.held_pod import FINALIZER, has_finalizer
from replace_etcd.models.failure import Failure
from replace_etcd.models.record import Record
from replace_etcd.record.letting_go import find_deleted
from replace_etcd.record.unfinished_replacement import readable_record
from replace_etcd.runs.situations import way_to_let_go
from replace_etcd.toolbox import Toolbox


@dataclass(frozen=True)
class Unfinished:
    """What a replacement has left in a namespace, and the command that continues."""

    record: Record | None
    account: Failure


async def find_unfinished(tools: Toolbox, namespace: str) -> Unfinished | None:
    """Return the replacement that has a record in the namespace, or has left a held pod in a deleted etcd."""
    record = await readable_record(tools, namespace)
    pods = await tools.cluster.find(POD, namespace)
    held = ", ".join(pod["metadata"]["name"] for pod in pods if has_finalizer(pod))
    if not (record or held):
        return None
    why_held = (
        f"the finalizer {FINALIZER} keeps {held} stopped until the new member is a voter" if held else ""
    )
    facts = Failure.of(_state_of(record) if record else "", why_held)
    if deleted := await find_deleted(tools, namespace):
        return Unfinished(record, Failure.of(deleted[0].why, facts).with_remedies(way_to_let_go(namespace)))
    replica = record.replica if record else held.partition(",")[0]
    return Unfinished(
        record, facts.with_remedies(way_to_continue(namespace, replica, record, may_ask_temporal=False))
    )


def _state_of(record: Record) -> str:
    whose = f"by {record.held_by} in local mode" if record.held_by else "in a shared Temporal"
    state = (
        f"has ended as {record.outcome.value}" if record.outcome else f"is in the phase {record.phase.value}"
    )
    when = f"{record.updated_at:%Y-%m-%d %H:%M:%S} UTC"
    return f"the replacement of {record.replica} {whose} {state}, and last wrote its record at {when}"
