"""The questions that a run asks, and the commands with which an operator answers them. No I/O."""

import re
import shlex
from dataclasses import dataclass, replace

from replace_etcd.models import Input, recovery
from replace_etcd.models.request import DNS_LABEL, Approval, NodeDown, Resolution, SignedReason
from replace_etcd.temporal.admin_clusters import REPLACEMENT_PREFIX


@dataclass(frozen=True)
class Question:
    """The words for a run that waits for a person."""

    waits: str
    no_longer_waits: str
    state: str
    """The state on a page; `tone` is its CSS class."""
    tone: str = "bad"


APPROVAL = "approval"
_QUESTIONS = {
    APPROVAL: Question("waits for approval", "no longer waits for approval", "waiting for approval", "mild"),
    "resolve": Question("held, waits for a decision", "no longer held", "held"),
    "node": Question("waits for its node", "no longer waits for its node", "waiting for its node"),
}


def question_of(waiting_for: str) -> Question:
    """The question that `Progress.waiting_for` names, which may be a newer worker's."""
    unknown = Question(
        f"waits for {waiting_for}", "no longer waits", f"waiting for {waiting_for.replace('_', ' ')}"
    )
    return _QUESTIONS.get(waiting_for, unknown)


@dataclass(frozen=True)
class AnswerCommand:
    """One possible answer: what it does, its `replace-etcd` command, and the workflow update that the command sends."""

    meaning: str
    command: str
    update: str
    argument: dict[str, str]


ARGUMENTS: dict[str, type[Input]] = {
    "approve": Approval,
    "decline": Approval,
    "resolve": Resolution,
    "abort": SignedReason,
    "confirm_node_down": NodeDown,
}
"""The argument of each update."""
_SIGNED = {"by": "YOU", "reason": "WHY"}
ANSWERS = {
    "approve": AnswerCommand("carry out this plan", "approve {}", "approve", {"approver": "YOU"}),
    "decline": AnswerCommand(
        "change nothing", "decline {}", "decline", {"approver": "YOU", "comment": "WHY"}
    ),
    "resolve retry": AnswerCommand(
        "check everything again and continue from the present state",
        "resolve retry {}",
        "resolve",
        {"choice": "retry", "by": "YOU"},
    ),
    "resolve abandon": AnswerCommand(
        "end the run now in a safe state; the next start continues from there",
        "resolve abandon {} --reason WHY",
        "resolve",
        {"choice": "abandon", **_SIGNED},
    ),
    "abort": AnswerCommand("stop and roll back all changes", "abort {} --reason WHY", "abort", _SIGNED),
    "confirm_node_down": AnswerCommand(
        "only if the machine is off: the pod is deleted by force and starts on another node",
        "confirm-node-down {} --reason WHY",
        "confirm_node_down",
        _SIGNED,
    ),
}
RECOVERY_ANSWERS = ANSWERS | {
    "approve": AnswerCommand(
        "carry out this plan; NAME is the name of etcd's StatefulSet",
        "approve {} --confirm NAME",
        "approve",
        {"approver": "YOU", "confirm": "NAME"},
    ),
    "resolve retry": replace(ANSWERS["resolve retry"], meaning="repeat what has failed, and continue"),
    "resolve abandon": replace(
        ANSWERS["resolve abandon"],
        meaning="end the run, with the clients stopped; the next recovery continues",
    ),
    "confirm_node_down": replace(
        ANSWERS["confirm_node_down"], meaning="only if each machine is off: its member gets a new volume"
    ),
}


def is_recovery(workflow_id: str, workflow_type: str = "") -> bool:
    """Whether a run is a recovery. A run may have any id, so the id counts only if the type is not known."""
    if workflow_type:
        return workflow_type == recovery.WORKFLOW_TYPE
    return workflow_id.startswith(recovery.ID_PREFIX)


def answers_of(workflow_id: str, workflow_type: str = "") -> dict[str, AnswerCommand]:
    """The answers of a recovery, or else of a replacement."""
    return RECOVERY_ANSWERS if is_recovery(workflow_id, workflow_type) else ANSWERS


def user_cluster_of(workflow_id: str) -> str:
    """The shortest name for the command line, quoted for the shell: the user cluster, or the workflow id.

    The workflow id is used for a plan, a recovery and a named admin cluster, because it identifies the same run
    whatever the shell's settings are.
    """
    name = workflow_id.removeprefix(REPLACEMENT_PREFIX)
    return shlex.quote(name if re.fullmatch(DNS_LABEL, name) else workflow_id)


def command(choice: str, workflow_id: str, workflow_type: str = "") -> str:
    """The `replace-etcd` command that gives this answer."""
    answer = answers_of(workflow_id, workflow_type)[choice]
    return f"replace-etcd {answer.command.format(user_cluster_of(workflow_id))}"
