"""The released names of the command line, the API, the audit and local mode."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from importlib import import_module
from pathlib import Path
from typing import Any

from replace_etcd.runtime.aliases import Function, OldNames, refiled, renaming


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


@dataclass(frozen=True)
class AnswerCommand:
    """An answer up to 0.3.0, whose command was a text with `{}` for the run. Today's command is a value."""

    meaning: str
    command: str
    update: str
    argument: dict[str, str]


@dataclass(frozen=True)
class Procedure:
    """What the command line of 0.3.0 knew about a workflow type. Today's `RunKind` serves every medium."""

    approval: Callable[..., Any]
    standing: Callable[..., Any]
    command: Callable[[str], str]
    has_abort: bool = True
    answers: Mapping[str, Any] = field(default_factory=lambda: _kinds().REPLACEMENT.answers)
    moves_volume: bool = True


def _kinds() -> Any:
    return import_module("replace_etcd.models.kinds")


def _stored_texts() -> Any:
    return import_module("replace_etcd.models.stored_texts")


def is_command(line: str) -> Any:
    """Whether a line from `lines_of` is a command."""
    return _stored_texts().is_command(line)


def lines_of(text: str) -> Any:
    """Split a text into one line for each clause and each command."""
    return _stored_texts().clauses(text)


def way_out_of(check: Any) -> Any:
    """Return the remedy of a check."""
    return check.detailed_remedy or _stored_texts().remedy(check)


def _newest_with_recoveries(newest_of: Function) -> Function:
    """Release 0.3.0 took whether recoveries count, instead of the kinds of run."""

    def adapted(
        self: Any,
        user_cluster: str,
        admin_cluster: str,
        workflow_ids: Any,
        *,
        recoveries: bool = False,
        kinds: Any = None,
    ) -> Any:
        if kinds is None:
            kinds = _kinds().OF_ONE_ETCD if recoveries else [_kinds().REPLACEMENT]
        return newest_of(self, user_cluster, admin_cluster, workflow_ids, kinds=kinds)

    return adapted


def _offer_with_command(init: Function) -> Function:
    """Release 0.3.0 took a command first, which no page shows any more."""

    def adapted(self: Any, command: Any = None, latest: Any = None, **fields: Any) -> None:
        init(self, latest=latest, **fields)
        vars(self)["command"] = command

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


_ANSWERS = "replace_etcd.runs.answers replace_etcd.models.answers replace_etcd.temporal.admin_clusters"

