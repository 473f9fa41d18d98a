"""Decides which answers a run's page offers, and sends a pressed answer through the code of the JSON routes."""

from collections.abc import Mapping
from dataclasses import dataclass

from replace_etcd.api import answer_routes
from replace_etcd.api.answer_routes import ApprovalBody, NodeDownBody, ReasonBody, ResolveBody
from replace_etcd.api.authentication import APPROVERS, OPERATORS, Caller, require
from replace_etcd.api.problems import Problem
from replace_etcd.api.services import Services
from replace_etcd.api.site.forms import validated
from replace_etcd.api.tokens import Role
from replace_etcd.models.commands import OurCommand
from replace_etcd.models.phase import Phase
from replace_etcd.runs.answers import command
from replace_etcd.runs.view import RunView


@dataclass(frozen=True)
class Kind:
    """One kind of answer. With a `fold`, its button is hidden under that heading, so that no stray touch sends it."""

    label: str
    roles: tuple[Role, ...]
    fold: str = ""


KINDS = {
    "approve": Kind("Approve", APPROVERS),
    "decline": Kind("Decline", APPROVERS),
    "resolve retry": Kind("Retry", OPERATORS),
    "confirm_node_down": Kind("Confirm: the machine is off", APPROVERS, fold="The machine is off"),
    "resolve abandon": Kind("Abandon", OPERATORS, fold="Abandon the run"),
    "abort": Kind("Abort", OPERATORS, fold="Abort the run"),
}
# The text covers both cases, because the run may pass that point while the page is read.
ABORT_MEANS = "before the point of no return, roll back all changes; after it, the run finishes first"


@dataclass(frozen=True)
class Button:
    """An answer that the run accepts now; `obstacle` says why this person cannot give it."""

    choice: str
    kind: Kind
    meaning: str
    command: OurCommand | None
    """None if the answer must not come from a terminal."""
    obstacle: str


def buttons_of(run: RunView, caller: Caller) -> list[Button]:
    """The choices of the open question, and `abort` where it stops the run."""
    choices = {*run.progress.choices, *(["abort"] if _offers_abort(run, caller) else [])}
    return [_button(run, caller, choice) for choice in KINDS if choice in choices]


def _offers_abort(run: RunView, caller: Caller) -> bool:
    if run.progress.waiting_for == "approval" and caller.has(*APPROVERS):
        return False  # this person can decline instead
    is_too_late = run.is_irreversible or run.progress.phase in (Phase.HELD, Phase.ROLLING_BACK)
    return run.is_live and not (run.is_of_many or run.progress.outcome or is_too_late)


def _button(run: RunView, caller: Caller, choice: str) -> Button:
    kind = KINDS[choice]
    meaning = ABORT_MEANS if choice == "abort" else run.found.kind.answers[choice].meaning
    obstacle = missing_role(caller, *kind.roles)
    if choice == "approve" and run.view.requested_by == caller.name:
        obstacle = "You requested this run, so somebody else has to approve it."
    # A terminal verifies no name and no role, so no command is shown that would bypass either check.
    needs_token = choice in ("approve", "decline", *run.progress.needs_token) or bool(obstacle)
    typed = None if needs_token else command(choice, run.view.run_id, run.found.kind)
    return Button(choice, kind, meaning, typed, obstacle)


def whose_answer(run: RunView) -> str:
    """The sentence that says who can let a waiting run continue."""
    choices = run.progress.choices
    if "approve" in choices:
        other = f", other than {run.view.requested_by}" if run.view.requested_by else ""
        return f"Needs the approval of somebody with the role {' or '.join(APPROVERS)}{other}."
    can_retry = "resolve retry" in choices
    needs = f"Needs the answer of somebody with the role {' or '.join(OPERATORS if can_retry else APPROVERS)}"
    if can_retry and "confirm_node_down" in choices:
        return f"{needs}; only the role {' or '.join(APPROVERS)} can confirm that the machine is off."
    return f"{needs}."


def missing_role(caller: Caller, *roles: Role) -> str:
    """The sentence for a person who has none of these roles; otherwise empty."""
    return "" if caller.has(*roles) else f"Your token lacks the role {' or '.join(roles)}."


async def press(services: Services, run_id: str, caller: Caller, form: Mapping[str, str]) -> None:
    """Send the answer of a form to the question that the form has shown."""
    choice = form.get("choice", "")
    question = form.get("question", "")
    comment = form.get("comment", "")
    if choice not in KINDS or not question:
        raise Problem(422, "invalid-input", "the form names no answer or no question")
    require(caller, *KINDS[choice].roles)
    update, _, decision = choice.partition(" ")
    body: ApprovalBody | ReasonBody
    if update in ("approve", "decline"):
        body = validated(ApprovalBody, comment=comment, confirm=form.get("confirm"))
    elif update == "resolve":
        body = validated(ResolveBody, reason=comment, choice=decision)
    elif update == "confirm_node_down":
        body = validated(NodeDownBody, reason=comment, out_of_service="out_of_service" in form)
    else:
        body = validated(ReasonBody, reason=comment)
    await answer_routes.answer(services, run_id, caller, update, body, question=question)
