"""Every name of an earlier release that has changed since: modules, classes, functions, members and parameters.

No other module but `worker.py` knows such a name, and the product itself never uses them. docs/contract.md says which
names are public. This module is imported with the package, so it imports other modules only when an old method runs.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from importlib import import_module
from inspect import Parameter, signature
from pathlib import Path
from typing import Any

from replace_etcd.runtime.aliases import Adapter, Member, OldNames, ReleasedModules, renaming

REFILED = {
    "activities": {"etcd": "keyspace survivors"},
    "replace_etcd": {
        "runtime": "backoff certificates gather logs node_list process token_bucket worker_probe",
        "temporal": "replacements runs search_attributes task_queues",
    },
    "replace_etcd.by_hand": {"record.by_hand": "names shell steps"},
    "replace_etcd.cli": {"cli.commands": "api audit demo lab"},
    "replace_etcd.kubernetes": {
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
    "replace_etcd.preflight": {
        "preflight.credentials": "certificates rights",
        "preflight.members": "failed_member membership resume survivors",
        "preflight.pods": "drain placement",
        "preflight.stateful_set": "budget new_member rollout",
    },
}
"""For a package, the modules that have moved from it, under the same name, into each package of `replace_etcd`."""

MOVED = {
    "activities.announcing": "replace_etcd.record.events",
    "activities.asking_again": "replace_etcd.runtime.backoff",
    "activities.drain": "replace_etcd.kubernetes.edits.drain",
    "activities.eviction": "replace_etcd.kubernetes.edits.drain",
    "activities.fencing": "replace_etcd.record.fence",
    "activities.fleet_stop": "replace_etcd.kubernetes.fleet_stop",
    "activities.guarded_patch": "replace_etcd.kubernetes.edits.patches",
    "activities.old_data": "activities.data_directory",
    "activities.preflight_certificates": "replace_etcd.preflight.credentials.certificates",
    "activities.preflight_checks": "replace_etcd.preflight.state",
    "activities.preflight_cluster": "replace_etcd.preflight.objects",
    "activities.preflight_drain": "replace_etcd.preflight.pods.drain",
    "activities.preflight_etcd": "replace_etcd.preflight.etcd",
    "activities.preflight_node": "replace_etcd.preflight.node",
    "activities.preflight_place": "replace_etcd.preflight.pods.placement",
    "activities.preflight_resume": "replace_etcd.preflight.members.resume",
    "activities.preflight_rights": "replace_etcd.preflight.credentials.rights",
    "activities.preflight_starts": "replace_etcd.preflight.members.survivors",
    "activities.recheck": "replace_etcd.preflight.recheck",
    "activities.recovery_learners": "activities.recovery_departed",
    "activities.recovery_plan": "activities.recovery_cluster",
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
    "activities.step": "replace_etcd.step replace_etcd.toolbox",
    "activities.survey": "activities.etcd_health",
    "activities.template_guard": "activities.stateful_set",
    "activities.volume_claim": "activities.dead_node",
    "replace_etcd.answers": "replace_etcd.runs.answers replace_etcd.temporal.admin_clusters",
    "replace_etcd.api.alert_repetitions": "replace_etcd.api.alertmanager",
    "replace_etcd.api.answering": "replace_etcd.api.answer_routes",
    "replace_etcd.api.answers": "replace_etcd.api.answer_routes",
    "replace_etcd.api.calling": "replace_etcd.api.authentication",
    "replace_etcd.api.gate": "replace_etcd.api.middleware replace_etcd.api.authentication",
    "replace_etcd.api.health": "replace_etcd.api.probes",
    "replace_etcd.api.limits": "replace_etcd.api.middleware",
    "replace_etcd.api.pages": "replace_etcd.api.site.audit_pages",
    "replace_etcd.api.rate_limits": "replace_etcd.api.middleware",
    "replace_etcd.api.reading": "replace_etcd.api.state replace_etcd.api.lookup",
    "replace_etcd.api.recovery_routes": "replace_etcd.api.replacement_routes",
    "replace_etcd.api.serve": "replace_etcd.api.server",
    "replace_etcd.api.site.plan_start": "replace_etcd.api.site.run_pages",
    "replace_etcd.api.site.shown_run": "replace_etcd.runs.view",
    "replace_etcd.api.starting": "replace_etcd.api.idempotent_start",
    "replace_etcd.audit.importing": "replace_etcd.audit.history_import",
    "replace_etcd.by_hand": "replace_etcd.record.by_hand",
    "replace_etcd.by_hand.way_back": "replace_etcd.record.by_hand.rollback",
    "replace_etcd.by_hand.way_forward": "replace_etcd.record.by_hand.completion",
    "replace_etcd.cli.answering": "replace_etcd.cli.commands.answer",
    "replace_etcd.cli.answers": "replace_etcd.cli.commands.answer",
    "replace_etcd.cli.api_commands": "replace_etcd.cli.commands.api",
    "replace_etcd.cli.ask_worker": "replace_etcd.cli.connection",
    "replace_etcd.cli.audit_commands": "replace_etcd.cli.commands.audit",
    "replace_etcd.cli.commands.audit_tables": "replace_etcd.cli.render.audit",
    "replace_etcd.cli.commands.demo.report": "lab.demo.report",
    "replace_etcd.cli.commands.demo.run": "lab.demo.run",
    "replace_etcd.cli.commands.demo.system": "lab.demo.system",
    "replace_etcd.cli.commands.follow": "replace_etcd.cli.follow",
    "replace_etcd.cli.commands.start_failed": "replace_etcd.cli.commands.start",
    "replace_etcd.cli.completing": "replace_etcd.cli.completion",
    "replace_etcd.cli.demo.play": "lab.demo.run",
    "replace_etcd.cli.demo.report": "lab.demo.report",
    "replace_etcd.cli.demo.stage": "lab.demo.system",
    "replace_etcd.cli.demo.system": "lab.demo.system",
    "replace_etcd.cli.demo.worker": "lab.demo.system",
    "replace_etcd.cli.examining": "replace_etcd.cli.commands.doctor",
    "replace_etcd.cli.json_output": "replace_etcd.cli.render.json_output",
    "replace_etcd.cli.lab_commands": "replace_etcd.cli.commands.lab",
    "replace_etcd.cli.lab_extra": "replace_etcd.cli.commands.lab",
    "replace_etcd.cli.listing": "replace_etcd.cli.commands.list",
    "replace_etcd.cli.looking": "replace_etcd.cli.commands.status",
    "replace_etcd.cli.outage": "replace_etcd.cli.connection",
    "replace_etcd.cli.panels": "replace_etcd.cli.render.help",
    "replace_etcd.cli.plain_help": "replace_etcd.cli.render.help",
    "replace_etcd.cli.plan_view": "replace_etcd.cli.render.plan",
    "replace_etcd.cli.procedures": "replace_etcd.cli.questions replace_etcd.runs.phases",
    "replace_etcd.cli.replacement": "replace_etcd.cli.commands.start",
    "replace_etcd.cli.running": "replace_etcd.cli.exits",
    "replace_etcd.cli.runs": "replace_etcd.cli.commands.status",
    "replace_etcd.cli.showing": "replace_etcd.cli.render.replacements",
    "replace_etcd.cli.start": "replace_etcd.cli.commands.start replace_etcd.cli.commands.take_over",
    "replace_etcd.cli.status": (
        "replace_etcd.cli.commands.status"
        " replace_etcd.cli.commands.list"
        " replace_etcd.cli.commands.doctor"
        " replace_etcd.cli.commands.survey"
    ),
    "replace_etcd.cli.tables": "replace_etcd.cli.render.replacements",
    "replace_etcd.cli.taking_over": "replace_etcd.cli.commands.take_over",
    "replace_etcd.cli.temporal_options": "replace_etcd.cli.options",
    "replace_etcd.cli.views": "replace_etcd.cli.render.progress",
    "replace_etcd.diagnosis.evidence": "replace_etcd.observation.value",
    "replace_etcd.kubernetes.shapes.variables": "replace_etcd.kubernetes.shapes.config_maps",
    "replace_etcd.models.addition": "replace_etcd.models.recovery",
    "replace_etcd.monitoring.figures": "replace_etcd.monitoring.replacements",
    "replace_etcd.preflight.credentials.access_search": "replace_etcd.observation.access",
    "replace_etcd.preflight.credentials.etcd_access": "replace_etcd.observation.access",
    "replace_etcd.preflight.members.examination": "replace_etcd.observation.observe",
    "replace_etcd.preflight.recheck_new_pod": "replace_etcd.preflight.recheck",
    "replace_etcd.preflight.stateful_set.image_files": "replace_etcd.observation.files",
    "replace_etcd.preflight.stateful_set.lookup": "replace_etcd.observation.lookup",
    "replace_etcd.survey.hosted_etcds": "replace_etcd.preflight.template",
    "replace_etcd.etcd": "replace_etcd.etcd.etcdctl",
    "replace_etcd.etcd.answers": "replace_etcd.etcd.command_results",
    "replace_etcd.etcd.at_once": "replace_etcd.etcd.client",
    "replace_etcd.field_owners": "replace_etcd.kubernetes.edits.field_owners",
    "replace_etcd.file_stamp": "replace_etcd.temporal.encryption_keys",
    "replace_etcd.kubernetes.answers": "replace_etcd.kubernetes.client.responses",
    "replace_etcd.kubernetes.connecting": "replace_etcd.kubernetes.client.connection_errors",
    "replace_etcd.kubernetes.eviction": "replace_etcd.kubernetes.edits.drain",
    "replace_etcd.kubernetes.missing_pod": "replace_etcd.diagnosis.remedies",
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
    "replace_etcd.preflight.access": "replace_etcd.observation.access",
    "replace_etcd.preflight.client_pod": "replace_etcd.preflight.credentials.root_identity",
    "replace_etcd.preflight.commands": "replace_etcd.kubernetes.kubectl_commands",
    "replace_etcd.preflight.etcd_start": "replace_etcd.diagnosis.etcd_start",
    "replace_etcd.preflight.health": "replace_etcd.observation.observe",
    "replace_etcd.preflight.hosted_etcds": "replace_etcd.survey.hosted_etcds",
    "replace_etcd.preflight.managers": "replace_etcd.preflight.stateful_set.controllers",
    "replace_etcd.preflight.missing_pods": "replace_etcd.preflight.etcd",
    "replace_etcd.preflight.new_volume": "replace_etcd.preflight.storage.new_volume",
    "replace_etcd.preflight.one_survey": "replace_etcd.survey.many_etcds",
    "replace_etcd.preflight.recent_starts": "replace_etcd.preflight.members.survivors",
    "replace_etcd.preflight.survey": "replace_etcd.survey.conclusions",
    "replace_etcd.preflight.utility_image": "replace_etcd.kubernetes.pods.utility_image",
    "replace_etcd.preflight.versions": "replace_etcd.preflight.user_cluster",
    "replace_etcd.preflight.which_etcd": "replace_etcd.observation.lookup",
    "replace_etcd.preflight.who_replaces": "replace_etcd.preflight.stateful_set.controllers",
    "replace_etcd.quorum": "replace_etcd.etcd.quorum",
    "replace_etcd.receivers": "replace_etcd.audit.receivers",
    "replace_etcd.released_modules": "replace_etcd.compat replace_etcd.runtime.aliases",
    "replace_etcd.scheduling": "replace_etcd.kubernetes.placement.scheduling",
    "replace_etcd.snapshot": "replace_etcd.snapshot.file",
    "replace_etcd.temporal": "replace_etcd.temporal.service replace_etcd.temporal.described_runs",
    "replace_etcd.temporal.answer_commands": "replace_etcd.runs.answers replace_etcd.temporal.admin_clusters",
    "replace_etcd.temporal.answers": "replace_etcd.runs.answers replace_etcd.temporal.admin_clusters",
    "replace_etcd.temporal.compression": "replace_etcd.temporal.encryption",
    "replace_etcd.temporal.questions": "replace_etcd.temporal.worker_queries",
    "replace_etcd.user_cluster": "replace_etcd.preflight.user_cluster",
    "replace_etcd.utility_pod": "replace_etcd.kubernetes.pods.utility_pod",
    "workflows.chronicle": "workflows.engine.audit",
    "workflows.conversation": "workflows.engine.questions",
    "workflows.deliver_audit": "workflows.engine.delivery",
    "workflows.discover": "workflows.inspections",
    "workflows.doctor": "workflows.inspections",
    "workflows.endings": "workflows.engine.report",
    "workflows.engine.deleted_node": "workflows.engine.approval",
    "workflows.engine.failed_replicas": "workflows.fleet.replicas",
    "workflows.engine.input": "workflows.engine.answers",
    "workflows.engine.one_approval": "workflows.fleet.approval",
    "workflows.engine.recovery": "workflows.replacement.rollback",
    "workflows.engine.shown_question": "workflows.engine.answers",
    "workflows.options": "workflows.engine.activities",
    "workflows.recovery.addition": "workflows.recovery.add_members",
    "workflows.recovery.interrupted": "workflows.recovery.rollback",
    "workflows.recovery.procedure": "workflows.recovery.restore",
    "workflows.replacement.eviction": "workflows.replacement.removal",
    "workflows.replacement.member_removal": "workflows.replacement.removal",
    "workflows.replacement.new_volume": "workflows.replacement.removal",
    "workflows.replacement.recovery": "workflows.replacement.rollback",
    "workflows.replacement.todo": "workflows.replacement.run",
    "workflows.replacement.without_claim": "workflows.replacement.removal",
    "workflows.saga": "workflows.engine.steps workflows.engine.errors",
    "workflows.survey": "workflows.inspections",
    "workflows.survey_etcd": "workflows.inspections",
    "workflows.telling": "workflows.engine.delivery",
    "workflows.ways_back": "workflows.engine.compensations",
}
"""For a released module, the modules that have its contents today, separated by spaces."""
MOVED |= {
    f"{old}.{name}": f"replace_etcd.{new}.{name}"
    for old, into in REFILED.items()
    for new, names in into.items()
    for name in names.split()
}

RENAMED = {
    "activities.recovery_pods": {"RecoveryPodActivities": "RecoveryWorkloadActivities"},
    "activities.verification": {"what_is_not_healthy": "health_problems"},
    "replace_etcd.api.alert_repetitions": {"Repetitions": "AlertResultCache"},
    "replace_etcd.api.alertmanager": {"AlertsActed": "AlertResults", "Incident": "UserClusterAlerts"},
    "replace_etcd.api.alerts": {"Acted": "AlertResult"},
    "replace_etcd.api.answer_routes": {
        "Verdict": "ApprovalBody",
        "Reason": "ReasonBody",
        "Decision": "ResolveBody",
        "Answered": "AnswerResponse",
    },
    "replace_etcd.api.etcd_cluster_routes": {"Listing": "SurveyQuery"},
    "replace_etcd.api.gate": {"Gate": "ApiMiddleware"},
    "replace_etcd.api.health": {"Health": "ReadinessCheck"},
    "replace_etcd.api.idempotent_start": {"AlreadyRuns": "AlreadyRunningProblem", "Started": "StartResult"},
    "replace_etcd.api.limits": {"Rate": "RateLimits"},
    "replace_etcd.api.lookup": {"Found": "FoundRun", "find_story": "find_details"},
    "replace_etcd.api.pagerduty": {
        "Delivery": "PagerDutyWebhook",
        "Event": "PagerDutyEvent",
        "Incident": "PagerDutyIncident",
    },
    "replace_etcd.api.site.audit_pages": {"Shown": "PageQuery"},
    "replace_etcd.api.site.shown_run": {"ShownRun": "RunView"},
    "replace_etcd.api.replacement_routes": {"Begun": "StartResponse", "Listing": "ListQuery"},
    "replace_etcd.api.state": {"Replacement": "ReplacementState"},
    "replace_etcd.audit.idempotency": {"Remembered": "KeyEntry"},
    "replace_etcd.audit.importing": {"NoHistory": "InvalidHistory"},
    "replace_etcd.audit.log": {"Delivery": "DeliveryResult"},
    "replace_etcd.audit.store": {"Remembered": "KeyEntry"},
    "replace_etcd.audit.views": {"Story": "ReplacementDetails", "story_of": "details_of"},
    "replace_etcd.audit.year": {"Repeated": "RepeatedReplacement"},
    "replace_etcd.by_hand.way_back": {"WayBack": "Rollback"},
    "replace_etcd.by_hand.way_forward": {"WayForward": "Completion"},
    "replace_etcd.cli.audit": {"Wanted": "replace_etcd.compat.Wanted"},
    "replace_etcd.cli.commands.audit": {"migrate_schema": "migrate"},
    "replace_etcd.cli.commands.audit_tables": {"print_story": "print_details"},
    "replace_etcd.cli.commands.follow": {"report": "report_ending"},
    "replace_etcd.cli.demo.play": {"Scene": "DemoOptions"},
    "replace_etcd.cli.demo.stage": {"Stage": "DemoSystem"},
    "replace_etcd.cli.lab_extra": {"load": "require_lab"},
    "replace_etcd.cli.listing": {"Wanted": "Filters"},
    "replace_etcd.cli.outage": {"outlast": "retry_during_outage"},
    "replace_etcd.cli.running": {"run": "run_command"},
    "replace_etcd.errors": {
        "CutOff": "ConnectionLost",
        "Moved": "PreconditionFailed",
        "MoreToPutBack": "EarlierChangesUnknown",
        "LATE": "ALWAYS_FINAL",
    },
    "replace_etcd.etcd.answers": {"words_of": "error_message"},
    "replace_etcd.etcd.at_once": {"answers_in": "split_results"},
    "replace_etcd.etcd.command_results": {"Answer": "CommandOutcome", "AnswerKind": "OutcomeKind"},
    "replace_etcd.etcd.etcdctl": {"who_answered": "answering_member_id"},
    "replace_etcd.etcd.health": {"having_asked_and_hashed": "prefetch_with_hashes"},
    "replace_etcd.etcd.joining": {"how_far": "describe_lag"},
    "replace_etcd.etcd.keyspace": {"hash_like": "hash_at_revision_of"},
    "replace_etcd.etcd.removal": {"find_out": "determine_outcome"},
    "replace_etcd.kubernetes.connecting": {"in_words": "explain_connection_errors"},
    "replace_etcd.kubernetes.flag_copy": {
        "keep_copy": "ensure_flag_copy",
        "give_up_copy": "release_flag_copy",
    },
    "replace_etcd.kubernetes.headless_service": {
        "names_all_pods": "publishes_all_pods",
        "name_all_pods": "publish_all_pods",
        "name_ready_pods": "restore_headless_service",
    },
    "replace_etcd.kubernetes.probes": {"seconds_of": "probe_deadline_seconds", "described": "describe_probe"},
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
    "replace_etcd.models.failed_replicas": {"ReplicaTold": "ReplicaEvent", "RunningQuestion": "RunningQuery"},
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
    "replace_etcd.monitoring.etcd_clusters": {"EtcdClusters": "EtcdClusterMetrics"},
    "replace_etcd.monitoring.replacements": {"Replacements": "ReplacementMetrics"},
    "replace_etcd.diagnosis.evidence": {"Evidence": "Observation"},
    "replace_etcd.preflight.members.examination": {"Examination": "replace_etcd.compat.Examination"},
    "replace_etcd.preflight.access": {"by_another_endpoint": "try_other_accesses"},
    "replace_etcd.preflight.certificates": {"needed_for": "required_validity"},
    "replace_etcd.preflight.failed_member": {"listing": "describe_members"},
    "replace_etcd.preflight.placement": {"renewed": "describe_lease"},
    "replace_etcd.preflight.plan": {"pins_of": "target_of"},
    "replace_etcd.preflight.recheck": {
        "changes_for_good": "permanent_changes",
        "is_known": "is_planned_new_member",
    },
    "replace_etcd.preflight.recheck_new_pod": {"NewPodObjects": "replace_etcd.compat.NewPodObjects"},
    "replace_etcd.preflight.state": {"Looks": "PreflightState"},
    "replace_etcd.preflight.survey": {
        "is_asked_for": "matches_filters",
        "by_danger": "urgency_key",
        "cut": "truncate_to_payload",
    },
    "replace_etcd.process": {"leave_with": "run_and_exit"},
    "replace_etcd.record.config_map": {"pinned_fields": "target_fields"},
    "replace_etcd.record.events": {"is_news": "deserves_event"},
    "replace_etcd.released_modules": {"ReleasedModules": "replace_etcd.compat.Hook"},
    "replace_etcd.snapshot.on_worker": {"Arrival": "Transfer", "Arrivals": "Transfers"},
    "replace_etcd.runs.answers": {"Answer": "AnswerCommand"},
    "replace_etcd.survey.many_etcds": {"OneSurvey": "EtcdSurvey"},
    "replace_etcd.temporal.admin_clusters": {"is_of_another": "belongs_to_another_admin_cluster"},
    "replace_etcd.temporal.replacements": {
        "AlreadyRuns": "ReplacementAlreadyRunning",
        "Attempt": "AttemptStatus",
        "NotTaken": "AnswerRejected",
    },
    "replace_etcd.temporal.runs": {"UntoldEnd": "UnrecordedEnd"},
    "replace_etcd.temporal.service": {"see_to_schedule": "ensure_schedule"},
    "workflows.conversation": {
        "Conversation": "workflows.replace_etcd_replica.ReplaceEtcdReplica",
        "Question": "replace_etcd.compat.Question",
    },
    "workflows.endings": {"Endings": "workflows.replace_etcd_replica.ReplaceEtcdReplica"},
    "workflows.engine.activities": {"Patience": "Timeouts"},
    "workflows.engine.audit": {"Chronicle": "AuditTrail"},
    "workflows.engine.steps": {"Saga": "Steps"},
    "workflows.fleet.approval": {"OneApproval": "FleetApproval"},
    "workflows.replacement.rollback": {"Recovery": "Rollback"},
}
"""For a module, the released names in it, each with today's name; a name with dots is in another module."""

