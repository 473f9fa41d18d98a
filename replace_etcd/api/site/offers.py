"""Decides what a person can start from a run's page: the replacement of a plan, a move, or a repair."""

from dataclasses import dataclass

from replace_etcd.api.services import Services
from replace_etcd.audit.store import AuditStore, AuditUnavailable
from replace_etcd.audit.views import Filters, ReplacementView
from replace_etcd.models.plan import NEW_VOLUME, Verdict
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

    label: str
    request: ReplacementRequest | RecoveryRequest
    """What the button sends. Its run always waits for approval."""
    latest: ReplacementView | None

    @property
    def is_open(self) -> bool:
        """Whether the run can be started: no run has followed the plan, or that run has ended without a cure."""
        return self.latest is None or self.latest.outcome not in (None, Outcome.REPLACED, Outcome.RECOVERED)


async def offer_of(services: Services, plan: RunView) -> Offer | None:
    """The offer on the page of a run; None if nothing can be started there."""
    for label, request_after in (
        ("Plan the move to a new volume", _move_after),
        ("Start the replacement", _replacement_of),
        ("Plan the repair", _repair_after),
    ):
        if plan.request and (request := request_after(plan)):
            return Offer(label=label, request=request, latest=await _run_after(services, plan.view))
    return None


def _move_after(run: RunView) -> ReplacementRequest | None:
    """The request for a new volume, if the member's volume is bound to a dead node, and nothing else is in the way."""
    plan = run.plan
    if plan is None or run.view.outcome is None or run.request.get("new_volume"):
        return None
    is_bound = any(check.name == NEW_VOLUME and check.verdict is not Verdict.OK for check in plan.checks)
    if not is_bound or any(check.name != NEW_VOLUME for check in plan.refusals):
        return None
    return _as_asked(run, new_volume=True, only_if_failed=True)


def _replacement_of(plan: RunView) -> ReplacementRequest | None:
    target = plan.plan.target if plan.plan else None
    if plan.view.outcome is not Outcome.PLANNED or target is None:
        return None
    if plan.request.get("new_volume") and not plan.request.get("only_if_failed"):
        return _as_asked(plan)  # with its name, the member would move even if it has recovered
    # The request fixes the replica but not its node: a run may move the pod, and would then refuse its own result.
    return _as_asked(plan, failed_replica=target.replica)


def _as_asked(plan: RunView, **fields: object) -> ReplacementRequest:
    asked = {name: value for name, value in plan.request.items() if name not in ("dry_run", "requested_by")}
    return ReplacementRequest.model_validate(asked | fields | {"require_approval": True})


def _repair_after(refused: RunView) -> RecoveryRequest | None:
    command = repair_command(refused.advice)
    if command is None:
        return None
    inherited = {name: value for name in INHERITED_BY_REPAIR if (value := refused.request.get(name))}
    return RecoveryRequest.model_validate(inherited | {"stateful_set": command.options[STATEFUL_SET]})


async def _run_after(services: Services, plan: ReplacementView) -> ReplacementView | None:
    since = Filters(admin_cluster=plan.admin_cluster, user_cluster=plan.user_cluster, since=plan.started_at)

    def latest(store: AuditStore) -> ReplacementView | None:
        return next((run for run in store.each(since) if run.run_id != plan.run_id), None)

    try:
        return await services.audit.ask(latest)
    except AuditUnavailable:  # a start must not wait for the audit; Temporal refuses a second run
        return None
