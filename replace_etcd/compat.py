"""Every name of an earlier release that has changed since: modules, classes, methods and fields.

No other module knows these names, and the product itself never uses them. `replace_etcd/__init__.py` installs an import
hook that adds them to a module right after the module is loaded. tests/compatibility/README.md says what is public.
"""

import functools
import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

MOVED = {
    "activities.announcing": "replace_etcd.record.events",
    "activities.asking_again": "replace_etcd.runtime.backoff",
    "activities.drain": "replace_etcd.kubernetes.edits.drain",
    "activities.eviction": "replace_etcd.kubernetes.edits.eviction",
    "activities.fencing": "replace_etcd.record.fence",
    "activities.fleet_stop": "replace_etcd.kubernetes.fleet_stop",
    "activities.guarded_patch": "replace_etcd.kubernetes.edits.patches",
    "activities.keyspace": "replace_etcd.etcd.keyspace",
    "activities.preflight_certificates": "replace_etcd.preflight.credentials.certificates",
    "activities.preflight_checks": "replace_etcd.preflight.state",
    "activities.preflight_cluster": "replace_etcd.preflight.objects",
    "activities.preflight_drain": "replace_etcd.preflight.pods.drain",
    "activities.preflight_etcd": "replace_etcd.preflight.etcd",
    "activities.preflight_node": "replace_etcd.preflight.node",
    "activities.preflight_place": "replace_etcd.preflight.pods.placement",
    "activities.preflight_resume": "replace_etcd.preflight.members.resume",
    "activities.preflight_rights": "replace_etcd.preflight.credentials.rights",
    "activities.preflight_starts": "replace_etcd.preflight.members.recent_starts",
    "activities.recheck": "replace_etcd.preflight.recheck",
    "activities.side_by_side": "replace_etcd.runtime.gather",
    "activities.snapshot_in_pod": "replace_etcd.snapshot.in_pod",
    "activities.snapshot_on_worker": "replace_etcd.snapshot.on_worker",
    "activities.standing_edit": "activities.template_guard",
    "activities.step": "replace_etcd.step replace_etcd.toolbox",
    "activities.survey": "activities.etcd_health",
    "activities.survivors": "replace_etcd.etcd.survivors",
    "replace_etcd.api.answers": "replace_etcd.api.answer_routes",
    "replace_etcd.backoff": "replace_etcd.runtime.backoff",
    "replace_etcd.certificates": "replace_etcd.runtime.certificates",
    "replace_etcd.cli.answers": "replace_etcd.cli.commands.answer",
    "replace_etcd.cli.api": "replace_etcd.cli.commands.api",
    "replace_etcd.cli.ask_worker": "replace_etcd.cli.connection",
    "replace_etcd.cli.audit": "replace_etcd.cli.commands.audit",
    "replace_etcd.cli.commands.audit_tables": "replace_etcd.cli.render.audit",
    "replace_etcd.cli.commands.follow": "replace_etcd.cli.follow",
    "replace_etcd.cli.commands.start_failed": "replace_etcd.cli.commands.start",
    "replace_etcd.cli.demo": "replace_etcd.cli.commands.demo",
    "replace_etcd.cli.demo.play": "replace_etcd.cli.commands.demo.run",
    "replace_etcd.cli.demo.report": "replace_etcd.cli.commands.demo.report",
    "replace_etcd.cli.demo.system": "replace_etcd.cli.commands.demo.system",
    "replace_etcd.cli.demo.worker": "replace_etcd.cli.commands.demo.worker",
    "replace_etcd.cli.json_output": "replace_etcd.cli.render.json_output",
    "replace_etcd.cli.lab": "replace_etcd.cli.commands.lab",
    "replace_etcd.cli.lab_extra": "replace_etcd.cli.commands.lab",
    "replace_etcd.cli.outage": "replace_etcd.cli.connection",
    "replace_etcd.cli.plain_help": "replace_etcd.cli.render.help",
    "replace_etcd.cli.plan_view": "replace_etcd.cli.render.plan",
    "replace_etcd.cli.running": "replace_etcd.cli.exits",
    "replace_etcd.cli.start": "replace_etcd.cli.commands.start replace_etcd.cli.commands.take_over",
    "replace_etcd.cli.status": (
        "replace_etcd.cli.commands.status replace_etcd.cli.commands.list replace_etcd.cli.commands.doctor"
        " replace_etcd.cli.commands.discover replace_etcd.cli.commands.survey"
    ),
    "replace_etcd.cli.tables": "replace_etcd.cli.render.replacements",
    "replace_etcd.cli.temporal_options": "replace_etcd.cli.options",
    "replace_etcd.cli.views": "replace_etcd.cli.render.progress",
    "replace_etcd.etcd.answers": "replace_etcd.etcd.command_results",
    "replace_etcd.etcd.at_once": "replace_etcd.etcd.batch",
    "replace_etcd.file_stamp": "replace_etcd.runtime.file_stamp",
    "replace_etcd.gather": "replace_etcd.runtime.gather",
    "replace_etcd.kubernetes.admin_access": "replace_etcd.kubernetes.client.admin_access",
    "replace_etcd.kubernetes.admin_cluster": "replace_etcd.kubernetes.client.admin_cluster",
    "replace_etcd.kubernetes.answers": "replace_etcd.kubernetes.client.responses",
    "replace_etcd.kubernetes.api_server": "replace_etcd.kubernetes.client.api_server",
    "replace_etcd.kubernetes.certificate_volumes": "replace_etcd.kubernetes.shapes.certificate_volumes",
    "replace_etcd.kubernetes.client_pod": "replace_etcd.kubernetes.pods.client_pod",
    "replace_etcd.kubernetes.config_maps": "replace_etcd.kubernetes.shapes.config_maps",
    "replace_etcd.kubernetes.connecting": "replace_etcd.kubernetes.client.connection_errors",
    "replace_etcd.kubernetes.connection": "replace_etcd.kubernetes.client.connection",
    "replace_etcd.kubernetes.cordon": "replace_etcd.kubernetes.edits.cordon",
    "replace_etcd.kubernetes.credentials": "replace_etcd.kubernetes.client.credentials",
    "replace_etcd.kubernetes.data_directory": "replace_etcd.kubernetes.shapes.data_directory",
    "replace_etcd.kubernetes.disruption_budget": "replace_etcd.kubernetes.edits.disruption_budget",
    "replace_etcd.kubernetes.drain": "replace_etcd.kubernetes.edits.drain",
    "replace_etcd.kubernetes.etcdctl_access": "replace_etcd.kubernetes.shapes.etcdctl_access",
    "replace_etcd.kubernetes.eviction": "replace_etcd.kubernetes.edits.eviction",
    "replace_etcd.kubernetes.exec_plugin": "replace_etcd.kubernetes.client.exec_plugin",
    "replace_etcd.kubernetes.field_owners": "replace_etcd.kubernetes.edits.field_owners",
    "replace_etcd.kubernetes.flag_copy": "replace_etcd.kubernetes.edits.flag_copy",
    "replace_etcd.kubernetes.flag_in_config_map": "replace_etcd.kubernetes.shapes.flag_in_config_map",
    "replace_etcd.kubernetes.headless_service": "replace_etcd.kubernetes.edits.headless_service",
    "replace_etcd.kubernetes.hosted_etcd": "replace_etcd.kubernetes.shapes.hosted_etcd",
    "replace_etcd.kubernetes.identity": "replace_etcd.kubernetes.client.identity",
    "replace_etcd.kubernetes.known_shapes": "replace_etcd.kubernetes.shapes.known_shapes",
    "replace_etcd.kubernetes.kubeconfig": "replace_etcd.kubernetes.client.kubeconfig",
    "replace_etcd.kubernetes.member_pods": "replace_etcd.kubernetes.pods.member_pods",
    "replace_etcd.kubernetes.missing_pod": "replace_etcd.kubernetes.pods.missing_pod",
    "replace_etcd.kubernetes.nodes": "replace_etcd.kubernetes.placement.nodes",
    "replace_etcd.kubernetes.oidc": "replace_etcd.kubernetes.client.oidc",
    "replace_etcd.kubernetes.patches": "replace_etcd.kubernetes.edits.patches",
    "replace_etcd.kubernetes.pod_template": "replace_etcd.kubernetes.shapes.pod_template",
    "replace_etcd.kubernetes.probes": "replace_etcd.kubernetes.shapes.probes",
    "replace_etcd.kubernetes.proxies": "replace_etcd.kubernetes.client.proxies",
    "replace_etcd.kubernetes.scheduling": "replace_etcd.kubernetes.placement.scheduling",
    "replace_etcd.kubernetes.sessions": "replace_etcd.kubernetes.client.sessions",
    "replace_etcd.kubernetes.stateful_set": "replace_etcd.kubernetes.edits.stateful_set",
    "replace_etcd.kubernetes.storage": "replace_etcd.kubernetes.placement.storage",
    "replace_etcd.kubernetes.trial_pod": "replace_etcd.kubernetes.pods.trial_pod",
    "replace_etcd.kubernetes.user_cluster": "replace_etcd.kubernetes.shapes.user_cluster",
    "replace_etcd.kubernetes.utility_pod": "replace_etcd.kubernetes.pods.utility_pod",
    "replace_etcd.kubernetes.variables": "replace_etcd.kubernetes.shapes.variables",
    "replace_etcd.kubernetes.websocket": "replace_etcd.kubernetes.client.websocket",
    "replace_etcd.logs": "replace_etcd.runtime.logs",
    "replace_etcd.models.diagnosis": "replace_etcd.models.doctor",
    "replace_etcd.models.orders": "replace_etcd.models.steps",
    "replace_etcd.models.plan": "replace_etcd.models.target",
    "replace_etcd.models.restoring": "replace_etcd.models.janitor",
    "replace_etcd.node_list": "replace_etcd.runtime.node_list",
    "replace_etcd.preflight.access": "replace_etcd.preflight.credentials.etcd_access",
    "replace_etcd.preflight.budget": "replace_etcd.preflight.stateful_set.budget",
    "replace_etcd.preflight.certificates": "replace_etcd.preflight.credentials.certificates",
    "replace_etcd.preflight.client_pod": "replace_etcd.preflight.credentials.root_identity",
    "replace_etcd.preflight.drain": "replace_etcd.preflight.pods.drain",
    "replace_etcd.preflight.etcd_start": "replace_etcd.preflight.stateful_set.etcd_start",
    "replace_etcd.preflight.failed_member": "replace_etcd.preflight.members.failed_member",
    "replace_etcd.preflight.health": "replace_etcd.survey.one_etcd",
    "replace_etcd.preflight.hosted_etcds": "replace_etcd.survey.hosted_etcds",
    "replace_etcd.preflight.managers": "replace_etcd.preflight.stateful_set.field_managers",
    "replace_etcd.preflight.membership": "replace_etcd.preflight.members.membership",
    "replace_etcd.preflight.missing_pods": "replace_etcd.preflight.stateful_set.missing_pods",
    "replace_etcd.preflight.new_member": "replace_etcd.preflight.stateful_set.new_member",
    "replace_etcd.preflight.new_volume": "replace_etcd.preflight.storage.new_volume",
    "replace_etcd.preflight.one_survey": "replace_etcd.survey.many_etcds",
    "replace_etcd.preflight.placement": "replace_etcd.preflight.pods.placement",
    "replace_etcd.preflight.recent_starts": "replace_etcd.preflight.members.recent_starts",
    "replace_etcd.preflight.resume": "replace_etcd.preflight.members.resume",
    "replace_etcd.preflight.rights": "replace_etcd.preflight.credentials.rights",
    "replace_etcd.preflight.rollout": "replace_etcd.preflight.stateful_set.rollout",
    "replace_etcd.preflight.survey": "replace_etcd.survey.conclusions",
    "replace_etcd.preflight.survivors": "replace_etcd.preflight.members.survivors",
    "replace_etcd.preflight.utility_image": "replace_etcd.preflight.pods.utility_image",
    "replace_etcd.preflight.versions": "replace_etcd.preflight.stateful_set.versions",
    "replace_etcd.preflight.which_etcd": "replace_etcd.preflight.stateful_set.lookup",
    "replace_etcd.preflight.who_replaces": "replace_etcd.preflight.stateful_set.controllers",
    "replace_etcd.process": "replace_etcd.runtime.process",
    "replace_etcd.released_modules": "replace_etcd.compat",
    "replace_etcd.temporal.answers": "replace_etcd.temporal.answer_commands",
    "replace_etcd.temporal.questions": "replace_etcd.temporal.worker_queries",
    "replace_etcd.token_bucket": "replace_etcd.runtime.token_bucket",
    "replace_etcd.worker_probe": "replace_etcd.runtime.worker_probe",
    "workflows.chronicle": "workflows.engine.audit",
    "workflows.conversation": "workflows.engine.questions",
    "workflows.endings": "workflows.engine.report",
    "workflows.engine.deleted_node": "workflows.engine.approval",
    "workflows.engine.failed_replicas": "workflows.fleet.replicas",
    "workflows.engine.one_approval": "workflows.fleet.approval",
    "workflows.engine.recovery": "workflows.replacement.recovery",
    "workflows.options": "workflows.engine.activities",
    "workflows.saga": "workflows.engine.steps workflows.engine.errors",
    "workflows.survey": "workflows.survey_etcd",
    "workflows.telling": "workflows.deliver_audit workflows.engine.delivery",
    "workflows.ways_back": "workflows.engine.compensations",
}
"""For a released module, the modules that have its contents today, separated by spaces."""

