"""The commands with which an operator answers a waiting replacement, as the Web UI and the command line show them."""

import json
from dataclasses import dataclass

REPLACEMENT_PREFIX = "replace-etcd."


@dataclass(frozen=True)
class AnswerCommand:
    """One possible answer: what it does, its `replace-etcd` command, and the workflow update that the command sends."""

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


def user_cluster_of(workflow_id: str) -> str:
    """The shortest name for the command line: the user cluster, or the workflow id.

    The workflow id is used for a plan and for a named admin cluster, because it identifies the same run whatever the
    shell's settings are.
    """
    name = workflow_id.removeprefix(REPLACEMENT_PREFIX)
    return workflow_id if "." in name else name


def command(choice: str, workflow_id: str) -> str:
    """The `replace-etcd` command that gives this answer."""
    return f"replace-etcd {ANSWERS[choice].command.format(user_cluster_of(workflow_id))}"


def temporal_command(choice: str, workflow_id: str) -> str:
    """The `temporal` CLI command that gives this answer."""
    answer = ANSWERS[choice]
    return (
        f"temporal workflow update execute \\\n"
        f"  --workflow-id {workflow_id} \\\n"
        f"  --name {answer.update} --input '{json.dumps(answer.argument)}'"
    )