KEYWORDS = {
    "arrival": "transfer",
    "attempt": "permit",
    "described": "description",
    "heir_of": "previous_run_ids",
    "in_its_turn": "follows_earlier_removal",
    "meanwhile": "while_waiting",
    "order": "input",
    "pins": "target",
    "runs": "is_running",
    "sentence": "message",
    "who": "key",
    "word": "reason",
}
"""The released names of parameters, each with today's name."""

CLASSES_WITH_KEYWORDS = (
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
    "activities.stateful_set.GuardActivities",
    "activities.utility_pod.UtilityPodActivities",
    "activities.verification.VerificationActivities",
    "activities.dead_node.VolumeClaimActivities",
    "replace_etcd.api.middleware.RateLimits",
    "replace_etcd.cli.exits.CliError",
    "replace_etcd.etcd.client.EtcdClient",
    "replace_etcd.etcd.client_pod.ClientPod",
    "replace_etcd.etcd.survivors.Survivors",
    "replace_etcd.etcd.template.StatefulSetTemplate",
    "replace_etcd.kubernetes.edits.drain.Drain",
    "replace_etcd.record.by_hand.steps.Steps",
    "replace_etcd.record.fence.Attempt",
    "replace_etcd.snapshot.in_pod.SnapshotInPod",
    "replace_etcd.snapshot.on_worker.SnapshotOnWorker",
    "replace_etcd.snapshot.on_worker.Transfers",
    "replace_etcd.temporal.replacements.AnswerRejected",
    "workflows.engine.parent.Parent",
    "workflows.engine.removal.Removal",
    "workflows.engine.steps.Steps",
    "workflows.replacement.rollback.Rollback",
)
"""The classes whose methods have such parameters."""