RENAMED = {
    "replace_etcd.runtime.logs": {"LoggedError": "ReplacementError"},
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
    "replace_etcd.api.idempotent_start": {"AlreadyRuns": "AlreadyRunningProblem", "Started": "StartResult"},
    "replace_etcd.api.lookup": {"Found": "FoundRun"},
    "replace_etcd.api.pagerduty": {
        "Delivery": "PagerDutyWebhook",
        "Event": "PagerDutyEvent",
        "Incident": "PagerDutyIncident",
    },
    "replace_etcd.api.pages": {"Shown": "PageQuery"},
    "replace_etcd.api.replacement_routes": {"Begun": "StartResponse", "Listing": "ListQuery"},
    "replace_etcd.api.state": {"Replacement": "ReplacementState"},
    "replace_etcd.audit.idempotency": {"Remembered": "KeyEntry"},
    "replace_etcd.audit.log": {"Delivery": "DeliveryResult"},
    "replace_etcd.audit.store": {"Remembered": "KeyEntry"},
    "replace_etcd.audit.views": {"Story": "ReplacementDetails"},
    "replace_etcd.audit.year": {"Repeated": "RepeatedReplacement"},
    "replace_etcd.etcd.command_results": {"Answer": "CommandOutcome", "AnswerKind": "OutcomeKind"},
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
    "replace_etcd.models.target": {"Pins": "ReplacementTarget"},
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
    "replace_etcd.preflight.state": {"Looks": "PreflightState"},
    "replace_etcd.survey.many_etcds": {"OneSurvey": "EtcdSurvey"},
    "replace_etcd.monitoring.etcd_clusters": {"EtcdClusters": "EtcdClusterMetrics"},
    "replace_etcd.monitoring.replacements": {"Replacements": "ReplacementMetrics"},
    "replace_etcd.temporal.answer_commands": {"Answer": "AnswerCommand"},
    "replace_etcd.temporal.replacements": {
        "AlreadyRuns": "ReplacementAlreadyRunning",
        "Attempt": "AttemptStatus",
        "NotTaken": "AnswerRejected",
    },
    "replace_etcd.temporal.runs": {"UntoldEnd": "UnrecordedEnd"},
    "workflows.engine.activities": {"Patience": "Timeouts"},
    "workflows.engine.audit": {"Chronicle": "AuditTrail"},
    "workflows.engine.questions": {"Conversation": "Questions"},
    "workflows.engine.report": {"Endings": "Report"},
    "workflows.engine.steps": {"Saga": "Steps"},
    "workflows.fleet.approval": {"OneApproval": "FleetApproval"},
}
"""For a module of today, the released names of its classes and functions, each with today's name."""

