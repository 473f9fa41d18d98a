"""The composition root: settings -> clients -> activities -> Worker. Run it with `replace-etcd worker`."""

import asyncio
import gc
import os
import resource
import signal
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext, suppress
from datetime import timedelta
from functools import partial
from types import MethodType
from typing import Any

import structlog
from pydantic import ValidationError
from temporalio.client import Client
from temporalio.service import RPCError
from temporalio.worker import Interceptor, PollerBehaviorAutoscaling, UnsandboxedWorkflowRunner, Worker

from activities.engine.audit_log import AuditActivities
from activities.engine.janitor import JanitorActivities
from activities.engine.notifications import NotificationActivities
from activities.engine.record import RecordActivities, RecoveryRecordActivities
from activities.engine.runs import ReplacementRunActivities, RunActivities
from activities.inspections.doctor import DoctorActivities
from activities.inspections.etcd_clusters import DiscoveryActivities, SurveyActivities
from activities.recovery.cluster import RecoveryMemberActivities, RecoveryVerificationActivities
from activities.recovery.data import RecoveryDataActivities, RecoverySourceActivities
from activities.recovery.departed import RecoveryDepartedActivities, RecoveryLearnerActivities
from activities.recovery.held_back import RecoveryHeldBackActivities
from activities.recovery.password import RecoveryPasswordActivities, RecoveryPasswordPlanActivities
from activities.recovery.peer_urls import RecoveryPeerUrlActivities
from activities.recovery.planning import (
    RecoveryConfirmationActivities,
    RecoveryPlanActivities,
    RepairPlanActivities,
)
from activities.recovery.repair_restarts import RepairRestartActivities
from activities.recovery.repair_space import RepairSpaceActivities
from activities.recovery.repair_template import RepairTemplateActivities
from activities.recovery.workloads import RecoveryWorkloadActivities
from activities.replacement.data_directory import DataDirectoryActivities, OldDataActivities
from activities.replacement.dead_node import DeadNodeActivities, VolumeClaimActivities
from activities.replacement.drill import DrillActivities
from activities.replacement.etcd_members import EtcdMemberActivities
from activities.replacement.in_place import InPlaceActivities
from activities.replacement.learner_pod import LearnerPodActivities
from activities.replacement.new_volume import NewVolumeActivities
from activities.replacement.node import NodeActivities
from activities.replacement.pod_disruption_budget import PodDisruptionBudgetActivities
from activities.replacement.preflight import PreflightActivities
from activities.replacement.replica_pod import ReplicaPodActivities
from activities.replacement.restart import RestartActivities
from activities.replacement.snapshot import SnapshotActivities
from activities.replacement.stateful_set import HoldActivities, StatefulSetActivities
from activities.replacement.utility_pod import UtilityPodActivities
from activities.replacement.verification import VerificationActivities
from activities.replacement.whole_etcd import WholeEtcdActivities
from replace_etcd.audit.acting_user import ActingUser
from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.audit.receivers import Receivers
from replace_etcd.etcd.snapshot import retention
from replace_etcd.kubernetes.client import admin_cluster
from replace_etcd.kubernetes.cluster import AdminCluster
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.invalid import invalid_setting
from replace_etcd.runs.step import options_of
from replace_etcd.runs.step_errors import StepErrors
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.runtime import logs
from replace_etcd.runtime.gather import first_of
from replace_etcd.runtime.process import YOUNG_OBJECTS, run_and_exit
from replace_etcd.runtime.token_bucket import TokenBucket
from replace_etcd.settings import Settings
from replace_etcd.shared_worker import unknown_variables, upkeep
from replace_etcd.shared_worker.monitoring.collector import collecting
from replace_etcd.shared_worker.monitoring.gauges import serve_metrics
from replace_etcd.shared_worker.monitoring.probe import WorkerProbe
from replace_etcd.temporal import access_control, replacements, service
from replace_etcd.temporal.names import waits_of
from replace_etcd.temporal.other_formats import IDENTITY_SUFFIX, OtherFormats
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
ACTIVITIES: dict[type, list[Callable[..., Any]]] = {
    PreflightActivities: [PreflightActivities.preflight],
    RecordActivities: [
        RecordActivities.claim_replacement_record,
        RecordActivities.close_replacement_record,
        RecordActivities.delete_replacement_record,
    ],
    PodDisruptionBudgetActivities: [
        PodDisruptionBudgetActivities.back_up_pod_disruption_budget,
        PodDisruptionBudgetActivities.protect_survivors,
        PodDisruptionBudgetActivities.restore_pod_disruption_budget,
    ],
    StatefulSetActivities: [
        StatefulSetActivities.join_existing_on_delete,
        StatefulSetActivities.restore_initial_cluster_state,
        StatefulSetActivities.restore_update_strategy,
        StatefulSetActivities.restore_flag_and_strategy,
    ],
    NodeActivities: [
        NodeActivities.take_node,
        NodeActivities.cordon_node,
        NodeActivities.uncordon_node,
        NodeActivities.let_survivors_start,
        NodeActivities.watch_failed_member,
        NodeActivities.evict_failed_pod,
        NodeActivities.drain_node,
        NodeActivities.wait_until_failed_pod_is_gone,
    ],
    UtilityPodActivities: [UtilityPodActivities.create_utility_pod, UtilityPodActivities.delete_utility_pod],
    EtcdMemberActivities: [
        EtcdMemberActivities.remove_member,
        EtcdMemberActivities.disarm_alarm_of_removed_member,
        EtcdMemberActivities.settle_removal,
        EtcdMemberActivities.recall_what_was_begun,
        EtcdMemberActivities.add_member,
        EtcdMemberActivities.promote_member,
        EtcdMemberActivities.wait_for_voter,
    ],
    DataDirectoryActivities: [DataDirectoryActivities.clean_data_directory],
    OldDataActivities: [OldDataActivities.delete_old_data],
    NewVolumeActivities: [
        NewVolumeActivities.try_new_volume,
        NewVolumeActivities.discard_new_volume,
        NewVolumeActivities.move_leadership,
    ],
    VolumeClaimActivities: [VolumeClaimActivities.release_volume_claim],
    ReplicaPodActivities: [
        ReplicaPodActivities.stop_rollouts,
        ReplicaPodActivities.recreate_failed_pod,
        ReplicaPodActivities.adopt_replaced_pod,
    ],
    InPlaceActivities: [
        InPlaceActivities.hold_failed_pod,
        InPlaceActivities.remove_other_members,
        InPlaceActivities.run_learner,
        InPlaceActivities.hand_over_member,
        InPlaceActivities.restore_service,
        InPlaceActivities.release_failed_pod,
    ],
    LearnerPodActivities: [LearnerPodActivities.create_learner_pod, LearnerPodActivities.delete_learner_pod],
    WholeEtcdActivities: [WholeEtcdActivities.look_after_etcd, WholeEtcdActivities.let_go_of_deleted_etcd],
    RestartActivities: [
        RestartActivities.restart_replaced_pod,
        RestartActivities.replace_pod_with_wrong_flag,
    ],
    VerificationActivities: [
        VerificationActivities.verify_replacement,
        VerificationActivities.compare_members,
    ],
    SnapshotActivities: [SnapshotActivities.take_snapshot, SnapshotActivities.copy_snapshot],
    HoldActivities: [HoldActivities.note_hold, HoldActivities.stand_guard],
    DeadNodeActivities: [
        DeadNodeActivities.taint_dead_node,
        DeadNodeActivities.delete_pod_of_dead_node,
        DeadNodeActivities.wait_for_moved_pod,
    ],
    RunActivities: [RunActivities.request_cancellation, RunActivities.examine_reset],
    RecoveryPlanActivities: [RecoveryPlanActivities.plan_recovery],
    RecoveryConfirmationActivities: [RecoveryConfirmationActivities.confirm_recovery_plan],
    RecoveryRecordActivities: [
        RecoveryRecordActivities.claim_recovery_record,
        RecoveryRecordActivities.note_recovery_reason,
        RecoveryRecordActivities.delete_recovery_record,
    ],
    RecoverySourceActivities: [
        RecoverySourceActivities.examine_data,
        RecoverySourceActivities.find_kept_data,
        RecoverySourceActivities.search_for_earlier_data,
        RecoverySourceActivities.confirm_lost_quorum,
        RecoverySourceActivities.confirm_source,
    ],
    RecoveryDataActivities: [
        RecoveryDataActivities.keep_source_snapshot,
        RecoveryDataActivities.restore_beside_old_data,
        RecoveryDataActivities.find_switched_volumes,
        RecoveryDataActivities.switch_data,
        RecoveryDataActivities.discard_restored_data,
        RecoveryDataActivities.delete_kept_data,
    ],
    RecoveryMemberActivities: [RecoveryMemberActivities.observe_members],
    RecoveryWorkloadActivities: [
        RecoveryWorkloadActivities.stop_clients,
        RecoveryWorkloadActivities.start_clients,
        RecoveryWorkloadActivities.stop_members,
        RecoveryWorkloadActivities.start_members,
        RecoveryWorkloadActivities.renew_lost_volumes,
        RecoveryWorkloadActivities.delete_recovery_pods,
    ],
    RecoveryVerificationActivities: [RecoveryVerificationActivities.verify_recovery],
    RecoveryDepartedActivities: [
        RecoveryDepartedActivities.examine_departed_data,
        RecoveryDepartedActivities.stop_departed_pods,
        RecoveryDepartedActivities.confirm_departed_data,
        RecoveryDepartedActivities.release_departed_pods,
    ],
    RecoveryLearnerActivities: [
        RecoveryLearnerActivities.add_learner,
        RecoveryLearnerActivities.start_learner,
        RecoveryLearnerActivities.promote_learner,
        RecoveryLearnerActivities.hand_over_added_member,
        RecoveryLearnerActivities.verify_added_members,
        RecoveryLearnerActivities.remove_learner,
    ],
    RecoveryHeldBackActivities: [
        RecoveryHeldBackActivities.start_held_back_pods,
        RecoveryHeldBackActivities.restore_service_of_members,
    ],
    RecoveryPeerUrlActivities: [
        RecoveryPeerUrlActivities.update_peer_urls,
        RecoveryPeerUrlActivities.block_etcd,
        RecoveryPeerUrlActivities.unblock_etcd,
    ],
    RecoveryPasswordPlanActivities: [RecoveryPasswordPlanActivities.examine_password],
    RecoveryPasswordActivities: [
        RecoveryPasswordActivities.set_root_password,
        RecoveryPasswordActivities.delete_removal_markers,
        RecoveryPasswordActivities.restart_with_password,
        RecoveryPasswordActivities.verify_password,
    ],
    RepairTemplateActivities: [
        RepairTemplateActivities.change_template,
        RepairTemplateActivities.resume_rollouts,
        RepairTemplateActivities.take_change_back,
    ],
    RepairPlanActivities: [RepairPlanActivities.examine_repair],
    RepairRestartActivities: [
        RepairRestartActivities.restart_stuck_members,
        RepairRestartActivities.restart_member,
        RepairRestartActivities.plan_return_of_members,
        RepairRestartActivities.verify_repair,
    ],
    RepairSpaceActivities: [
        RepairSpaceActivities.keep_history,
        RepairSpaceActivities.compact_history,
        RepairSpaceActivities.defragment_member,
        RepairSpaceActivities.disarm_space_alarm,
    ],
    JanitorActivities: [
        JanitorActivities.find_interrupted_replacements,
        JanitorActivities.take_over_record,
        JanitorActivities.take_over_recovery,
        JanitorActivities.protect_stuck_replacement,
    ],
    DrillActivities: [DrillActivities.drill],
    DoctorActivities: [DoctorActivities.diagnose],
    DiscoveryActivities: [DiscoveryActivities.discover_etcd],
    SurveyActivities: [SurveyActivities.survey_etcd],
    AuditActivities: [AuditActivities.append_audit_events, AuditActivities.check_approval],
    NotificationActivities: [NotificationActivities.send_notification],
    ReplacementRunActivities: [
        ReplacementRunActivities.find_running_replacements,
        ReplacementRunActivities.wait_for_replacement,
    ],
}
STEPS = tuple(group for group in ACTIVITIES if group is not ReplacementRunActivities)
"""The groups that need only a `Toolbox`."""
SCHEDULE_RETRY_SECONDS = 5.0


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
    activities = [MethodType(method, group) for group in groups for method in ACTIVITIES[type(group)]]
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