@dataclass(frozen=True)
class Examination:
    """The answers of the members up to 0.3.0. Today's `Observation` is the evidence, and derives the other fields."""

    health: Any
    evidence: Any
    locked: list[str]


@dataclass
class NewPodObjects:
    """The objects of a recheck up to 0.3.0. Today's `PlannedObjects` is frozen, and may hold failed reads."""

    claim: dict[str, Any] = field(default_factory=dict)
    volume: dict[str, Any] | None = None
    node: dict[str, Any] = field(default_factory=dict)
    pods: list[dict[str, Any]] = field(default_factory=list)


@dataclass(frozen=True)
class Question:
    """The question of a run in 0.1.0, which did not know since when the run waits."""

    waiting_for: str
    choices: list[str]
    deadline: datetime
    why: str = ""


@dataclass(frozen=True)
class Wanted:
    """The options of `audit list` in 0.1.0. Today's `Filters` takes only keywords, and validates them."""

    user_cluster: str | None
    replica: str | None
    incident: str | None
    outcome: str | None
    since: datetime | None
    until: datetime | None
    plans: bool


class Hook(ReleasedModules):
    """The import hook with the tables of this module, which is what `ReleasedModules()` was in 0.2.0."""

    def __init__(self) -> None:
        super().__init__(OldNames(MOVED, RENAMED, MEMBERS, KEYWORDS, CLASSES_WITH_KEYWORDS, ADAPTERS))


