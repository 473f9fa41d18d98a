"""Finds the time of each namespace's last drill that has passed.

Temporal may forget a weekly drill before the next one, and a worker need not have an audit. So a worker reads the audit
once, follows Temporal from then on, and forgets nothing while it runs.
"""

from datetime import datetime

import structlog
from temporalio.client import Client

from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.models import drill
from replace_etcd.monitoring.gauges import Gauge, Reading
from replace_etcd.temporal.any_id import literal
from replace_etcd.temporal.search_attributes import USER_CLUSTER

PASSED_AT = Gauge(
    "replace_etcd_drill_passed_timestamp_seconds",
    "When a drill has last passed in this namespace.",
    "user_cluster",
    values=(),
)
MOST_LISTED = 1000


class DrillMetrics:
    """Reads the metric of the drills on one task queue."""

    def __init__(self, client: Client, task_queue: str, audit: AuditKeeper | None) -> None:
        self._client = client
        self._task_queue = task_queue
        self._unread_audit = audit
        self._passed_at: dict[str, float] = {}

    async def read(self) -> Reading:
        """Return the times. Only a drill that passes completes its workflow."""
        await self._read_audit_once()
        query = f"WorkflowType = '{drill.WORKFLOW_TYPE}' AND TaskQueue = {literal(self._task_queue)}"
        passed = self._client.list_workflows(f"{query} AND ExecutionStatus = 'Completed'", limit=MOST_LISTED)
        async for run in passed:
            if (user_cluster := run.typed_search_attributes.get(USER_CLUSTER)) and run.close_time:
                self._note(user_cluster, run.close_time)
        return {PASSED_AT: dict(self._passed_at)}

    async def _read_audit_once(self) -> None:
        if self._unread_audit is None:
            return
        from replace_etcd.audit.store import AuditUnavailable  # noqa: PLC0415 - SQLAlchemy is slow to import

        try:
            for user_cluster, at in (await self._unread_audit.passed_drills()).items():
                self._note(user_cluster, at)
        except AuditUnavailable as error:
            structlog.get_logger().warning("the metrics lack the drills of the audit", reason=str(error))
        else:
            self._unread_audit = None

    def _note(self, user_cluster: str, at: datetime) -> None:
        self._passed_at[user_cluster] = max(at.timestamp(), self._passed_at.get(user_cluster, 0.0))