NAMES = OldNames(
    moved={
        **refiled("replace_etcd.cli", {"cli.commands": "api audit demo lab"}),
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
        "replace_etcd.api.site.plan_start": "replace_etcd.api.site.offers replace_etcd.api.site.run_pages",
        "replace_etcd.api.site.shown_run": "replace_etcd.runs.view",
        "replace_etcd.api.starting": "replace_etcd.api.idempotent_start",
        "replace_etcd.audit.importing": "replace_etcd.audit.history_import",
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
        "replace_etcd.cli.procedures": "replace_etcd.cli.questions replace_etcd.models.phase_tables",
        "replace_etcd.cli.replacement": "replace_etcd.cli.commands.start",
        "replace_etcd.cli.running": "replace_etcd.cli.exits",
        "replace_etcd.cli.runs": "replace_etcd.cli.commands.status",
        "replace_etcd.cli.showing": "replace_etcd.cli.render.replacements",
        "replace_etcd.cli.start": "replace_etcd.cli.commands.start replace_etcd.cli.commands.take_over",
        "replace_etcd.cli.status": "replace_etcd.cli.commands.status"
        " replace_etcd.cli.commands.list"
        " replace_etcd.cli.commands.doctor"
        " replace_etcd.cli.commands.survey",
        "replace_etcd.cli.tables": "replace_etcd.cli.render.replacements",
        "replace_etcd.cli.taking_over": "replace_etcd.cli.commands.take_over",
        "replace_etcd.cli.temporal_options": "replace_etcd.cli.options",
        "replace_etcd.cli.views": "replace_etcd.cli.render.progress",
        "replace_etcd.monitoring.figures": "replace_etcd.monitoring.replacements",
        "replace_etcd.temporal": "replace_etcd.temporal.service replace_etcd.temporal.described_runs",
        "replace_etcd.temporal.answer_commands": _ANSWERS,
        "replace_etcd.temporal.answers": _ANSWERS,
        "replace_etcd.temporal.compression": "replace_etcd.temporal.encryption",
        "replace_etcd.temporal.questions": "replace_etcd.temporal.worker_queries",
    },
    renamed={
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
        "replace_etcd.api.idempotent_start": {
            "AlreadyRuns": "AlreadyRunningProblem",
            "Started": "StartResult",
        },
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
        "replace_etcd.cli.audit": {"Wanted": "replace_etcd.compat.clients.Wanted"},
        "replace_etcd.cli.commands.audit": {"migrate_schema": "migrate"},
        "replace_etcd.cli.commands.audit_tables": {"print_story": "print_details"},
        "replace_etcd.cli.commands.follow": {"report": "report_ending"},
        "replace_etcd.cli.demo.play": {"Scene": "DemoOptions"},
        "replace_etcd.cli.demo.stage": {"Stage": "DemoSystem"},
        "replace_etcd.cli.lab_extra": {"load": "require_lab"},
        "replace_etcd.cli.listing": {"Wanted": "Filters"},
        "replace_etcd.cli.outage": {"outlast": "retry_during_outage"},
        "replace_etcd.cli.procedures": {"Procedure": "replace_etcd.compat.clients.Procedure"},
        "replace_etcd.cli.running": {"run": "run_command"},
        "replace_etcd.monitoring.etcd_clusters": {"EtcdClusters": "EtcdClusterMetrics"},
        "replace_etcd.monitoring.replacements": {"Replacements": "ReplacementMetrics"},
        "replace_etcd.models.advice_text": {
            "is_command": "replace_etcd.compat.clients.is_command",
            "lines_of": "replace_etcd.compat.clients.lines_of",
            "way_out_of": "replace_etcd.compat.clients.way_out_of",
        },
        "replace_etcd.models.answers": {"Answer": "replace_etcd.compat.clients.AnswerCommand"},
        "replace_etcd.temporal.answer_commands": {
            "AnswerCommand": "replace_etcd.compat.clients.AnswerCommand"
        },
        "replace_etcd.temporal.admin_clusters": {"is_of_another": "belongs_to_another_admin_cluster"},
        "replace_etcd.temporal.replacements": {
            "AlreadyRuns": "ReplacementAlreadyRunning",
            "Attempt": "AttemptStatus",
            "NotTaken": "AnswerRejected",
        },
        "replace_etcd.temporal.runs": {"UntoldEnd": "UnrecordedEnd"},
        "replace_etcd.temporal.service": {"see_to_schedule": "ensure_schedule"},
    },
    members={
        "replace_etcd.api.site.offers.Offer": {"command": property(lambda self: vars(self)["command"])},
        "replace_etcd.runs.view.FoundRun": {
            "story": "details",
            "runs": "is_running",
            "is_recovery": property(lambda self: self.kind is _kinds().RECOVERY),
        },
        "replace_etcd.runs.view.RunView": {
            "reason": property(lambda self: _stored_texts().after_refusal(self.progress.reason, self.plan))
        },
        "replace_etcd.cli.render.progress.ProgressView": {"is_of_fleet": "kind.has_children"},
        "replace_etcd.api.metrics.Metrics": {"answered": "count_request", "page": "response"},
        "replace_etcd.api.probes.ReadinessCheck": {"look": "check"},
        "replace_etcd.cli.exits.CliError": {"sentence": property(str)},
        "replace_etcd.cli.render.progress.Narrator": {
            "elapsed": property(lambda self: self._clock() - self._began)
        },
        "replace_etcd.temporal.described_runs.TemporalRuns": {"untold_end": "unrecorded_end"},
        "replace_etcd.temporal.replacements.AnswerRejected": {"runs": "is_running"},
        "replace_etcd.temporal.runs.ReplacementRuns": {"untold_end": "unrecorded_end"},
    },
    classes_with_keywords=(
        "replace_etcd.api.middleware.RateLimits",
        "replace_etcd.cli.exits.CliError",
        "replace_etcd.temporal.replacements.AnswerRejected",
    ),
    adapters={
        "replace_etcd.api.site.offers": {"Offer.__init__": _offer_with_command},
        "replace_etcd.audit.store": {"AuditStore.newest_of": _newest_with_recoveries},
        "replace_etcd.local.server": {"Server.__init__": _server_with_descriptor},
    },
)
