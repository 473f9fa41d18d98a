"""What differs between the workflow types that a local command attends (`attend`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from replace_etcd.cli import terminal
from replace_etcd.models import failed_replicas, recovery
from replace_etcd.models.phase import BEFORE_THE_REMOVAL, REJOINED, Phase
from replace_etcd.models.request import Approval
from replace_etcd.models.result import Progress
from replace_etcd.temporal import replacements
from replace_etcd.temporal.answer_commands import ANSWERS, RECOVERY_ANSWERS, AnswerCommand

IN_THE_TERMINAL = "in the terminal"


class Changes(Enum):
    """What a run has done to the cluster."""

    NONE = auto()
    REVERSIBLE = auto()
    IRREVERSIBLE = auto()


@dataclass(frozen=True)
class Standing:
    """The state of the cluster while a run is suspended."""

    changes: Changes
    words: str


@dataclass(frozen=True)
class Procedure:
    """One workflow type."""

    approval: Callable[[str], Awaitable[Approval | None]]
    """Asks this person for approval in the terminal, below the plan; None if they decline."""
    standing: Callable[[Phase | None, Progress | None], Standing]
    """The state, from the phase that Temporal has stored and from the last progress that this command has seen."""
    command: Callable[[str], str]
    """The command that continues the run with this workflow id."""
    has_abort: bool = True
    """Whether the update `abort` stops the run; otherwise the workflow is cancelled."""
    answers: Mapping[str, AnswerCommand] = field(default_factory=lambda: ANSWERS)
    moves_volume: bool = True
    """Whether a volume leaves a node that is confirmed to be off, which a taint makes faster."""


UNCHANGED = Standing(Changes.NONE, "this run has changed nothing")


def _standing_of_replacement(phase: Phase | None, progress: Progress | None) -> Standing:
    if phase in (None, Phase.PREFLIGHT, Phase.WAITING_FOR_APPROVAL):
        return UNCHANGED
    waits_for_node = phase is Phase.HELD and progress is not None and "abort" in progress.choices
    if phase in BEFORE_THE_REMOVAL or waits_for_node:
        return Standing(
            Changes.REVERSIBLE,
            "the failed member is not removed yet, and its data is untouched. The StatefulSet may be edited, the"
            " PodDisruptionBudget replaced and the node cordoned; all of that can be rolled back",
        )
    if phase is Phase.ROLLING_BACK:
        return Standing(Changes.REVERSIBLE, "the failed member is not removed, and a rollback is half done")
    if phase in (*REJOINED, Phase.DONE):
        words = (
            "the new member is a voter; the StatefulSet and the PodDisruptionBudget may not be restored yet"
        )
    elif phase is Phase.HELD:
        words = "the run is on hold, and waits for a decision"
    else:
        words = (
            f"the failed member {'may be' if phase is Phase.REMOVING else 'is'} removed, which cannot be rolled"
            " back. etcd lacks one voter until the replacement is finished"
        )
    return Standing(Changes.IRREVERSIBLE, words)


def _standing_of_fleet(_: Phase | None, progress: Progress | None) -> Standing:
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


_EXAMINED = Standing(
    Changes.NONE, "this run has changed neither etcd nor its data; its record and its Pods may exist"
)
_SWITCHED = "every volume has been switched, which cannot be rolled back"
_RECOVERY_STANDINGS = {
    None: UNCHANGED,
    Phase.PREFLIGHT: UNCHANGED,
    Phase.EXAMINING: _EXAMINED,
    Phase.WAITING_FOR_APPROVAL: _EXAMINED,
    Phase.PREPARING: Standing(
        Changes.REVERSIBLE, "no member or client is stopped, and the data that the members use is untouched"
    ),
    Phase.STOPPING: Standing(
        Changes.REVERSIBLE, "the clients and the members may be stopped; the members' data is untouched"
    ),
    Phase.ADDING_MEMBERS: Standing(
        Changes.REVERSIBLE,
        "the voters run; the other pods may be kept stopped, and updateStrategy may be OnDelete",
    ),
    Phase.ROLLING_BACK: Standing(
        Changes.REVERSIBLE,
        "a rollback is half done: clients and members may be stopped; their data is untouched",
    ),
    Phase.SWITCHING: Standing(
        Changes.IRREVERSIBLE,
        "the clients are stopped, and only some volumes may have been switched; do not scale etcd up yourself",
    ),
    Phase.STARTING: Standing(
        Changes.IRREVERSIBLE, f"{_SWITCHED}; the members may not run yet, and the clients are stopped"
    ),
    Phase.VERIFYING: Standing(
        Changes.IRREVERSIBLE, f"{_SWITCHED}; the members are started, and the clients are stopped"
    ),
    Phase.HELD: Standing(Changes.IRREVERSIBLE, "the run waits for a decision; the clients may be stopped"),
}


def _standing_of_recovery(phase: Phase | None, progress: Progress | None) -> Standing:
    if phase is Phase.HELD and progress is not None and "abort" in progress.choices:  # asks about a lost node
        return _EXAMINED
    last = Standing(Changes.IRREVERSIBLE, f"{_SWITCHED}; the members are started, but the clients may not be")
    return _RECOVERY_STANDINGS.get(phase, last)


PROCEDURES = {
    replacements.WORKFLOW: Procedure(
        approval=_yes_to("Carry out this plan?"),
        standing=_standing_of_replacement,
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