MEMBERS: dict[str, dict[str, str]] = {
    "replace_etcd.api.lookup.FoundRun": {"story": "details"},
    "replace_etcd.temporal.described_runs.TemporalRuns": {"untold_end": "unrecorded_end"},
    "replace_etcd.temporal.runs.ReplacementRuns": {"untold_end": "unrecorded_end"},
    "replace_etcd.etcd.client.EtcdClient": {
        "having_asked": "prefetch",
        "having_asked_through": "prefetch_through",
        "known_answer": "prefetched_result",
    },
    "replace_etcd.etcd.progress.Progress": {"must_go_on": "must_be_progressing"},
    "replace_etcd.record.fence.Attempt": {"look": "peek"},
    "workflows.engine.audit.AuditTrail": {
        "told": "event_count",
        "asks": "note_question",
        "ends": "note_result",
    },
    "workflows.engine.parent.Parent": {"tell": "notify"},
    "workflows.fleet.replicas.FailedReplicas": {"hear": "note_event"},
    "replace_etcd.kubernetes.shapes.known_shapes.KnownShape": {"way_back": "join_method"},
    "replace_etcd.preflight.state.PreflightState": {"in_its_turn": "follows_earlier_removal"},
    "replace_etcd.record.by_hand.steps.Steps": {"pins": "target"},
    "replace_etcd.record.by_hand.completion.Completion": {"pins": "target"},
    "replace_etcd.record.by_hand.rollback.Rollback": {"pins": "target"},
    "replace_etcd.step.StepOptions": {"order": "input"},
    "workflows.engine.errors.StepFailed": {"is_late": "lost_lock"},
    "workflows.engine.removal.Removal": {"has_way_back": "can_roll_back"},
    "workflows.engine.steps.Steps": {
        "removal": "member_removal.state",
        "how_much_is_back": "rollback_summary",
        "knows_all_that_was_begun": "covers_earlier_runs",
        "pins": "target",
        "way_back": "can_roll_back",
    },
    "replace_etcd.models.discovery.HostedEtcd": {"way_back": "join_method"},
    "replace_etcd.models.janitor.TakenOver": {"pins": "target"},
    "replace_etcd.models.plan.Plan": {"pins": "target"},
    "replace_etcd.models.target.ReplacementTarget": {"in_its_turn": "follows_earlier_removal"},
    "replace_etcd.models.record.Record": {"pins": "target"},
    "replace_etcd.models.steps.EarlierChanges": {"pins": "target", "way_back": "can_roll_back"},
    "replace_etcd.models.steps.Fence": {
        "every_way_back": "restores_all_changes",
        "goes_on": "continues_earlier_run",
    },
    "replace_etcd.models.steps.StepInput": {"pins": "target"},
}
"""For a class of today, the released names of its methods and fields, each with today's name."""


