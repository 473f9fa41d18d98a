"""Keeps a shared worker serving until it is stopped, also across upgrades and the loss of Temporal's namespace."""

import asyncio
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial

import structlog
from temporalio.client import Client
from temporalio.runtime import Runtime
from temporalio.service import RPCError

from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.etcd.snapshot import retention
from replace_etcd.kubernetes.client.admin_cluster import KubernetesCluster
from replace_etcd.kubernetes.cluster import AdminCluster
from replace_etcd.runtime import logs
from replace_etcd.runtime.gather import first_of
from replace_etcd.settings import Settings
from replace_etcd.shared_worker import upkeep
from replace_etcd.shared_worker.monitoring.collector import collecting
from replace_etcd.shared_worker.monitoring.probe import WorkerProbe
from replace_etcd.temporal import access_control, replacements, service
from replace_etcd.temporal.other_formats import OtherFormats

SCHEDULE_RETRY_SECONDS = 5.0

type Workers = Callable[[], AbstractAsyncContextManager[None]]
"""Builds the tools and Temporal's workers anew, and runs the workers during a block."""


async def connect_to_temporal(settings: Settings, runtime: Runtime | None) -> Client:
    """Connect, prepare the namespace, and refuse a Temporal that admits everybody."""
    log = structlog.get_logger()
    client = await service.connect(runtime or logs.temporal_runtime(), compresses=settings.compress_history)
    for lack in await service.prepare_namespace(client):
        log.warning("a check of Temporal warns", check=lack.name, reason=lack.evidence, remedy=lack.remedy)
    if not settings.temporal_is_protected:
        await access_control.require(client)
    return client


async def serve_until_signal(
    client: Client, cluster: KubernetesCluster, settings: Settings, runtime: Runtime | None, workers: Workers
) -> None:
    """Check that the API server responds, then serve with the probes and the metrics until SIGTERM or SIGINT."""
    version = await cluster.version_for_identity()
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    has_worker = partial(replacements.has_worker, client, settings.task_queue)
    probe = WorkerProbe({"api_server": cluster.version_for_identity, "temporal": has_worker})
    async with (
        _checked_audit(settings) as audit,
        probe.serving(settings.probe_address),
        collecting(client, settings.task_queue, runtime, audit),
    ):
        await serve(client, cluster, settings, stop, workers, kubernetes=version)


async def serve(
    client: Client,
    cluster: AdminCluster,
    settings: Settings,
    stop: asyncio.Event,
    workers: Workers,
    *,
    kubernetes: str = "",
) -> None:
    """Work in a prepared namespace until `stop` is set, and begin again if Temporal loses that namespace.

    The workers and their tools are then built again: the steps of lost runs have to end, and new records have to name
    the new Temporal, or no other worker would recognize their runs.
    """
    log = structlog.get_logger()
    keeper = upkeep.Upkeep(client, settings)
    other_formats = OtherFormats(client, settings.task_queue)
    await first_of(stop.wait(), other_formats.wait_for_other_workers())
    while not stop.is_set():
        await other_formats.upgrade_once()  # first, so that this worker runs no step of an older run
        known_id = await upkeep.namespace_id(client)
        async with workers():
            has_schedule = await ensure_schedule(client, settings, stop)
            log.info(
                "worker ready",
                task_queue=settings.task_queue,
                kubernetes=kubernetes,
                namespace=client.namespace,
            )
            until_lost = keeper.until_lost(known_id, has_schedule=has_schedule)
            removing = retention.keep_removing(cluster, settings)
            await first_of(stop.wait(), until_lost, other_formats.keep_upgrading(), removing)
            if stop.is_set():
                log.info("worker stops", grace_seconds=settings.graceful_shutdown_seconds)
                return
            log.error(
                "Temporal has lost the namespace with its runs",
                namespace=client.namespace,
                remedy="run `replace-etcd diagnose`, which names the runs that have to be taken over",
            )
        await first_of(stop.wait(), keeper.until_prepared())


async def ensure_schedule(client: Client, settings: Settings, stop: asyncio.Event) -> bool:
    """Create or update the janitor's Schedule, with retries: Temporal rejects Schedules in its first minute.

    Return whether this worker has a Schedule to keep.
    """
    log, problem = structlog.get_logger(), None
    while not stop.is_set():
        try:
            problem = await service.ensure_schedule(
                client, settings.task_queue, settings.janitor_interval_seconds, settings.admin_cluster
            )
            break
        except RPCError as error:
            log.warning("the janitor's Schedule is not written yet", reason=error.message)
        with suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), SCHEDULE_RETRY_SECONDS)
    if problem:
        log.warning("no janitor looks after interrupted replacements", reason=problem)
    return bool(settings.janitor_interval_seconds) and not problem


@asynccontextmanager
async def _checked_audit(settings: Settings) -> AsyncIterator[AuditKeeper | None]:
    """Log if the audit cannot be written. The worker does not wait for that trial: a run in flight needs its worker."""
    if (audit := AuditKeeper.of(settings)) is None:
        yield None
        return

    async def check() -> None:
        if problem := await audit.why_unwritable():
            structlog.get_logger().error("the audit cannot be written", reason=problem)

    checking = asyncio.create_task(check())
    try:
        yield audit
    finally:
        checking.cancel()
        await audit.close()
