"""The commands that answer a waiting replacement, for the Web UI and the command line alike."""

import json
from dataclasses import dataclass

REPLACEMENT_PREFIX = "replace-etcd."


@dataclass(frozen=True)
class AnswerCommand:
    """One choice: what it does, the command for it, and the update that this sends."""

    meaning: str
    command: str
    update: str
    argument: dict[str, str]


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
        "end it now in a safe state; the next start continues from there",
        "resolve abandon {} --reason WHY",
        "resolve",
        {"choice": "abandon", **_SIGNED},
    ),
    "abort": AnswerCommand("stop and put everything back", "abort {} --reason WHY", "abort", _SIGNED),
    "confirm_node_down": AnswerCommand(
        "only if the machine is off: the pod is deleted by force and starts on another node",
        "confirm-node-down {} --reason WHY",
        "confirm_node_down",
        _SIGNED,
    ),
}


def user_cluster_of(workflow_id: str) -> str:
    """The shortest name for the command line: the user cluster, or the workflow id.

    The id is for a plan, and for a named admin cluster: it means the same whatever the shell's settings are.
    """
    name = workflow_id.removeprefix(REPLACEMENT_PREFIX)
    return workflow_id if "." in name else name


def command(choice: str, workflow_id: str) -> str:
    """The command for `replace-etcd`."""
    return f"replace-etcd {ANSWERS[choice].command.format(user_cluster_of(workflow_id))}"


def temporal_command(choice: str, workflow_id: str) -> str:
    """The command for the Temporal CLI."""
    answer = ANSWERS[choice]
    return (
        f"temporal workflow update execute \\\n"
        f"  --workflow-id {workflow_id} \\\n"
        f"  --name {answer.update} --input '{json.dumps(answer.argument)}'"
    )