class ReleasedModules(MetaPathFinder, Loader):
    """The import hook. It creates the modules that no longer exist, and completes those that do."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Find only the modules that the tables name."""
        if fullname not in _MODULES:
            return None
        spec = PathFinder.find_spec(fullname, path, target)
        if spec is None or spec.origin is None:  # a folder that has only bytecode left has no origin
            return ModuleSpec(fullname, self, is_package=any(m.startswith(f"{fullname}.") for m in MOVED))
        spec.loader = _SourceLoader(fullname, spec.origin)
        return spec

    def exec_module(self, module: ModuleType) -> None:
        """Fill a module that no longer exists with everything that its successors define."""
        for successor in MOVED[module.__name__].split():
            for name, value in vars(import_module(successor)).items():
                if not name.startswith("__"):
                    module.__dict__.setdefault(name, value)


class _SourceLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        names = module.__dict__
        for released, current in RENAMED.get(module.__name__, {}).items():
            names[released] = names[current]
        for path, members in MEMBERS.items():
            module_name, _, class_name = path.rpartition(".")
            if module_name == module.__name__:
                _alias_members(names[class_name], members)
        if module.__name__ in MOVED:  # looked up on demand, since a successor may import this module
            names["__getattr__"] = functools.partial(_find_in_successors, module.__name__)