class _Saga:
    """The methods of `workflows.saga.Saga`, for its successor `Steps`. A step now declares its input type itself."""

    def is_past_the_removal(self: Any) -> bool:
        return not self.can_roll_back

    def set_past_the_removal(self: Any, value: bool) -> None:
        if not value:
            self.member_removal.note_not_sent(follows_earlier_removal=False)
        elif self.can_roll_back:
            self.member_removal.note_sent()

    async def step(self: Any, activity: Any, _input_type: Any, summary: str, /, **fields: Any) -> Any:
        return await self.run(activity, summary, **fields)

    async def cross(self: Any, activity: Any, _input_type: Any, summary: str, /, **fields: Any) -> Any:
        return await self.run_point_of_no_return(activity, summary, **fields)

    async def settle(self: Any, activity: Any, order: Any, summary: str) -> Any:
        del order
        removing = import_module("replace_etcd.models.phase").Phase.REMOVING
        return await self.run_compensation(activity, summary, phase=removing)

    async def compensate(self: Any, activity: Any, _input_type: Any, summary: str, /, **fields: Any) -> Any:
        return await self.run_compensation(activity, summary, **fields)

    def undo_with(self: Any, activity: Any, _input_type: Any, _summary: str, /, **fields: Any) -> None:
        self.to_undo.add(activity.__name__)
        if "backup" in fields:
            _Saga.compensations(self).backup = fields["backup"]

    async def roll_back(self: Any) -> None:
        await _Saga.compensations(self).roll_back()

    async def rest_safely(self: Any, *, removed: bool) -> Any:
        return await _Saga.compensations(self).rest_safely(removed=removed)

    def compensations(self: Any) -> Any:
        created = import_module("workflows.engine.compensations").Compensations(self)
        return vars(self).setdefault("_saga_compensations", created)

    def start_guard(self: Any, activity: Any, order: Any, summary: str) -> Any:
        del order
        guard, self._saga_guard = self._start_guard(activity, summary)
        return guard

    async def end_guard(self: Any, guard: Any) -> None:
        guard.cancel()
        with suppress(import_module("temporalio.exceptions").ActivityError):
            await guard

    async def request_cancellation(self: Any, activity: Any) -> None:
        del activity
        await import_module("workflows.engine.report").request_cancellation()


