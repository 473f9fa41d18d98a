"""Collects what the page of one run shows.

A worker is asked while the run is running. Otherwise the audit or the run's result supplies the same `Progress`, so
that the page has one layout, and shows what is known while Temporal, the worker or the audit database is down.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any

from temporalio.client import WorkflowExecutionDescription

from replace_etcd.api import lookup
from replace_etcd.api.answer_routes import handle_of, input_of
from replace_etcd.api.lookup import FoundRun
from replace_etcd.api.problems import Problem, unavailable
from replace_etcd.api.services import Services, temporal_errors
from replace_etcd.audit.views import ReplacementDetails, ReplacementView
from replace_etcd.audit.year import state_of
from replace_etcd.models import failed_replicas
from replace_etcd.models.audit import ANSWERS, AuditEvent, EventKind
from replace_etcd.models.overview import changes_of
from replace_etcd.models.phase import IRREVERSIBLE, Phase
from replace_etcd.models.plan import Check, Plan
from replace_etcd.models.result import Outcome, Overview, Progress
from replace_etcd.temporal import replacements, search_attributes
from replace_etcd.temporal.details import refusal
from replace_etcd.temporal.replacements import AttemptStatus

TEMPORAL_SECONDS = 10.0
QUESTIONS = {
    "approval": ("waiting for approval", "mild"),
    "resolve": ("held", "bad"),
    "node": ("waiting for its node", "bad"),
}
"""The state of a run that waits for this question, and its CSS class."""
STOPS = (EventKind.ABORTED, EventKind.STOP_REQUESTED)
REPLACEMENT_PHASES = (
    *(Phase.PREFLIGHT, Phase.PROTECTING, Phase.DRAINING, Phase.SNAPSHOTTING, Phase.REMOVING),
    *(Phase.CLEANING, Phase.ADDING, Phase.REJOINING, Phase.RESTORING, Phase.VERIFYING),
)
RECOVERY_PHASES = (
    *(Phase.PREFLIGHT, Phase.EXAMINING, Phase.PREPARING, Phase.STOPPING, Phase.SWITCHING),
    *(Phase.STARTING, Phase.VERIFYING, Phase.RESTORING),
)


@dataclass(frozen=True)
class ShownRun:
    """One run. `is_live` if a worker has supplied `progress`; `outage` says what has not answered."""

    found: FoundRun
    view: ReplacementView
    request: dict[str, Any]
    progress: Progress
    plan: Plan | None = None
    left: tuple[str, ...] = ()
    attempt: AttemptStatus | None = None
    is_live: bool = False
    outage: str = ""

    @property
    def title(self) -> str:
        """What the run is about."""
        return title_of(self.view)

    @property
    def is_of_many(self) -> bool:
        """Whether the run replaces the failed replicas of a node, or of the admin cluster."""
        if described := self.found.described:
            return described.workflow_type == failed_replicas.WORKFLOW_TYPE
        return bool(self.request) and "user_cluster" not in self.request

    @property
    def may_change(self) -> bool:
        """Whether the page has to refresh."""
        return self.found.is_running or bool(self.outage)

    @property
    def state(self) -> tuple[str, str]:
        """The state in a few words, and its CSS class."""
        if self.view.outcome:
            return self.view.outcome_in_words.replace("_", " "), state_of(self.view)
        if self.progress.waiting_for:
            return state_of_question(self.progress.waiting_for)
        if self.found.is_running and not self.is_live:
            return "no worker answers", "bad"
        if self.found.is_running:
            is_stopping = bool(self.answers) and self.answers[-1].kind in STOPS
            return "stop requested" if is_stopping else "running", "open"
        return ("failed", "bad") if self.view.finished_at else ("no end recorded", "open")

    @property
    def answers(self) -> list[AuditEvent]:
        """The answers that the run has accepted, as far as the audit has them."""
        return (
            [event for event in self.found.details.events if event.kind in ANSWERS]
            if self.found.details
            else []
        )

    @property
    def reason(self) -> str:
        """Why the run waits or has ended, without the refusals, which the page lists separately."""
        reason = self.progress.reason
        return reason.removeprefix(f"{refusal(self.plan)}; ") if self.plan and self.plan.refusals else reason

    @property
    def checks(self) -> list[Check]:
        """The checks of the plan, or the findings of many plans."""
        return [*self.progress.verdicts, *(self.progress.overview.findings if self.progress.overview else [])]

    @property
    def is_proposal(self) -> bool:
        """Whether the plan is still to be approved or started."""
        return self.progress.waiting_for == "approval" or self.view.outcome is Outcome.PLANNED

    @property
    def position(self) -> tuple[int, int] | None:
        """The number of the running phase, and the number of phases; None outside the forward sequence."""
        phases = RECOVERY_PHASES if self.found.is_recovery else REPLACEMENT_PHASES
        if self.is_of_many or not self.is_live or self.progress.phase not in phases:
            return None
        return phases.index(self.progress.phase) + 1, len(phases)

    @property
    def is_irreversible(self) -> bool:
        """Whether the run is past its point of no return."""
        return self.progress.phase in IRREVERSIBLE


def state_of_question(waiting_for: str) -> tuple[str, str]:
    """The state of a run that waits for this question, which may be a newer worker's, and its CSS class."""
    return QUESTIONS.get(waiting_for, (f"waiting for {waiting_for.replace('_', ' ')}", "bad"))


