"""What people and programs say to Temporal at the wrong moment: cancel, abort, terminate, reset, start once more."""

from temporalio.api.enums.v1 import EventType
from temporalio.client import WorkflowHandle
from temporalio.exceptions import WorkflowAlreadyStartedError

from tests.lab.explorer.actors import Actor
from tests.support.faults.run_context import RunContext
from tests.support.faults.schedule import Fault
from tests.support.temporal.resets import reset_to

REASON = "the explorer"


def _newest(context: RunContext) -> WorkflowHandle[object, object]:
    return context.client.get_workflow_handle(context.place.workflow_id)


async def cancel(context: RunContext, fault: Fault) -> str:
    """As the server's own cancel."""
    await _newest(context).cancel()
    return "asked for"


async def abort(context: RunContext, fault: Fault) -> str:
    """By the update."""
    await _newest(context).execute_update("abort", {"by": REASON, "reason": "a whim"})
    return "accepted"


async def terminate(context: RunContext, fault: Fault) -> str:
    """No compensation runs; somebody may start it again before the janitor comes."""
    await _newest(context).terminate(REASON)
    if not fault.params["again"]:
        return "terminated"
    await context.start()
    return "terminated, and started again"


async def reset(context: RunContext, fault: Fault) -> str:
    """Back to an earlier moment of its history: the run forgets what it has done since."""
    history = await _newest(context).fetch_history()
    points = [
        event.event_id
        for event in history.events
        if event.event_type == EventType.EVENT_TYPE_WORKFLOW_TASK_COMPLETED
    ]
    if not points:
        return "too early"
    point = points[int((len(points) - 1) * fault.params["back"])]
    await reset_to(context.client, context.place.workflow_id, point, run_id=history.run_id, why=REASON)
    return f"to event {point} of {history.events[-1].event_id}"


async def start_again(context: RunContext, fault: Fault) -> str:
    """Somebody starts the same replacement: Temporal keeps a second one out while one runs."""
    try:
        return f"run {await context.start()}"
    except WorkflowAlreadyStartedError:
        return "kept out"


async def start_another(context: RunContext, fault: Fault) -> str:
    """Somebody starts one under an id of their own, which Temporal lets in."""
    return f"run {await context.start(f'{context.place.workflow_id}.by-somebody')}"


ACTORS: dict[str, Actor] = {
    "cancel": cancel,
    "abort": abort,
    "terminate": terminate,
    "reset": reset,
    "second-start": start_again,
    "second-run": start_another,
}
