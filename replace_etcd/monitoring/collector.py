"""Keeps the gauges up to date for as long as the worker runs."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

import structlog
from temporalio.client import Client
from temporalio.runtime import Runtime

from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.monitoring.drills import DrillMetrics
from replace_etcd.monitoring.etcd_clusters import EtcdClusterMetrics
from replace_etcd.monitoring.gauges import Gauge, Gauges, Reading
from replace_etcd.monitoring.replacements import ReplacementMetrics

REPLACEMENTS_SECONDS = 30.0
ETCD_CLUSTERS_SECONDS = 120.0
AUDIT_SECONDS = 60.0
DRILLS_SECONDS = 60.0
AUDIT_UNWRITABLE = Gauge(
    "replace_etcd_audit_unwritable",
    "1 if this worker has tried in vain to write to the audit database, else 0.",
)
READ_AT = Gauge(
    "replace_etcd_read_timestamp_seconds",
    "When the other metrics were last read: from Temporal, by a survey of etcd clusters, or by a trial of the audit.",
    "source",
    ("replacements", "etcd_clusters", "audit", "drills"),
)


@asynccontextmanager
async def collecting(
    client: Client, task_queue: str, runtime: Runtime | None, audit: AuditKeeper | None = None
) -> AsyncIterator[None]:
    """Refresh all gauges periodically while the block runs; do nothing if there is no runtime that serves metrics."""
    if runtime is None:
        yield
        return
    collector = Collector(Gauges(runtime.metric_meter, task_queue))
    replacements, clusters = ReplacementMetrics(client, task_queue), EtcdClusterMetrics(client, task_queue)
    drills = DrillMetrics(client, task_queue, audit)
    tasks = [
        asyncio.create_task(collector.repeat("audit", partial(_read_audit, audit), AUDIT_SECONDS)),
        asyncio.create_task(collector.repeat("replacements", replacements.read, REPLACEMENTS_SECONDS)),
        asyncio.create_task(collector.repeat("etcd_clusters", clusters.read, ETCD_CLUSTERS_SECONDS)),
        asyncio.create_task(collector.repeat("drills", drills.read, DRILLS_SECONDS)),
    ]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _read_audit(audit: AuditKeeper | None) -> Reading:
    return {AUDIT_UNWRITABLE: {"": float(bool(audit and await audit.why_unwritable()))}}


class Collector:
    """Refreshes gauges and records the time of each refresh; an error stops neither the worker nor the next refresh."""

    def __init__(self, gauges: Gauges) -> None:
        self._gauges = gauges
        self._read_at = dict.fromkeys(READ_AT.values, time.time())
        """The time of each source's last successful read; until the first one, the time of the worker's start."""

    async def repeat(self, source: str, read: Callable[[], Awaitable[Reading]], interval: float) -> None:
        """Read the source now, and then at each multiple of the interval.

        The multiples are those of the clock, so that all workers read at the same time and share one survey.
        """
        while True:
            try:
                self._gauges.set(await read())
            except Exception as error:
                structlog.get_logger().warning("metrics were not read", source=source, reason=str(error))
            else:
                self._read_at[source] = time.time()
                self._gauges.set({READ_AT: self._read_at})
            await asyncio.sleep(interval - time.time() % interval)
