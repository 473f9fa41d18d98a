"""The composition root: settings -> clients -> activities -> Worker. Run it with `replace-etcd worker`."""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import partial
from typing import Any

from pydantic import ValidationError
from temporalio.client import Client
from temporalio.worker import Interceptor, PollerBehaviorAutoscaling, UnsandboxedWorkflowRunner, Worker

from activities import engine, inspections, recovery, replacement
from activities.fleet import ReplacementRunActivities
from replace_etcd.audit.acting_user import ActingUser
from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.audit.receivers import Receivers
from replace_etcd.kubernetes.client import admin_cluster
from replace_etcd.kubernetes.cluster import AdminCluster
from replace_etcd.runs.step import options_of, steps_of
from replace_etcd.runs.step_errors import StepErrors
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.runtime import logs
from replace_etcd.runtime.process import run_and_exit
from replace_etcd.runtime.token_bucket import TokenBucket
from replace_etcd.settings import Settings
from replace_etcd.shared_worker import process, serving
from replace_etcd.shared_worker.monitoring.gauges import serve_metrics
from replace_etcd.temporal import service
from replace_etcd.temporal.names import waits_of
from replace_etcd.temporal.other_formats import IDENTITY_SUFFIX
from replace_etcd.version import __version__
from workflows.drill_etcd import DrillEtcd
from workflows.engine.delivery import DeliverAudit
from workflows.inspections import DiagnoseWorker, DiscoverEtcd, SurveyEtcd
from workflows.recover_etcd import RecoverEtcd
from workflows.replace_etcd_replica import ReplaceEtcdReplica
from workflows.replace_failed_replicas import ReplaceFailedReplicas
from workflows.restore_interrupted import RestoreInterruptedReplacement

WORKFLOWS = [
    ReplaceEtcdReplica,
    ReplaceFailedReplicas,
    RecoverEtcd,
    DrillEtcd,
    RestoreInterruptedReplacement,
    DiagnoseWorker,
    DiscoverEtcd,
    SurveyEtcd,
    DeliverAudit,
]
STEPS = (*replacement.ACTIVITIES, *recovery.ACTIVITIES, *engine.ACTIVITIES, *inspections.ACTIVITIES)
"""The classes of activities that need only a `Toolbox`."""


@asynccontextmanager
async def working(
    client: Client, tools: Toolbox, interceptors: Sequence[Interceptor] = ()
) -> AsyncIterator[None]:
    """Run the Temporal workers of the main task queue and of the queue for long waits (`StepOptions.waits`)."""
    settings = tools.settings
    of_runs = ReplacementRunActivities(
        client, settings.admin_cluster, needs_verified_approval=settings.only_verified_approvals
    )
    groups = [*(kind(tools) for kind in STEPS), of_runs]
    activities = [activity for group in groups for activity in steps_of(group)]
    if isinstance(tools.cluster, admin_cluster.KubernetesCluster):  # only the real client has a user
        interceptors = [*interceptors, ActingUser(tools.cluster.own_user.name)]
    common: dict[str, Any] = {
        "interceptors": [StepErrors(), *interceptors, logs.StepLogs()],
        # By default the SDK hashes the code of every imported module, which delays each local command.
        "build_id": __version__,
        "identity": client.identity + IDENTITY_SUFFIX,
        # Cancellation reaches an activity through its heartbeats, which by default are throttled for 8 of 10 seconds.
        "max_heartbeat_throttle_interval": timedelta(seconds=2),
        "graceful_shutdown_timeout": timedelta(seconds=settings.graceful_shutdown_seconds),
    }
    steps = Worker(
        client,
        task_queue=settings.task_queue,
        workflows=WORKFLOWS,
        activities=activities,
        # Only the tests run the workflows in Temporal's sandbox, which detects non-determinism. The sandbox costs CPU
        # time for each task and payload, and reimports the workflow's modules for each run.
        workflow_runner=UnsandboxedWorkflowRunner(),
        max_concurrent_activities=settings.max_concurrent_activities,
        # With too few pollers, workflow tasks queue up, and the priorities of the steps have no effect on those.
        workflow_task_poller_behavior=PollerBehaviorAutoscaling(minimum=2, initial=5, maximum=50),
        workflow_failure_exception_types=[ValidationError],
        **common,
    )
    waits = Worker(
        client,
        task_queue=waits_of(settings.task_queue),
        activities=[activity for activity in activities if options_of(activity).waits],
        max_concurrent_activities=settings.max_concurrent_waits,
        **common,
    )
    async with waits, steps:
        try:
            yield
        finally:  # concurrently: each shutdown may take the whole grace period
            await asyncio.gather(steps.shutdown(), waits.shutdown())


async def toolbox_of(client: Client, cluster: AdminCluster, settings: Settings, owner: str = "") -> Toolbox:
    """Build what the activities need. `owner` is the person whose command runs this worker in local mode."""
    identity = TemporalIdentity(await service.cluster_id(client), client.namespace, owner)
    runs = service.TemporalRuns(client, identity.cluster_id)
    return Toolbox(cluster, settings, identity, runs, AuditKeeper.of(settings), Receivers.of(settings))


@asynccontextmanager
async def shared_workers(
    client: Client, cluster: AdminCluster, settings: Settings, interceptors: Sequence[Interceptor] = ()
) -> AsyncIterator[None]:
    """Run the Temporal workers with new tools."""
    async with working(client, await toolbox_of(client, cluster, settings), interceptors):
        yield


async def run(settings: Settings, interceptors: Sequence[Interceptor] = ()) -> None:
    """Check that Temporal and the API server respond, then run the worker until SIGTERM or SIGINT."""
    runtime = serve_metrics(settings.metrics_address) if settings.metrics_address else None
    client = await serving.connect_to_temporal(settings, runtime)
    limit = TokenBucket(settings.api_qps, settings.api_burst)
    cluster = await admin_cluster.connect(os.environ.get("KUBECONFIG"), settings.context, limit)
    try:
        workers = partial(shared_workers, client, cluster, settings, interceptors)
        await serving.serve_until_signal(client, cluster, settings, runtime, workers)
    finally:
        await cluster.close()


def main() -> int:
    """Run the worker; return 0 after a stop signal, or 2 if a setting is invalid or a server cannot be used."""
    return process.exit_code_of(run)


if __name__ == "__main__":
    run_and_exit(main)
