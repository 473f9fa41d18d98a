"""Says why the next step of an open run cannot start, from what Temporal knows without a worker.

Temporal keeps such a run open without any time limit, so whoever waits for the run has to look for the cause.
"""

from contextlib import suppress

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.enums.v1 import PendingActivityState
from temporalio.api.workflowservice.v1 import GetWorkflowExecutionHistoryReverseRequest
from temporalio.client import Client, WorkflowExecutionDescription
from temporalio.exceptions import FailureError
from temporalio.service import RPCError

from replace_etcd.models.advice_text import printable
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import one_line
from replace_etcd.temporal import any_id, replacements, requirements
from replace_etcd.temporal.encryption import CannotDecrypt
from replace_etcd.temporal.names import waits_of

LAST_EVENTS = 20
READ_THE_LOG = Remedy.of(
    "read the worker's log",
    why="the run needs a worker that has its encryption keys, and is no older than the run",
)


async def why_stalled(client: Client, run: WorkflowExecutionDescription) -> Failure | None:
    """Return what the run lacks for its next step, with the remedy. None if it lacks nothing, or if that is not known.

    A worker that restarts also causes a stall for a moment, so a caller gives up only if the stall lasts.
    """
    try:
        return await _why_stalled(client, run) if any_id.is_running(run) else None
    except RPCError:
        return None


async def _why_stalled(client: Client, run: WorkflowExecutionDescription) -> Failure | None:
    described, queue = run.raw_description, run.task_queue
    if not await replacements.has_worker(client, queue):
        # A worker that may not register the search attributes does not poll without them.
        return Failure.of(replacements.no_worker(queue), await missing_attributes(client) or "")
    if described.pending_workflow_task.attempt > 1:
        return await missing_attributes(client) or await _failed_task(client, run)
    scheduled = PendingActivityState.PENDING_ACTIVITY_STATE_SCHEDULED
    has_unstarted_step = any(step.state == scheduled for step in described.pending_activities)
    if has_unstarted_step and not await replacements.waits_have_worker(client, queue):
        return replacements.no_worker(waits_of(queue))
    # Only the oldest child of a fleet is checked: a stalled child becomes the oldest, because the others end.
    oldest = min(described.pending_children, key=lambda child: child.initiated_id, default=None)
    child = await any_id.describe(client, oldest.workflow_id, oldest.run_id or None) if oldest else None
    return await why_stalled(client, child) if child else None


async def missing_attributes(client: Client) -> Failure | None:
    """Return what is wrong with the search attributes, if no run could get past its first task."""
    check = await requirements.check_search_attributes(client)
    if check.verdict is not Verdict.REFUSE:
        return None
    cause = f"Temporal's search attributes are not usable: {check.evidence}"
    return Failure(cause=cause, remedies=[check.detailed_remedy or Remedy.of(check.remedy)])


async def _failed_task(client: Client, run: WorkflowExecutionDescription) -> Failure:
    """Temporal retries a workflow task forever, and writes only its first failure into the history."""
    request = GetWorkflowExecutionHistoryReverseRequest(
        namespace=client.namespace,
        execution=WorkflowExecution(workflow_id=run.id, run_id=run.run_id),
        maximum_page_size=LAST_EVENTS,
    )
    said = ""
    with suppress(RPCError, CannotDecrypt):  # the words only complete the message
        answer = await client.workflow_service.get_workflow_execution_history_reverse(
            request, timeout=replacements.QUERY_TIMEOUT
        )
        for event in answer.history.events:
            if event.HasField("workflow_task_completed_event_attributes"):
                break
            if event.HasField("workflow_task_failed_event_attributes"):
                failure = event.workflow_task_failed_event_attributes.failure
                error = await client.data_converter.decode_failure(failure)
                said = printable(one_line(error.message if isinstance(error, FailureError) else str(error)))
                break
    return Failure(cause=f"a workflow task of {run.id} keeps failing", said=said, remedies=[READ_THE_LOG])
