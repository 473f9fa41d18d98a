"""Decides what a person can start from a run's page: the replacement of a plan, or the repair that etcd needs."""

from dataclasses import dataclass

from replace_etcd.api.services import Services
from replace_etcd.audit.store import AuditStore, AuditUnavailable
from replace_etcd.audit.views import Filters, ReplacementView
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Outcome
from replace_etcd.runs.advice import STATEFUL_SET, repair_command
from replace_etcd.runs.view import RunView

INHERITED_BY_REPAIR = ("user_cluster", "incident", "reason", "client_secret")


@dataclass(frozen=True, kw_only=True)
class Offer:
    """What a plan's page offers. `latest` is the newest run of the user cluster since the plan was made.

    The offer has no command, because `start` in a terminal lets the requester approve the run.
    """

    latest: ReplacementView | None = None
    label: str = "Start the replacement"

    @property
    def is_open(self) -> bool:
        """Whether the run can be started: no run has followed the plan, or that run has ended without a cure."""
        return self.latest is None or self.latest.outcome not in (None, Outcome.REPLACED, Outcome.RECOVERED)


async def offer_of(services: Services, plan: RunView) -> Offer | None:
    """The offer on the page of a run; None if nothing can be started there."""
    if _replacement_of(plan):
        return Offer(latest=await _run_after(services, plan.view))
    if _repair_after(plan):
        return Offer(latest=await _run_after(services, plan.view), label="Plan the repair")
    return None


def request_of(plan: RunView) -> ReplacementRequest | RecoveryRequest | None:
    """The request that the page's button sends. Its run always waits for approval."""
    return _replacement_of(plan) or _repair_after(plan)


def _replacement_of(plan: RunView) -> ReplacementRequest | None:
    target = plan.plan.target if plan.plan else None
    if plan.view.outcome is not Outcome.PLANNED or target is None or not plan.request:
        return None
    # The request fixes the replica but not its node: a run may move the pod, and would then refuse its own result.
    shown = {"failed_replica": target.replica, "require_approval": True}
    asked = {name: value for name, value in plan.request.items() if name not in ("dry_run", "requested_by")}
    if asked.get("new_volume") and not asked.get("only_if_failed"):
        del shown["failed_replica"]  # with its name, the member would move even if it has recovered
    return ReplacementRequest.model_validate(asked | shown)


def _repair_after(refused: RunView) -> RecoveryRequest | None:
    command = repair_command(refused.advice)
    if command is None or not refused.request:
        return None
    inherited = {name: value for name in INHERITED_BY_REPAIR if (value := refused.request.get(name))}
    return RecoveryRequest.model_validate(inherited | {"stateful_set": command.options[STATEFUL_SET]})


async def _run_after(services: Services, plan: ReplacementView) -> ReplacementView | None:
    since = Filters(admin_cluster=plan.admin_cluster, user_cluster=plan.user_cluster, since=plan.started_at)

    def latest(store: AuditStore) -> ReplacementView | None:
        return next((run for run in store.each(since) if not run.dry_run and run.run_id != plan.run_id), None)

    try:
        return await services.audit.ask(latest)
    except AuditUnavailable:  # a start must not wait for the audit; Temporal refuses a second run
        return None