async def _with_living_owners(self: Any, manifest: Any) -> Any:
    budgets = import_module("replace_etcd.kubernetes.edits.disruption_budget")
    return await budgets.with_existing_owners(self._tools.cluster, manifest)


async def _strategy_back(self: Any, attempt: Any, pins: Any) -> Any:
    template = import_module("replace_etcd.etcd.template").StatefulSetTemplate(self._tools)
    return await template.restore_strategy(attempt, pins)


async def _compare_history(self: Any, candidate: Any, newest: Any) -> Any:
    witness = import_module("replace_etcd.recovery.witness").VolumeWitness
    histories = import_module("replace_etcd.etcd.histories")
    names = {candidate.name, newest.name}
    if len(names & self.files.keys()) < 2:
        return candidate
    found = await histories.compare(*(witness(self.files[name], self.volumes[name]) for name in names))
    return candidate.model_copy(update={"has_other_history": found.relation is histories.Relation.ANOTHER})


def _commit_index(self: Any) -> int:
    """The index that etcd has logged when it started on the copy."""
    found = re.search(rb"newRaft .*? commit: (\d+)", self._log)
    return int(found[1]) if found else 0


MEMBERS: dict[str, dict[str, Member]] = {
    "activities.pod_disruption_budget.PodDisruptionBudgetActivities": {
        "with_living_owners": _with_living_owners
    },
    "activities.stateful_set.StatefulSetActivities": {"strategy_back": _strategy_back},
    "replace_etcd.runs.view.FoundRun": {"story": "details", "runs": "is_running"},
    "replace_etcd.api.metrics.Metrics": {"answered": "count_request", "page": "response"},
    "replace_etcd.api.probes.ReadinessCheck": {"look": "check"},
    "replace_etcd.cli.exits.CliError": {"sentence": property(str)},
    "replace_etcd.cli.render.progress.Narrator": {
        "elapsed": property(lambda self: self._clock() - self._began)
    },
    "replace_etcd.etcd.client.EtcdClient": {
        "having_asked": "prefetch",
        "having_asked_through": "prefetch_through",
        "known_answer": "prefetched_result",
    },
    "replace_etcd.etcd.progress.Progress": {"must_go_on": "must_be_progressing"},
    "replace_etcd.kubernetes.shapes.known_shapes.KnownShape": {"way_back": "join_method"},
    "replace_etcd.models.Successor": {"heir_of": "previous_run_ids"},
    "replace_etcd.models.discovery.HostedEtcd": {"way_back": "join_method"},
    "replace_etcd.models.janitor.TakenOver": {"pins": "target"},
    "replace_etcd.models.plan.Plan": {"pins": "target"},
    "replace_etcd.models.record.Record": {"pins": "target"},
    "replace_etcd.models.request.ReplacementRequest": {"drain_mode": "drain"},
    "replace_etcd.models.steps.EarlierChanges": {"pins": "target", "way_back": "can_roll_back"},
    "replace_etcd.models.steps.Fence": {
        "every_way_back": "restores_all_changes",
        "goes_on": "continues_earlier_run",
    },
    "replace_etcd.models.steps.StepInput": {"pins": "target"},
    "replace_etcd.models.target.ReplacementTarget": {"in_its_turn": "follows_earlier_removal"},
    "replace_etcd.preflight.state.PreflightState": {
        "in_its_turn": "follows_earlier_removal",
        "evidence": "observed",
        "etcd": property(
            lambda self: vars(self)["etcd"], lambda self, client: vars(self).update(etcd=client)
        ),
    },
    "replace_etcd.record.by_hand.completion.Completion": {
        "edit_stands": "check_edit",
        "patience": "wait_for_start",
        "drop_unstarted": "remove_unstarted",
        "flag_back": "restore_flag",
        "strategy_back": "restore_strategy",
    },
    "replace_etcd.record.by_hand.rollback.Rollback": {
        "still_a_member": "check_member_is_listed",
        "template_as_before": "restore_template",
        "pod_with_old_flag": "restore_pod",
    },
    "replace_etcd.record.by_hand.shell.Step": {"words": "explanation"},
    "replace_etcd.record.by_hand.steps.Steps": {"pins": "target", "no_utility_pod": "delete_utility_pod"},
    "replace_etcd.record.fence.Attempt": {"look": "peek", "hold": "check_before_change"},
    "replace_etcd.recovery.opened_copy.OpenedCopy": {"commit_index": property(_commit_index)},
    "replace_etcd.recovery.source.Reader": {"compare_history": _compare_history},
    "replace_etcd.snapshot.file.TrailingChecksum": {
        "is_there": "is_present",
        "holds": "is_valid",
        "whole": "sha256",
    },
    "replace_etcd.snapshot.in_pod.SnapshotInPod": {"look": "status", "make_room": "clean_up"},
    "replace_etcd.snapshot.on_worker.Transfer": {"to_come": "missing"},
    "replace_etcd.step.StepOptions": {"order": "input"},
    "replace_etcd.temporal.described_runs.TemporalRuns": {"untold_end": "unrecorded_end"},
    "replace_etcd.temporal.replacements.AnswerRejected": {"runs": "is_running"},
    "replace_etcd.temporal.runs.ReplacementRuns": {"untold_end": "unrecorded_end"},
    "workflows.engine.audit.AuditTrail": {
        "told": "event_count",
        "asks": "note_question",
        "ends": "note_result",
        "heard": "note_answer",
    },
    "workflows.engine.errors.StepFailed": {
        "is_late": "lost_lock",
        "forgets_what_was_begun": "lacks_earlier_changes",
        "lacks_room": "lacks_the_volume",
    },
    "workflows.engine.parent.Parent": {"tell": "notify"},
    "workflows.engine.removal.Removal": {"has_way_back": "can_roll_back"},
    "workflows.engine.steps.Steps": {
        "removal": "member_removal.state",
        "how_much_is_back": "rollback_summary",
        "knows_all_that_was_begun": "covers_earlier_runs",
        "pins": "target",
        "way_back": "can_roll_back",
        "steps": "done",
        "knows_every_way_back": "covers_earlier_runs",
        "look": "run_read_only",
        "past_the_point_of_no_return": property(_Saga.is_past_the_removal, _Saga.set_past_the_removal),
        "step": _Saga.step,
        "cross": _Saga.cross,
        "settle": _Saga.settle,
        "compensate": _Saga.compensate,
        "undo_with": _Saga.undo_with,
        "roll_back": _Saga.roll_back,
        "rest_safely": _Saga.rest_safely,
        "start_guard": _Saga.start_guard,
        "end_guard": _Saga.end_guard,
        "request_cancellation": _Saga.request_cancellation,
    },
    "workflows.fleet.replicas.FailedReplicas": {"hear": "note_event"},
    "workflows.replacement.run.Run": {"recovery": "rollback"},
}
"""For a class of today, the released names of its methods and fields, each with today's name or an implementation."""


