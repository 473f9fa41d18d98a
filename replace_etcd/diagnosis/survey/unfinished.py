"""Describes an unfinished run from the cluster alone, for a machine whose Temporal does not have the run."""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass

from replace_etcd.diagnosis.evidence.unfinished_run import (
    if_temporal_is_lost,
    remedy_to_continue,
    remedy_to_take_over,
)
from replace_etcd.diagnosis.observation.reading import if_permitted
from replace_etcd.diagnosis.unfinished_recovery import how_to_continue
from replace_etcd.kubernetes.cluster import CONFIG_MAP, POD
from replace_etcd.kubernetes.edits.stopped_pod import FINALIZER, has_finalizer
from replace_etcd.kubernetes.nearby import OF_STATEFUL_SETS
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.record.letting_go import find_deleted
from replace_etcd.models import kinds
from replace_etcd.models.commands import ours
from replace_etcd.models.discovery import UnfinishedRun
from replace_etcd.models.errors import Forbidden, UnknownRecord
from replace_etcd.models.failure import Failure
from replace_etcd.models.phase import Phase
from replace_etcd.models.record import Record
from replace_etcd.models.remedy import Remedy
from replace_etcd.runs.situations import remedy_to_let_go
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.gather import gather
from replace_etcd.stored import record_from

SHOWN_FIELDS = {"workflow_id", "run_id", "started_at", "phase", "outcome", "held_by"}


@dataclass(frozen=True)
class Unfinished:
    """What a replacement or a recovery has left in a namespace, and the command that continues."""

    record: Record | None
    account: Failure

    @property
    def to_show(self) -> UnfinishedRun:
        """The run as it is shown, without the record's plan and backup."""
        fields = self.record.model_dump(mode="json", include=SHOWN_FIELDS) if self.record else {}
        return UnfinishedRun(recorded=fields, account=self.account)


async def find_unfinished(tools: Toolbox, namespace: str) -> Unfinished | None:
    """Return the run that has a record in the namespace, or has left a stopped pod in a deleted etcd.

    A recovery comes before a replacement, which cannot continue until that recovery has ended.
    """
    records = []
    for found in (await records_in(tools, [namespace], are_few=True))[namespace]:
        if isinstance(found, UnknownRecord):
            raise found
        records.append(found)
    record = max(records, key=lambda record: record.recovery is not None, default=None)
    pods = await tools.cluster.find(POD, namespace, labels=OF_STATEFUL_SETS)
    stopped = ", ".join(pod.name for pod in pods if has_finalizer(pod))
    if not (record or stopped):
        return None
    why_stopped = (
        f"the finalizer {FINALIZER} keeps {stopped} stopped until the new member is a voter"
        if stopped
        else ""
    )
    facts = Failure.of(_state_of(record) if record else "", why_stopped)
    if deleted := await find_deleted(tools, namespace):
        return Unfinished(
            record, Failure.of(deleted[0].why, facts).with_remedies(remedy_to_let_go(namespace))
        )
    if record and record.outcome is None:
        remedy = remedy_to_take_over(namespace, record)
    elif record and record.recovery:
        remedy = how_to_continue(namespace, record.recovery.stateful_set, record)
    else:
        remedy = remedy_to_continue(
            namespace, record.replica if record else stopped.partition(",")[0], record
        )
    return Unfinished(record, facts.with_remedies(remedy))


async def records_in(
    tools: Toolbox, namespaces: Collection[str], *, are_few: bool
) -> dict[str, list[Record | UnknownRecord]]:
    """Return the records of runs by namespace. For many namespaces, one listing finds those that have any."""
    found: dict[str, list[Record | UnknownRecord]] = {namespace: [] for namespace in namespaces}

    async def read(name: str, namespace: str) -> None:
        try:
            with suppress(Forbidden, KeyError, ValueError):
                if config_map := await tools.cluster.get(CONFIG_MAP, name, namespace):
                    found[namespace].append(record_from(config_map.data))
        except UnknownRecord as error:
            found[namespace].append(error)

    for name in (tools.settings.record + kind.record_suffix for kind in kinds.OF_ONE_ETCD):
        wanted = set(found)
        if wanted and not are_few:
            listed = await if_permitted(tools.cluster.find(CONFIG_MAP, fields=f"metadata.name={name}"))
            wanted &= {config_map.namespace for config_map in listed or []}
        await gather(*(read(name, namespace) for namespace in wanted))
    return found


def remedy_to_finish(stateful_set: StatefulSet, records: Collection[Record | UnknownRecord]) -> Remedy | None:
    """Return how a run is finished that still locks this etcd, although every member is healthy."""
    namespace, name = stateful_set.namespace, stateful_set.name
    for record in records:
        if isinstance(record, UnknownRecord):
            return record.failure.remedies[0].because(record.failure.cause)
        subject = record.recovery.stateful_set if record.recovery else record.replica
        if subject not in (name, *stateful_set.pod_names):
            continue
        if record.outcome is None and not record.held_by:
            run = f"the {record.kind.noun} of {subject}"
            state = "is held, and waits for a decision" if record.phase is Phase.HELD else "has not finished"
            remedy = Remedy.of(
                "see where the run stands", ours("status", record.workflow_id), why=f"{run} {state}"
            )
            return remedy.otherwise(if_temporal_is_lost(namespace, record))
        if record.recovery:
            return how_to_continue(namespace, name, record)
        return remedy_to_continue(namespace, record.replica, record)
    return None


def _state_of(record: Record) -> str:
    whose = f"by {record.held_by} in local mode" if record.held_by else "in a shared Temporal"
    state = (
        f"has ended as {record.outcome.value}" if record.outcome else f"is in the phase {record.phase.value}"
    )
    when = f"{record.updated_at:%Y-%m-%d %H:%M:%S} UTC"
    return f"the {record.kind.noun} of {record.replica} {whose} {state}, and last wrote its record at {when}"
