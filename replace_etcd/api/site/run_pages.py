"""`/replacements/ID`: the page of one run, and the forms of that page."""

from dataclasses import dataclass
from http import HTTPStatus
from typing import Annotated

from fastapi import APIRouter, Path, Request, Response
from pydantic import ValidationError

from replace_etcd.api import idempotent_start, lookup
from replace_etcd.api.authentication import Caller, Reader, Starter
from replace_etcd.api.idempotent_start import Key
from replace_etcd.api.problems import Problem
from replace_etcd.api.replacement_routes import Id
from replace_etcd.api.services import InjectedServices, Services
from replace_etcd.api.site import buttons
from replace_etcd.api.site.forms import SessionForm
from replace_etcd.api.site.render import page, redirect
from replace_etcd.api.tokens import Role
from replace_etcd.audit.store import AuditStore, AuditUnavailable
from replace_etcd.audit.views import Filters, ReplacementView
from replace_etcd.models.commands import OurCommand
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Outcome
from replace_etcd.models.shown_question import question_id
from replace_etcd.runs.view import RunView
from replace_etcd.temporal.announcements import start_command

RunId = Annotated[str, Path(pattern=f"^{lookup.UUID.pattern}$")]
"""A form names its run by id: the name of a user cluster may stand for a newer run by now."""
NOT_A_PLAN = "only the plan of a replacement that has passed its checks can be started"
router = APIRouter(prefix="/replacements")


@router.get("/{id}")
async def run_page(request: Request, services: InjectedServices, caller: Reader, id: Id) -> Response:
    """The page of a replacement, a plan, a recovery, or the run of a whole node."""
    return await _page(request, services, caller, id)


@router.post("/{id}/answer")
async def answer(
    request: Request, services: InjectedServices, caller: Reader, id: RunId, form: SessionForm
) -> Response:
    """Send an answer. If it is not accepted, the page says why, and keeps the comment."""
    try:
        await buttons.press(services, id, caller, form)
    except Problem as problem:
        return await _page(request, services, caller, id, problem=problem, comment=form.get("comment", ""))
    return redirect(request, f"/replacements/{id}")


@router.post("/{id}/start")
async def start(
    request: Request, services: InjectedServices, caller: Starter, id: RunId, form: SessionForm
) -> Response:
    """Start the replacement of a plan, and lead to its page. `after` is the latest run that the page has shown.

    The plan may be hours old, so the replacement makes a new plan, for the same pod, and waits until a second person
    has approved that plan. Everybody who presses the button gets the same run.
    """
    after = form.get("after", "")
    if after and not lookup.UUID.fullmatch(after):
        raise Problem(422, "invalid-input", "after: is not the id of a run")
    try:
        plan = await lookup.show(services, id)
        if (wanted := _request_of(plan)) is None:
            raise Problem(409, "not-taken", NOT_A_PLAN)  # noqa: TRY301 - shown on the page, like any refusal
        key = Key(f"plan/{plan.found.run_id}/after/{after}", "plan", plan.found.run_id)
        started = await idempotent_start.start(services.of(plan.view.admin_cluster), wanted, caller, key)
    except Problem as problem:
        return await _page(request, services, caller, id, problem=problem)
    return redirect(request, f"/replacements/{started.run_id}")


async def _page(
    request: Request,
    services: Services,
    caller: Caller,
    name: str,
    *,
    problem: Problem | None = None,
    comment: str = "",
) -> Response:
    try:
        run = await lookup.show(services, name)
    except Problem as outage:
        raise problem or outage from None  # what became of an answer matters more
    return page(
        request,
        "run.html",
        problem.status if problem else HTTPStatus.OK,
        run=run,
        buttons=buttons.buttons_of(run, caller),
        question=question_id(run.progress.deadline),
        offer=await _offer_of(services, run),
        cannot_start=buttons.missing_role(caller, Role.START),
        problem=problem,
        comment=comment,
    )


@dataclass(frozen=True)
class Offer:
    """What a plan's page offers. `latest` is the newest run of the user cluster since the plan was made."""

    command: OurCommand
    latest: ReplacementView | None = None

    @property
    def is_open(self) -> bool:
        """Whether the plan can be started: no run has followed it, or that run has ended without a new member."""
        return self.latest is None or self.latest.outcome not in (None, Outcome.REPLACED, Outcome.RECOVERED)


async def _offer_of(services: Services, plan: RunView) -> Offer | None:
    """The offer on the page of a replacement's plan that has passed its checks; None for any other run."""
    request, view = _request_of(plan), plan.view
    if request is None:
        return None
    command = start_command(request, request.failed_replica, view.admin_cluster)
    since = Filters(admin_cluster=view.admin_cluster, user_cluster=view.user_cluster, since=view.started_at)

    def latest(store: AuditStore) -> ReplacementView | None:
        return next((run for run in store.each(since) if not run.dry_run), None)

    try:
        return Offer(command, await services.audit.ask(latest))
    except AuditUnavailable:  # a start must not wait for the audit; Temporal refuses a second run
        return Offer(command)


def _request_of(plan: RunView) -> ReplacementRequest | None:
    target = plan.plan.target if plan.plan else None
    if plan.view.outcome is not Outcome.PLANNED or target is None or not plan.request:
        return None
    # Not the node: a run may move the pod away from a dead node, and would then refuse its own result.
    shown = {"failed_replica": target.replica, "require_approval": True}
    asked = {name: value for name, value in plan.request.items() if name != "dry_run"}
    if asked.get("new_volume") and not asked.get("only_if_failed"):
        del shown["failed_replica"]  # with its name, the member would move even if it has recovered
    try:
        return ReplacementRequest.model_validate(asked | shown)
    except ValidationError:  # the plan has an option of a newer release, which this one cannot pass on
        return None