Function = Callable[..., Any]

STATE_FIELDS = (
    "tools request findings stateful_set pods container etcdctl config_maps flag joins_by_itself is_reconciled"
    " pdb pdb_name service_to_widen etcd observed diagnosis members statuses survivors replica added_member_id"
    " follows_earlier_removal pods_without_member failed_member claim pod_volume certificates_secret"
    " certificate_volumes unread_certificates client_secret client_password_key client_endpoint trial_client"
    " clean_up data_path log_path removal_marker member_id_file node node_ready volume_can_move volume_to_leave"
    " free_volumes volume_is_lost drained workflow_id run_id record resume cordon_is_ours stray_utility_uid"
    " node_lease owner_not_read owner_is_missing asked_at asked_in_vain_at patient"
)
"""The arguments of `PreflightState` in the order of 0.3.0. Later fields are keywords."""


def _state_with_released_order(init: Function) -> Function:
    """An argument that is no field any more, such as the client `etcd`, becomes a plain attribute."""
    today = dict(signature(init).parameters)
    gone = [name for name in STATE_FIELDS.split() if name not in today]
    today |= {name: Parameter(name, Parameter.POSITIONAL_OR_KEYWORD, default=None) for name in gone}
    ordered = [today.pop(name) for name in ("self", *STATE_FIELDS.split())]
    later = [each.replace(kind=Parameter.KEYWORD_ONLY) for each in today.values()]
    released = signature(init).replace(parameters=[*ordered, *later])

    def adapted(self: Any, *args: Any, **kwargs: Any) -> None:
        given = released.bind(self, *args, **kwargs).arguments
        vars(self).update({name: given.pop(name, None) for name in gone})
        init(**given)

    vars(adapted)["__signature__"] = released
    return adapted