def title_of(view: ReplacementView) -> str:
    """What a run is about, such as "kube-etcd-1 of user-cluster-1"."""
    return f"{view.subject or 'the failed replica'} of {view.where}"


async def show(services: Services, name: str) -> ShownRun:
    """The run with this name; 404 if there is none, and 503 if neither Temporal nor the audit can supply it."""
    try:
        async with temporal_errors():
            found = await lookup.find(services, name)
            async with asyncio.timeout(TEMPORAL_SECONDS):
                if found.described:
                    return await _from_temporal(services, found)
        shown = _from_audit(found)
        return shown if shown.view.outcome else replace(shown, outage="Temporal does not have this run")
    except TimeoutError:
        outage = unavailable("Temporal does not answer")
    except Problem as problem:
        if problem.status != HTTPStatus.SERVICE_UNAVAILABLE:
            raise
        outage = problem
    try:
        details = await lookup.find_details(services, name)
    except Problem:
        raise outage from None
    recorded = FoundRun(details.replacement.workflow_id, details.replacement.run_id, None, details)
    return replace(_from_audit(recorded), outage=outage.detail)


def _from_audit(found: FoundRun) -> ShownRun:
    details = found.details
    assert details is not None  # noqa: S101 - a run that Temporal does not describe has details
    view = details.replacement
    progress = _progress_of(details.plan, steps=details.steps, outcome=view.outcome, reason=view.reason)
    if view.waiting_for:
        progress = Progress.model_validate(dict(progress) | _recorded_question(details))
    left = tuple(details.result.left) if details.result else ()
    return ShownRun(found, view, details.request, progress, details.plan, left)


def _recorded_question(details: ReplacementDetails) -> dict[str, Any]:
    asked = next(event for event in reversed(details.events) if event.kind is EventKind.ASKED)
    kind = "approval" if asked.data.get("waiting_for") == Phase.WAITING_FOR_APPROVAL else "resolve"
    recorded = {name: asked.data[name] for name in ("choices", "deadline", "reason") if name in asked.data}
    return recorded | {"waiting_for": kind, "waiting_since": asked.at}


def _progress_of(plan: Plan | None, **fields: Any) -> Progress:
    if plan is not None:
        fields |= {"diagnosis": plan.diagnosis, "verdicts": plan.checks, "actions": plan.actions}
        fields |= {
            "cluster": plan.cluster,
            "drained": plan.drained,
            "overview": Overview(changes=changes_of(plan)),
        }
    return Progress(phase=Phase.DONE, **fields)


async def _from_temporal(services: Services, found: FoundRun) -> ShownRun:
    described, details = found.described, found.details
    assert described is not None  # noqa: S101 - the caller has checked it
    if details and details.replacement.outcome and not found.is_running:
        return _from_audit(found)
    run = handle_of(services, found)
    if details and details.request:
        shown = _from_audit(found)
    else:
        request = await input_of(services, found)
        shown = ShownRun(found, _view_of(services, found, described, request), request, _progress_of(None))
    if not found.is_running:
        return await _with_ending(shown, run, described)
    replica = described.typed_search_attributes.get(search_attributes.FAILED_REPLICA) or shown.view.replica
    shown = replace(shown, view=shown.view.model_copy(update={"replica": replica}))
    if not await replacements.has_worker(services.client, described.task_queue):
        return replace(shown, outage=replacements.no_worker(described.task_queue))
    progress = await replacements.progress(run)
    if progress is None:
        return replace(shown, outage="no worker answers for this run; check that the worker is running")
    return replace(
        shown, progress=progress, attempt=await replacements.attempt(described, progress), is_live=True
    )


async def _with_ending(
    shown: ShownRun, run: replacements.Handle, described: WorkflowExecutionDescription
) -> ShownRun:
    """Complete a run whose end is not in the audit, from its result."""
    ending = await replacements.ending(run)
    result = ending.result
    plan, steps = (result.plan, result.steps) if result else (shown.plan, shown.progress.steps)
    outcome = result.outcome if result else ending.outcome
    ended: dict[str, Any] = {"outcome": outcome, "finished_at": described.close_time}
    if result is not None:
        ended |= {"replica": result.replica or shown.view.replica, "approved_by": result.approved_by}
    return replace(
        shown,
        view=shown.view.model_copy(update=ended),
        progress=_progress_of(plan, steps=steps, outcome=outcome, reason=ending.reason),
        plan=plan,
        left=tuple(result.left) if result else (),
    )


def _view_of(
    services: Services, found: FoundRun, described: WorkflowExecutionDescription, request: dict[str, Any]
) -> ReplacementView:
    """The summary of a run that the audit lacks. The request may be invalid, so its fields are taken as text."""
    said = {name: str(value) for name, value in request.items() if value}
    is_of_many = described.workflow_type == failed_replicas.WORKFLOW_TYPE
    return ReplacementView(
        run_id=found.run_id,
        workflow_id=found.workflow_id,
        user_cluster=said.get("node", "the admin cluster")
        if is_of_many
        else said.get("user_cluster", found.workflow_id),
        replica="the failed replicas" if is_of_many else said.get("failed_replica"),
        incident=said.get("incident"),
        requested_by=said.get("requested_by"),
        dry_run="dry_run" in said,
        started_at=described.start_time,
        admin_cluster=lookup.admin_cluster_of(services, found),
        action=said.get("action", "restore") if found.is_recovery else "",
        request_reason=said.get("reason", ""),
    )
