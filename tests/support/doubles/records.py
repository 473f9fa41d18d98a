"""Builds the record of a replacement in any phase."""

from datetime import UTC, datetime
from typing import Any

from replace_etcd.models.phase import Phase
from replace_etcd.models.record import Record
from tests.support.scripted.script import BACKUP, TARGET

NOW = datetime(2026, 7, 1, 12, 0, 30, tzinfo=UTC)
OLD, NEW = "b1", "d4"


def record(phase: Phase = Phase.CLEANING, **changes: Any) -> Record:
    made = Record(
        temporal_cluster_id="temporal-1",
        temporal_namespace="default",
        workflow_id="replace-etcd.user-cluster-1",
        first_run_id="run-1",
        run_id="run-1",
        generation=7,
        phase=phase,
        furthest=phase,
        until=NOW,
        started_at=NOW,
        updated_at=NOW,
        replica="kube-etcd-1",
        node="node-2",
        member_id=OLD,
        target=TARGET,
        backup=BACKUP,
    )
    return made.model_copy(update=changes)