def _server_with_descriptor(init: Function) -> Function:
    """Release 0.3.0 took a descriptor of the directory instead of the socket's path, and no version."""

    def adapted(self: Any, directory: Path, socket: Path | int, program: Path, version: str = "") -> None:
        if isinstance(socket, int):
            server = import_module("replace_etcd.local.server")
            short = server.DESCRIPTORS / str(socket)
            socket = (short if short.exists() else directory) / server.server_host.SOCKET
        init(self, directory, socket, program, version)

    return renaming(descriptor="socket")(adapted)


def _asker_as_protocol(init: Function) -> Function:
    """`Asker` was a protocol in 0.3.0, so a subclass passes no arguments, and has its own state."""

    def adapted(self: Any, audit: Any = None, changed: Any = None) -> None:
        if audit is not None:
            init(self, audit, changed)

    return adapted


def _bind_with_target(bind: Function) -> Function:
    """Release 0.1.0 took the whole target instead of the replica's name."""

    def adapted(self: Any, replica: Any) -> None:
        bind(self, getattr(replica, "replica", replica))

    return renaming(pins="replica")(adapted)


_UPDATE = renaming(approval="data", reason="data", resolution="data", word="data")
_ANSWERS = ("approve", "decline", "resolve", "confirm_node_down")

ADAPTERS: dict[str, dict[str, Adapter]] = {
    "replace_etcd.kubernetes.client.admin_cluster": {
        "KubernetesCluster.__init__": renaming(configuration="target")
    },
    "replace_etcd.local.server": {"Server.__init__": _server_with_descriptor},
    "replace_etcd.models.failed_replicas": {"digest": renaming(pins="target")},
    "replace_etcd.preflight.state": {"PreflightState.__init__": _state_with_released_order},
    "workflows.engine.audit": {
        "AuditTrail.bind": _bind_with_target,
        "AuditTrail.note_answer": renaming(word="answer"),
    },
    "workflows.engine.questions": {"Asker.__init__": _asker_as_protocol},
    "workflows.replace_etcd_replica": {
        f"ReplaceEtcdReplica.{name}": _UPDATE for name in (*_ANSWERS, "abort")
    },
    "workflows.replace_failed_replicas": {f"ReplaceFailedReplicas.{name}": _UPDATE for name in _ANSWERS},
}
"""For a module of today, the functions and methods whose released arguments `KEYWORDS` cannot translate."""


def install() -> None:
    """Make the released names importable."""
    Hook().install()
