"""Starts the replacement that a plan describes.

The plan may be hours old, so the replacement makes a new plan, for the same pod, and waits until a second person has
approved that plan. Everybody who presses the button gets the same run.
"""

from __future__ import annotations

from dataclasses import dataclass

from pydantic import ValidationError

from replace_etcd.api import idempotent_start
from replace_etcd.api.authentication import Caller
from replace_etcd.api.idempotent_start import Key
from replace_etcd.api.problems import Problem
from replace_etcd.api.services import Services
from replace_etcd.audit.store import AuditStore, AuditUnavailable
from replace_etcd.audit.views import Filters, ReplacementView
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Outcome
from replace_etcd.runs.view import RunView
from replace_etcd.temporal.announcements import start_command


@dataclass(frozen=True)
class Offer:
    """What a plan's page offers. `latest` is the newest run of the user cluster since the plan was made."""

    command: str
    latest: ReplacementView | None = None

    @property
    def is_open(self) -> bool:
        """Whether the plan can be started: no run has followed it, or that run has ended without a new member."""
        return self.latest is None or self.latest.outcome not in (None, Outcome.REPLACED, Outcome.RECOVERED)


async def offer_of(services: Services, plan: RunView) -> Offer | None:
    """The offer on the page of a replacement's plan that has passed its checks; None for any other run."""
    request, view = _request_of(plan), plan.view
    if request is None:
        return None
    command = start_command(request, request.failed_replica)
    command += f" --admin-cluster {view.admin_cluster}" if view.admin_cluster else ""
    since = Filters(admin_cluster=view.admin_cluster, user_cluster=view.user_cluster, since=view.started_at)

    def latest(store: AuditStore) -> ReplacementView | None:
        return next((run for run in store.each(since) if not run.dry_run), None)

    try:
        return Offer(command, await services.audit.ask(latest))
    except AuditUnavailable:  # a start must not wait for the audit; Temporal refuses a second run
        return Offer(command)


async def start(services: Services, plan: RunView, caller: Caller, after: str) -> str:
    """Start the replacement, and return its run id. `after` is the id of the latest run that the page has shown."""
    request = _request_of(plan)
    if request is None:
        raise Problem(
            409, "not-taken", "only the plan of a replacement that has passed its checks can be started"
        )
    key = Key(f"plan/{plan.found.run_id}/after/{after}", "plan", plan.found.run_id)
    return (await idempotent_start.start(services.of(plan.view.admin_cluster), request, caller, key)).run_id


def _request_of(plan: RunView) -> ReplacementRequest | None:
    target = plan.plan.target if plan.plan else None
    if plan.view.outcome is not Outcome.PLANNED or target is None or not plan.request:
        return None
    # Not the node: a run may move the pod away from a dead node, and would then refuse its own result.
    shown = {"failed_replica": target.replica, "require_approval": True}
    asked = {name: value for name, value in plan.request.items() if name != "dry_run"}
    try:
        return ReplacementRequest.model_validate(asked | shown)
    except (
        ValidationError
    ):  # a newer release has made the plan, with an option that this release cannot pass on
        return None
