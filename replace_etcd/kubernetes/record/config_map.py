"""Builds the ConfigMap that stores the record and its manual instructions."""

from typing import Any

from replace_etcd.kubernetes.cluster import now_of
from replace_etcd.kubernetes.objects import ConfigMap
from replace_etcd.kubernetes.record.by_hand import instructions
from replace_etcd.models.phase import further
from replace_etcd.models.record import Record
from replace_etcd.models.recovery import Target
from replace_etcd.models.recovery_steps import FencedInput
from replace_etcd.runs.toolbox import Toolbox


def new_record(tools: Toolbox, input: FencedInput) -> ConfigMap:
    """Return the ConfigMap manifest of a new record for the run and step in `input`."""
    now = now_of(tools.cluster)
    fence = input.fence
    target = input.target
    record = Record(
        temporal_cluster_id=tools.temporal.cluster_id,
        temporal_namespace=tools.temporal.namespace,
        workflow_id=fence.workflow_id,
        first_run_id=fence.first_run_id,
        run_id=fence.run_id,
        generation=fence.generation,
        phase=fence.phase,
        furthest=further(fence.furthest, fence.phase),
        until=now,
        started_at=now,
        updated_at=now,
        previous_run_ids=fence.previous_run_ids,
        **target_fields(target),
    )
    metadata = {"name": tools.settings.record, "namespace": target.user_cluster}
    return ConfigMap(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": record_data(tools, record)}
    )


def target_fields(target: Target) -> dict[str, Any]:
    """Return the record's fields that come from the target. Each step rewrites them, since the pod may have moved."""
    return target.record_fields


def record_data(tools: Toolbox, record: Record) -> dict[str, str]:
    """Return the data of the ConfigMap: the record, and the instructions for its phase."""
    signed = record.model_copy(update={"held_by": tools.temporal.owner})  # only the holder writes the record
    return signed.model_copy(update={"by_hand": instructions(signed, tools.settings)}).to_data()