async def serve(
    client: Client,
    cluster: AdminCluster,
    settings: Settings,
    stop: asyncio.Event,
    interceptors: Sequence[Interceptor] = (),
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
        tools = await toolbox_of(client, cluster, settings)
        async with working(client, tools, interceptors):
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


async def run(settings: Settings, interceptors: Sequence[Interceptor] = ()) -> None:
    """Check that Temporal and the API server respond, then run the worker until SIGTERM or SIGINT."""
    log = structlog.get_logger()
    runtime = serve_metrics(settings.metrics_address) if settings.metrics_address else None
    client = await service.connect(runtime or logs.temporal_runtime(), compresses=settings.compress_history)
    for lack in await service.prepare_namespace(client):
        log.warning("a check of Temporal warns", check=lack.name, reason=lack.evidence, remedy=lack.remedy)
    if not settings.temporal_is_protected:
        await access_control.require(client)
    limit = TokenBucket(settings.api_qps, settings.api_burst)
    cluster = await admin_cluster.connect(os.environ.get("KUBECONFIG"), settings.context, limit)
    try:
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
            await serve(client, cluster, settings, stop, interceptors, kubernetes=version)
    finally:
        await cluster.close()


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


def main() -> int:
    """Run the worker; return 0 after a stop signal, or 2 if a setting is invalid or a server cannot be used."""
    logs.start()
    for warning in unknown_variables.warnings_about(os.environ):
        structlog.get_logger().warning(warning)
    try:
        settings = Settings()
    except ValidationError as error:
        structlog.get_logger().error("worker cannot start", reason=invalid_setting(error))
        return 2
    _allow_open_files()
    gc.freeze()  # imported modules live forever, so the garbage collector need not scan them
    gc.set_threshold(YOUNG_OBJECTS)  # also for a program that calls this function without `run_and_exit`
    try:
        with suppress(KeyboardInterrupt), _traces(settings) as traces:
            asyncio.run(run(settings, traces))
    except (service.NotReady, admin_cluster.ConfigException, ReplacementError) as error:
        structlog.get_logger().error("worker cannot start", reason=str(error))
        return 2
    return 0


def _traces(settings: Settings) -> AbstractContextManager[Sequence[Interceptor]]:
    if not settings.traces:
        return nullcontext(())
    try:
        from replace_etcd.shared_worker.monitoring.traces import sending_traces  # noqa: PLC0415 - its packages are an extra
    except ImportError as error:
        raise ReplacementError(
            f"REPLACE_ETCD_TRACES needs {error.name}: install replace-etcd again, with the extra traces"
        ) from error
    return sending_traces()


def _allow_open_files() -> None:
    """Raise the open file limit to its maximum: each waiting step keeps a connection, and the default is often 1024."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


if __name__ == "__main__":
    run_and_exit(main)
