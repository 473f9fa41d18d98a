"""What differs between the workflow types that a local command attends (`attend`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import Enum, auto

from replace_etcd.cli import terminal
from replace_etcd.models import failed_replicas
from replace_etcd.models.phase import BEFORE_THE_REMOVAL, REJOINED, Phase
from replace_etcd.models.result import Progress
from replace_etcd.temporal import replacements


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

    approves: Callable[[Progress], Awaitable[bool]]
    """Asks for approval in the terminal, below the plan."""
    standing: Callable[[Phase | None, Progress | None], Standing]
    """The state, from the phase that Temporal has stored and from the last progress that this command has seen."""
    command: Callable[[str], str]
    """The command that continues the run with this workflow id."""
    has_abort: bool = True
    """Whether the update `abort` stops the run; otherwise the workflow is cancelled."""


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


PROCEDURES = {
    replacements.WORKFLOW: Procedure(
        approves=lambda _: terminal.confirm("Carry out this plan?"),
        standing=_standing_of_replacement,
        command=lambda workflow_id: f"replace-etcd start --user-cluster {workflow_id.rpartition('.')[2]}",
    ),
    failed_replicas.WORKFLOW_TYPE: Procedure(
        approves=lambda _: terminal.confirm("Carry out these plans?"),
        standing=_standing_of_fleet,
        command=_fleet_command,
        has_abort=False,
    ),
}
