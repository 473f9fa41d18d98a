"""The released names of the activities, the models, and the code that the activities share."""

import functools
import re
from datetime import timedelta
from importlib import import_module
from typing import Any

from replace_etcd.runtime.aliases import Function, OldNames, refiled, renaming


async def _with_living_owners(self: Any, manifest: Any) -> Any:
    budgets = import_module("replace_etcd.kubernetes.edits.disruption_budget")
    return await budgets.with_existing_owners(self._tools.cluster, manifest)


async def _strategy_back(self: Any, attempt: Any, pins: Any) -> Any:
    template = import_module("replace_etcd.etcd.template").StatefulSetTemplate(self._tools)
    return await template.restore_strategy(attempt, pins)


async def _compare_history(self: Any, candidate: Any, newest: Any) -> Any:
    witness = import_module("replace_etcd.recovery.restore.witness").VolumeWitness
    histories = import_module("replace_etcd.etcd.histories")
    names = {candidate.name, newest.name}
    if len(names & self.files.keys()) < 2:
        return candidate
    found = await histories.compare(*(witness(self.files[name], self.volumes[name]) for name in names))
    return candidate.model_copy(update={"has_other_history": found.relation is histories.Relation.ANOTHER})


async def prefetch(etcd: Any, place: Any, questions: Any) -> Any:
    """The returned client now computes each hash on demand."""
    return await etcd.prefetch(place, questions)


async def _save_snapshot(self: Any, endpoint: str, size: int = 0) -> None:
    await self.begin(endpoint)
    await self.finish(endpoint, size)


async def _snapshot_status(self: Any) -> Any:
    """3.6 has `snapshot status` in etcdutl only, 3.4 in etcdctl only."""
    script = 'tool=$(command -v etcdutl || echo etcdctl); exec "$tool" snapshot status "$1" -w json'
    status = await self._shell("snapshot status", script, self.path, seconds=3600)
    return await self.size(), import_module("replace_etcd.snapshot.file").parse_snapshot_status(status)


def _commit_index(self: Any) -> int:
    """The index that etcd has logged when it started on the copy."""
    found = re.search(rb"newRaft .*? commit: (\d+)", self._log)
    return int(found[1]) if found else 0


def _by_hand(self: Any, place: Any, pod: str, arguments: list[str]) -> str:
    return str(self.command_by_hand(place, pod, arguments))


def _refusal(self: Any, transfer: Any, db_size: int) -> str:
    return str(self.reserve(transfer, db_size) or "")


def _is_needless(plan: Any) -> bool:
    """Whether the only reason to refuse is that no member has failed."""
    remedies = [check.remedy for check in plan.refusals]
    return remedies == ["nothing is to be replaced: every member answers"]


def _options_in_seconds(init: Function) -> Function:
    """The options of a step had seconds, and up to 0.3.0 they named its compensations."""

    def released(  # noqa: PLR0917 - the released order
        self: Any,
        input: Any,
        attempt: float,
        total: float | None = None,
        limit: str = "",
        waits: bool = False,
        interruptible: bool = False,
        gives_back: bool = False,
        priority: int = 3,
        undo: tuple[str, ...] = (),
        summary: Any = "",
    ) -> None:
        def timeout(seconds: float) -> Any:
            duration = timedelta(seconds=seconds)
            return (
                import_module("replace_etcd.steps.step").RequestLimit(limit, duration) if limit else duration
            )

        timeouts = timeout(attempt), None if total is None else timeout(total), None
        init(self, input, *timeouts, waits, interruptible, gives_back, priority, summary)
        vars(self)["undo"] = undo

    @functools.wraps(released)
    def adapted(self: Any, *args: Any, **kwargs: Any) -> None:
        (init if "start_to_close_timeout" in kwargs else released)(self, *args, **kwargs)

    return adapted


def _seconds(timeout: Any) -> float | None:
    """The seconds of a step's timeout, without the request's limit."""
    return None if timeout is None else getattr(timeout, "plus", timeout).total_seconds()


