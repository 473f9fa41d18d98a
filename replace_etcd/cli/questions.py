"""Turns the open question of a run into a question in the terminal, and the reply into the run's update."""

from __future__ import annotations

from typing import NamedTuple

from replace_etcd.cli import terminal
from replace_etcd.cli.procedures import Procedure
from replace_etcd.models import Input
from replace_etcd.models.request import Approval, Choice, NodeDown, Resolution, SignedReason
from replace_etcd.models.result import Progress

APPROVAL = "approval"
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


async def ask(procedure: Procedure, progress: Progress, by: str) -> Answer | None:
    """Ask the person; None if they leave the question for later."""
    if progress.waiting_for == APPROVAL:
        approval = await procedure.approval(by)
        return Answer(
            "approve" if approval else "decline", approval or Approval(approver=by, comment="in the terminal")
        )
    offered = {
        word: procedure.answers[choice].meaning
        for word, choice in WORDS.items()
        if choice in progress.choices
    }
    try:
        word = await terminal.choose(offered | {LATER: "exit now; the same command asks again"})
        if word == "off":
            return await _ask_how_node_is_off(procedure, by) or await ask(procedure, progress, by)
    except terminal.NoAnswer:
        return None
    if word == "abort":
        return Answer("abort", SignedReason(by=by, reason="in the terminal"))
    if word == LATER:
        return None
    return Answer("resolve", Resolution(choice=Choice(word), by=by, reason="in the terminal"))


async def _ask_how_node_is_off(procedure: Procedure, by: str) -> Answer | None:
    reason = await terminal.ask("How do you know that the machine is off? (An empty line goes back.)")
    if not reason:
        return None
    taint = procedure.moves_volume and await terminal.confirm(OUT_OF_SERVICE)
    return Answer("confirm_node_down", NodeDown(by=by, reason=reason, out_of_service=taint))
