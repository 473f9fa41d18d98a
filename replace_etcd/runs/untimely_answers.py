"""Says why a run rejects an answer that comes twice or too early, and what to do instead. No I/O."""

from dataclasses import dataclass

from replace_etcd.models.request import Approval, NodeDown, Resolution

OF_THE_PLAN = ("approve", "decline")
TO_STOP = "to stop the run, use abort"
NOTHING_NEEDED = "nothing more is needed"


@dataclass(frozen=True)
class Standing:
    """What a run is doing, the answers that it accepts now, and the answers that it has accepted."""

    state: str
    """Completes the clause "it is ..."."""
    choices: list[str]
    is_planning: bool
    approved: Approval | None = None
    declined: Approval | None = None
    resolved: Resolution | None = None
    node_down: NodeDown | None = None
    how_to_stop: str = TO_STOP


def why_untimely(choice: str, run: Standing) -> str:
    """Return the message that rejects the answer `choice`: the cause, and the next step."""
    cause, next_step = _of_the_plan(choice, run) if choice in OF_THE_PLAN else _of_a_hold(choice, run)
    if run.choices:
        next_step = f"it accepts: {', '.join(run.choices)}"
    return f"this run does not wait for {choice}: {cause}; {next_step}"


def _of_the_plan(choice: str, run: Standing) -> tuple[str, str]:
    if run.declined:
        return f"{run.declined.approver} has already declined the plan", "to try again, start a new run"
    if run.approved:
        next_step = NOTHING_NEEDED if choice == "approve" else run.how_to_stop
        return f"{run.approved.approver} has already approved the plan", next_step
    if run.is_planning:
        return "the plan is not ready", "wait until the run shows its plan and asks for approval"
    return f"it is {run.state}", f"it has asked for no approval; {run.how_to_stop}"


def _of_a_hold(choice: str, run: Standing) -> tuple[str, str]:
    if choice == "confirm_node_down":
        if run.node_down:
            return f"{run.node_down.by} has already confirmed that the machine is off", NOTHING_NEEDED
        return f"it is {run.state}", "a run asks for this if its member has to leave a node that is not Ready"
    if run.resolved:
        answered = f"{run.resolved.by} has already answered the last hold with {run.resolved.choice.value}"
        return answered, "the run asks again if it holds again"
    return f"it is {run.state}", f"only a run that holds can be retried or abandoned; {run.how_to_stop}"
