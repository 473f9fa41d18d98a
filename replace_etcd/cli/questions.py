"""Turns the open question of a run into a question in the terminal, and the reply into the run's update."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from replace_etcd.cli import terminal
from replace_etcd.models import Input, failed_replicas, recovery
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import Approval, Choice, NodeDown, Resolution, SignedReason
from replace_etcd.models.result import Progress
from replace_etcd.runs.answers import ANSWERS, APPROVAL, RECOVERY_ANSWERS, AnswerCommand
from replace_etcd.runs.phases import REPLACEMENT, UNCHANGED, Changes, Standing, phases_of
from replace_etcd.temporal import replacements

IN_THE_TERMINAL = "in the terminal"
LATER = "later"
WORDS = {"retry": "resolve retry", "abandon": "resolve abandon", "abort": "abort", "off": "confirm_node_down"}
OUT_OF_SERVICE = (
    "A network volume moves at once, instead of after six minutes, if the node is tainted as out of service.\n"
    "Kubernetes then also force-deletes the node's other terminating pods. Taint the node?"
)


@dataclass(frozen=True)
class Procedure:
    """What differs between the workflow types that a command attends."""

    approval: Callable[[str], Awaitable[Approval | None]]
    """Asks this person for approval in the terminal, below the plan; None if they decline."""
    standing: Callable[[str | None, Progress | None], Standing]
    """The state, from the phase that Temporal has stored and from the last progress that this command has seen."""
    command: Callable[[str], str]
    """The command that continues the run with this workflow id."""
    has_abort: bool = True
    """Whether the update `abort` stops the run; otherwise the workflow is cancelled."""
    answers: Mapping[str, AnswerCommand] = field(default_factory=lambda: ANSWERS)
    moves_volume: bool = True
    """Whether a volume leaves a node that is confirmed to be off, which a taint makes faster."""


def _standing_of_fleet(_: str | None, progress: Progress | None) -> Standing:
    if progress is not None and progress.phase in (Phase.PREFLIGHT, Phase.WAITING_FOR_APPROVAL):
        return UNCHANGED
    return Standing(Changes.REVERSIBLE, "replacements that have not begun can be left out")


def _fleet_command(workflow_id: str) -> str:
    node = workflow_id.partition(".node.")[2]
    return f"replace-etcd start --node {node}" if node else "replace-etcd start --all-failed"


def _yes_to(question: str) -> Callable[[str], Awaitable[Approval | None]]:
    async def approval(by: str) -> Approval | None:
        return Approval(approver=by, comment=IN_THE_TERMINAL) if await terminal.confirm(question) else None

    return approval


async def _typed_name(by: str) -> Approval | None:
    try:
        name = await terminal.ask("To carry out this plan, type the StatefulSet's name (nothing declines):")
    except terminal.NoAnswer:
        return None
    return recovery.RecoveryApproval(approver=by, comment=IN_THE_TERMINAL, confirm=name) if name else None


def _standing_of_recovery(phase: str | None, progress: Progress | None) -> Standing:
    return phases_of(recovery.Action.RESTORE, phase).standing(phase, progress)


PROCEDURES = {
    replacements.WORKFLOW: Procedure(
        approval=_yes_to("Carry out this plan?"),
        standing=REPLACEMENT.standing,
        command=lambda workflow_id: f"replace-etcd start --user-cluster {workflow_id.rpartition('.')[2]}",
    ),
    failed_replicas.WORKFLOW_TYPE: Procedure(
        approval=_yes_to("Carry out these plans?"),
        standing=_standing_of_fleet,
        command=_fleet_command,
        has_abort=False,
    ),
    recovery.WORKFLOW_TYPE: Procedure(
        approval=_typed_name,
        standing=_standing_of_recovery,
        command=lambda workflow_id: f"replace-etcd recover --user-cluster {workflow_id.rpartition('.')[2]}",
        answers=RECOVERY_ANSWERS,
        moves_volume=False,
    ),
}


class Answer(NamedTuple):
    """A workflow update with its argument."""

    update: str
    argument: Input


async def ask(procedure: Procedure, progress: Progress, by: str) -> Answer | None:
    """Ask the person; None if they leave the question for later."""
    if progress.waiting_for == APPROVAL:
        approval = await procedure.approval(by)
        return Answer(
            "approve" if approval else "decline", approval or Approval(approver=by, comment=IN_THE_TERMINAL)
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
        return Answer("abort", SignedReason(by=by, reason=IN_THE_TERMINAL))
    if word == LATER:
        return None
    return Answer("resolve", Resolution(choice=Choice(word), by=by, reason=IN_THE_TERMINAL))


async def _ask_how_node_is_off(procedure: Procedure, by: str) -> Answer | None:
    reason = await terminal.ask("How do you know that the machine is off? (An empty line goes back.)")
    if not reason:
        return None
    taint = procedure.moves_volume and await terminal.confirm(OUT_OF_SERVICE)
    return Answer("confirm_node_down", NodeDown(by=by, reason=reason, out_of_service=taint))
