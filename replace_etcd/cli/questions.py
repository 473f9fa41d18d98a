"""Turns the open question of a run into a question in the terminal, and the reply into the run's update."""

from typing import NamedTuple

from replace_etcd.cli import terminal
from replace_etcd.models import Input
from replace_etcd.models.kinds import RunKind
from replace_etcd.models.recovery import RecoveryApproval
from replace_etcd.models.request import Approval, Choice, NodeDown, Resolution, SignedReason
from replace_etcd.models.result import Progress
from replace_etcd.runs.answers import APPROVAL

IN_THE_TERMINAL = "in the terminal"
LATER = "later"
WORDS = {"retry": "resolve retry", "abandon": "resolve abandon", "abort": "abort", "off": "confirm_node_down"}
OUT_OF_SERVICE = (
    "A network volume moves at once, instead of after six minutes, if the node is tainted as out of service.\n"
    "Kubernetes then also force-deletes the node's other terminating pods. Taint the node?"
)


class Answer(NamedTuple):
    """A workflow update with its argument."""

    update: str
    argument: Input


async def ask(kind: RunKind, progress: Progress, by: str) -> Answer | None:
    """Ask the person; None if they leave the question for later."""
    if progress.waiting_for == APPROVAL:
        approval = await _ask_for_approval(kind, by)
        return Answer(
            "approve" if approval else "decline", approval or Approval(approver=by, comment=IN_THE_TERMINAL)
        )
    offered = {
        word: kind.answers[choice].meaning for word, choice in WORDS.items() if choice in progress.choices
    }
    try:
        word = await terminal.choose(offered | {LATER: "exit now; the same command asks again"})
        if word == "off":
            return await _ask_how_node_is_off(kind, by) or await ask(kind, progress, by)
    except terminal.NoAnswer:
        return None
    if word == "abort":
        return Answer("abort", SignedReason(by=by, reason=IN_THE_TERMINAL))
    if word == LATER:
        return None
    return Answer("resolve", Resolution(choice=Choice(word), by=by, reason=IN_THE_TERMINAL))


async def _ask_for_approval(kind: RunKind, by: str) -> Approval | None:
    """Ask below the plan; None if the person declines."""
    if not kind.approval_needs_name:
        is_approved = await terminal.confirm(kind.approval_prompt)
        return Approval(approver=by, comment=IN_THE_TERMINAL) if is_approved else None
    try:
        name = await terminal.ask(kind.approval_prompt)
    except terminal.NoAnswer:
        return None
    return RecoveryApproval(approver=by, comment=IN_THE_TERMINAL, confirm=name) if name else None


async def _ask_how_node_is_off(kind: RunKind, by: str) -> Answer | None:
    reason = await terminal.ask("How do you know that the machine is off? (An empty line goes back.)")
    if not reason:
        return None
    taint = kind.moves_volume and await terminal.confirm(OUT_OF_SERVICE)
    return Answer("confirm_node_down", NodeDown(by=by, reason=reason, out_of_service=taint))