def _find_in_successors(module: str, name: str) -> Any:
    if not name.startswith("_"):
        for successor in MOVED[module].split():
            if name in vars(import_module(successor)):
                return vars(import_module(successor))[name]
    raise AttributeError(f"module {module!r} has no attribute {name!r}")


def _alias_members(cls: Any, members: dict[str, str]) -> None:
    """Accept the released names as attributes, as keywords of the constructor, and in pydantic's `model_copy`."""
    for released, current in members.items():
        setattr(cls, released, _Alias(current))
    if hasattr(cls, "model_copy"):  # the constructor knows a released field as its alias in the JSON
        copy = cls.model_copy
        cls.model_copy = lambda self, *, update=None, deep=False: copy(
            self, update=update and _translate(update, members), deep=deep
        )
    elif hasattr(cls, "__dataclass_fields__"):
        cls.__init__ = _with_keywords(cls.__init__, members)


class _Alias:
    """An attribute that stands for another attribute of the same object."""

    def __init__(self, path: str) -> None:
        *self._parents, self._name = path.split(".")

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is None:
            return self if self._parents else getattr(owner, self._name, self)
        return getattr(functools.reduce(getattr, self._parents, instance), self._name)

    def __set__(self, instance: object, value: Any) -> None:
        setattr(functools.reduce(getattr, self._parents, instance), self._name, value)


def _with_keywords(function: Callable[..., Any], keywords: dict[str, str]) -> Callable[..., Any]:
    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **_translate(kwargs, keywords))

    return call


def _translate(values: dict[str, Any], names: dict[str, str]) -> dict[str, Any]:
    return {names.get(name, name): value for name, value in values.items()}


_MODULES = {*MOVED, *RENAMED, *(path.rpartition(".")[0] for path in MEMBERS)}


def install() -> None:
    """Install the import hook, once: Temporal's sandbox may import this module again."""
    if not any(type(finder).__name__ == ReleasedModules.__name__ for finder in sys.meta_path):
        sys.meta_path.insert(0, ReleasedModules())