NAMES = OldNames(
    moved={
        **refiled("activities", {"etcd": "keyspace survivors"}),
        **refiled(
            "replace_etcd",
            {
                "runtime": "backoff certificates gather logs node_list process token_bucket worker_probe",
                "temporal": "replacements runs search_attributes task_queues",
            },
        ),
        **refiled(
            "replace_etcd.kubernetes",
            {
                "kubernetes.client": (
                    "admin_access admin_cluster api_server connection credentials exec_plugin identity kubeconfig"
                    " oidc websocket"
                ),
                "kubernetes.edits": (
                    "cordon disruption_budget drain field_owners flag_copy headless_service patches stateful_set"
                ),
                "kubernetes.placement": "nodes scheduling storage",
                "kubernetes.pods": "client_pod member_pods trial_pod utility_pod",
                "kubernetes.shapes": (
                    "certificate_volumes config_maps data_directory etcdctl_access flag_in_config_map hosted_etcd"
                    " known_shapes pod_template"
                ),
            },
        ),
        **refiled(
            "replace_etcd.recovery",
            {
                "recovery.restore": "examination only_copy source source_snapshot witness",
                "recovery.volumes": "files opened_copy volume",
            },
        ),
        "replace_etcd.recovery.departed": "replace_etcd.recovery.members.operations",
        "replace_etcd.recovery.findings": "replace_etcd.recovery.restore.plan replace_etcd.recovery.need",
        "replace_etcd.recovery.choice": "replace_etcd.recovery.restore.ranking",
        "activities.announcing": "replace_etcd.record.events",
        "activities.asking_again": "replace_etcd.runtime.backoff",
        "activities.drain": "replace_etcd.kubernetes.edits.drain",
        "activities.eviction": "replace_etcd.kubernetes.edits.drain",
        "activities.fencing": "replace_etcd.record.fence",
        "activities.fleet_stop": "replace_etcd.kubernetes.fleet_stop",
        "activities.guarded_patch": "replace_etcd.kubernetes.edits.patches",
        "activities.old_data": "activities.data_directory",
        "activities.recheck": "replace_etcd.preflight.recheck",
        "activities.recovery_learners": "activities.recovery_departed",
        "activities.recovery_pods": "activities.recovery_workloads",
        "activities.recovery_record": "activities.record",
        "activities.recovery_source": "activities.recovery_data",
        "activities.recovery_verification": "activities.recovery_cluster",
        "activities.replacement_record": "activities.record",
        "activities.replacement_runs": "activities.runs",
        "activities.side_by_side": "replace_etcd.runtime.gather",
        "activities.snapshot_in_pod": "replace_etcd.snapshot.in_pod",
        "activities.snapshot_on_worker": "replace_etcd.snapshot.on_worker",
        "activities.standing_edit": "activities.stateful_set",
        "activities.step": "replace_etcd.steps.step replace_etcd.steps.toolbox",
        "activities.survey": "activities.etcd_health",
        "activities.template_guard": "activities.stateful_set",
        "activities.volume_claim": "activities.dead_node",
        "replace_etcd.answers": "replace_etcd.models.answers replace_etcd.runs.answers"
        " replace_etcd.temporal.admin_clusters",
        **refiled("replace_etcd", {"kubernetes": "cluster", "models": "errors", "steps": "step toolbox"}),
        **refiled("replace_etcd.diagnosis", {"diagnosis.evidence": "etcd_log etcd_messages pod"}),
        "replace_etcd.diagnosis.evidence": "replace_etcd.observation.value",
        "replace_etcd.kubernetes.shapes.variables": "replace_etcd.kubernetes.shapes.config_maps",
        "replace_etcd.models.addition": "replace_etcd.models.recovery",
        "replace_etcd.survey.hosted_etcds": "replace_etcd.preflight.template",
        "replace_etcd.etcd": "replace_etcd.etcd.etcdctl",
        "replace_etcd.etcd.answers": "replace_etcd.etcd.command_results",
        "replace_etcd.etcd.at_once": "replace_etcd.etcd.client",
        "replace_etcd.field_owners": "replace_etcd.kubernetes.edits.field_owners",
        "replace_etcd.file_stamp": "replace_etcd.temporal.encryption_keys",
        "replace_etcd.kubernetes.answers": "replace_etcd.kubernetes.client.responses",
        "replace_etcd.kubernetes.connecting": "replace_etcd.kubernetes.client.connection_errors",
        "replace_etcd.kubernetes.eviction": "replace_etcd.kubernetes.edits.drain",
        "replace_etcd.kubernetes.missing_pod": "replace_etcd.diagnosis.advice.outside_template",
        "replace_etcd.kubernetes.probes": "replace_etcd.preflight.stateful_set.new_member",
        "replace_etcd.kubernetes.proxies": "replace_etcd.runtime.sessions",
        "replace_etcd.kubernetes.sessions": "replace_etcd.runtime.sessions",
        "replace_etcd.kubernetes.user_cluster": "replace_etcd.preflight.user_cluster",
        "replace_etcd.kubernetes.variables": "replace_etcd.kubernetes.shapes.config_maps",
        "replace_etcd.kubernetes_answers": "replace_etcd.kubernetes.client.responses",
        "replace_etcd.kubernetes_cluster": "replace_etcd.kubernetes.client.admin_cluster",
        "replace_etcd.leaving": "replace_etcd.runtime.process",
        "replace_etcd.models.addition_steps": "replace_etcd.models.recovery_steps",
        "replace_etcd.models.diagnosis": "replace_etcd.models.doctor",
        "replace_etcd.models.near": "replace_etcd.models.invalid",
        "replace_etcd.models.orders": "replace_etcd.models.steps",
        "replace_etcd.models.plan": "replace_etcd.models.target",
        "replace_etcd.models.restoring": "replace_etcd.models.janitor",
        "replace_etcd.narration": "replace_etcd.runs.web_ui",
        "replace_etcd.pod_template": "replace_etcd.kubernetes.shapes.pod_template",
        "replace_etcd.quorum": "replace_etcd.etcd.quorum",
        "replace_etcd.receivers": "replace_etcd.audit.receivers",
        "replace_etcd.released_modules": "replace_etcd.compat replace_etcd.runtime.aliases",
        "replace_etcd.scheduling": "replace_etcd.kubernetes.placement.scheduling",
        "replace_etcd.snapshot": "replace_etcd.snapshot.file",
        "replace_etcd.user_cluster": "replace_etcd.preflight.user_cluster",
        "replace_etcd.utility_pod": "replace_etcd.kubernetes.pods.utility_pod",
    },
    renamed={
        "activities.recovery_pods": {"RecoveryPodActivities": "RecoveryWorkloadActivities"},
        "activities.stateful_set": {"GuardActivities": "HoldActivities"},
        "activities.verification": {"what_is_not_healthy": "health_problems"},
        "replace_etcd.models.errors": {
            "CutOff": "ConnectionLost",
            "Moved": "PreconditionFailed",
            "MoreToPutBack": "EarlierChangesUnknown",
            "LATE": "ALWAYS_FINAL",
        },
        "replace_etcd.etcd.answers": {"words_of": "error_message"},
        "replace_etcd.etcd.at_once": {"answers_in": "split_results"},
        "replace_etcd.etcd.command_results": {"Answer": "CommandOutcome", "AnswerKind": "OutcomeKind"},
        "replace_etcd.etcd.etcdctl": {"who_answered": "answering_member_id"},
        "replace_etcd.etcd.health": dict.fromkeys(
            ("having_asked_and_hashed", "prefetch_with_hashes"), "replace_etcd.compat.activities.prefetch"
        ),
        "replace_etcd.etcd.joining": {"how_far": "describe_lag"},
        "replace_etcd.etcd.keyspace": {"hash_like": "hash_at_revision_of"},
        "replace_etcd.etcd.removal": {"find_out": "determine_outcome"},
        "replace_etcd.kubernetes.connecting": {"in_words": "explain_connection_errors"},
        "replace_etcd.kubernetes.flag_copy": {
            "keep_copy": "ensure_flag_copy",
            "give_up_copy": "release_flag_copy",
        },
        "replace_etcd.kubernetes.headless_service": {
            "names_all_pods": "replace_etcd.compat.plain_json.publishes_all_pods",
            "name_all_pods": "publish_all_pods",
            "name_ready_pods": "restore_headless_service",
        },
        "replace_etcd.kubernetes.probes": {
            "seconds_of": "probe_deadline_seconds",
            "described": "describe_probe",
        },
        "replace_etcd.kubernetes.sessions": {"session_by": "create_session"},
        "replace_etcd.kubernetes.stateful_set": {
            "must_be_pinned": "must_match_target",
            "flag_back": "flag_restoring_patch",
            "strategy_back": "strategy_restoring_patch",
        },
        "replace_etcd.logs": {"LoggedError": "temporalio.exceptions.ApplicationError"},
        "replace_etcd.models.discovery": {"Discovered": "DiscoveryResult", "WayBack": "JoinMethod"},
        "replace_etcd.models.doctor": {
            "DiagnosisRequest": "DoctorRequest",
            "Diagnosed": "DoctorResult",
            "Diagnosis": "DoctorReport",
        },
        "replace_etcd.models.failed_replicas": {
            "ReplicaTold": "ReplicaEvent",
            "RunningQuestion": "RunningQuery",
        },
        "replace_etcd.models.janitor": {
            "TakeOverOrder": "TakeOverInput",
            "ProtectOrder": "ProtectInput",
            "Verdict": "JanitorAction",
        },
        "replace_etcd.models.notice": {"Asks": "WaitReason"},
        "replace_etcd.models.request": {"Word": "SignedReason"},
        "replace_etcd.models.steps": {
            "Order": "StepInput",
            "PdbOrder": "BudgetInput",
            "WatchOrder": "WatchInput",
            "DeletionOrder": "BudgetDeletionInput",
            "EvictionOrder": "EvictionInput",
            "UncordonOrder": "UncordonInput",
            "SnapshotOrder": "SnapshotInput",
            "DrainOrder": "DrainInput",
            "UtilityPodOrder": "UtilityPodInput",
            "NewMemberOrder": "NewMemberInput",
            "NodeDownOrder": "NodeDownInput",
            "HoldOrder": "HoldInput",
            "ClosingOrder": "ClosingInput",
            "AuditOrder": "AuditInput",
            "NoticeOrder": "NoticeInput",
            "RunQuestion": "RunReference",
            "Done": "StepResult",
            "Recalled": "EarlierChanges",
            "Left": "LeftInPlace",
            "Preflighted": "PreflightResult",
        },
        "replace_etcd.models.survey": {"Surveyed": "SurveyResult"},
        "replace_etcd.models.target": {"Pins": "ReplacementTarget"},
        "replace_etcd.diagnosis.evidence": {"Evidence": "replace_etcd.observation.value.Observation"},
        "replace_etcd.process": {"leave_with": "run_and_exit"},
        "replace_etcd.record.config_map": {"pinned_fields": "target_fields"},
        "replace_etcd.record.events": {"is_news": "deserves_event"},
        "replace_etcd.released_modules": {"ReleasedModules": "replace_etcd.compat.Hook"},
        "replace_etcd.snapshot.on_worker": {"Arrival": "Transfer", "Arrivals": "Transfers"},
        "replace_etcd.survey.many_etcds": {"OneSurvey": "EtcdSurvey"},
    },
    members={
        "activities.pod_disruption_budget.PodDisruptionBudgetActivities": {
            "with_living_owners": _with_living_owners
        },
        "activities.stateful_set.StatefulSetActivities": {"strategy_back": _strategy_back},
        "replace_etcd.etcd.client.EtcdClient": {
            "by_hand": _by_hand,
            "having_asked": "prefetch",
            "having_asked_through": "prefetch_through",
            "known_answer": "prefetched_result",
        },
        "replace_etcd.etcd.progress.Progress": {"must_go_on": "must_be_progressing"},
        "replace_etcd.kubernetes.shapes.known_shapes.KnownShape": {
            "way_back": "join_method",
            "own_way": "own_remedy",
        },
        "replace_etcd.models.Successor": {"heir_of": "previous_run_ids"},
        "replace_etcd.models.discovery.HostedEtcd": {"way_back": "join_method", "own_way": "own_remedy"},
        "replace_etcd.models.janitor.TakenOver": {"pins": "target"},
        "replace_etcd.models.plan.Plan": {"pins": "target", "is_needless": property(_is_needless)},
        "replace_etcd.models.record.Record": {"pins": "target"},
        "replace_etcd.models.request.ReplacementRequest": {"drain_mode": "drain"},
        "replace_etcd.models.steps.EarlierChanges": {"pins": "target", "way_back": "can_roll_back"},
        "replace_etcd.models.steps.Fence": {
            "every_way_back": "restores_all_changes",
            "goes_on": "continues_earlier_run",
        },
        "replace_etcd.models.steps.StepInput": {"pins": "target"},
        "replace_etcd.models.target.ReplacementTarget": {"in_its_turn": "follows_earlier_removal"},
        "replace_etcd.record.fence.Attempt": {"look": "peek", "hold": "check_before_change"},
        "replace_etcd.recovery.volumes.opened_copy.OpenedCopy": {"commit_index": property(_commit_index)},
        "replace_etcd.recovery.restore.source.Reader": {"compare_history": _compare_history},
        "replace_etcd.snapshot.file.TrailingChecksum": {
            "is_there": "is_present",
            "holds": "is_valid",
            "whole": "sha256",
        },
        "replace_etcd.snapshot.in_pod.SnapshotInPod": {
            "look": _snapshot_status,
            "status": _snapshot_status,
            "make_room": "clean_up",
            "save": _save_snapshot,
        },
        "replace_etcd.local.server.Server": {"hold": "attach"},
        "replace_etcd.snapshot.on_worker.Transfer": {"to_come": "missing"},
        "replace_etcd.snapshot.on_worker.Transfers": {"refusal": renaming(arrival="transfer")(_refusal)},
        "replace_etcd.steps.step.StepOptions": {
            "order": "input",
            "attempt": property(lambda self: _seconds(self.start_to_close_timeout)),
            "total": property(lambda self: _seconds(self.retry_for or self.schedule_to_close_timeout)),
            "limit": property(lambda self: getattr(self.start_to_close_timeout, "name", "")),
            "gives_back": property(lambda self: self.restores),
            "undo": property(lambda self: vars(self)["undo"]),
        },
        "workflows.engine.activities.Timeouts": {"attempt": "start_to_close", "total": "schedule_to_close"},
    },
    classes_with_keywords=(
        "activities.audit_log.AuditActivities",
        "activities.data_directory.DataDirectoryActivities",
        "activities.dead_node.DeadNodeActivities",
        "activities.etcd_members.EtcdMemberActivities",
        "activities.janitor.JanitorActivities",
        "activities.node.NodeActivities",
        "activities.notifications.NotificationActivities",
        "activities.pod_disruption_budget.PodDisruptionBudgetActivities",
        "activities.record.RecordActivities",
        "activities.restart.RestartActivities",
        "activities.snapshot.SnapshotActivities",
        "activities.stateful_set.StatefulSetActivities",
        "activities.stateful_set.HoldActivities",
        "activities.utility_pod.UtilityPodActivities",
        "activities.verification.VerificationActivities",
        "activities.dead_node.VolumeClaimActivities",
        "replace_etcd.etcd.client.EtcdClient",
        "replace_etcd.etcd.client_pod.ClientPod",
        "replace_etcd.etcd.survivors.Survivors",
        "replace_etcd.etcd.template.StatefulSetTemplate",
        "replace_etcd.kubernetes.edits.drain.Drain",
        "replace_etcd.record.fence.Attempt",
        "replace_etcd.snapshot.in_pod.SnapshotInPod",
        "replace_etcd.snapshot.on_worker.SnapshotOnWorker",
        "replace_etcd.snapshot.on_worker.Transfers",
    ),
    adapters={
        "replace_etcd.kubernetes.client.admin_cluster": {
            "KubernetesCluster.__init__": renaming(configuration="target")
        },
        "replace_etcd.models.failed_replicas": {"digest": renaming(pins="target")},
        "replace_etcd.steps.step": {"StepOptions.__init__": _options_in_seconds},
    },
)
