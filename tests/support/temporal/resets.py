"""Resets runs as `temporal workflow reset` does: the run ends, and a new run continues from an earlier task."""

from __future__ import annotations

import uuid
from typing import Any

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.workflowservice.v1 import ResetWorkflowExecutionRequest
from temporalio.client import Client, WorkflowHandle

ANSWERS = ["RESET_REAPPLY_EXCLUDE_TYPE_SIGNAL", "RESET_REAPPLY_EXCLUDE_TYPE_UPDATE"]
FIRST_TASK = 4
"""The id of the event that completes the first workflow task of every run."""


async def reset_to(
    client: Client,
    workflow_id: str,
    event: int,
    *,
    run_id: str = "",
    why: str = "a test",
    reapplies: bool = True,
) -> str:
    """Reset a run (by default the newest) to the task that this event completes; return the new run's id."""
    request = ResetWorkflowExecutionRequest(
        namespace=client.namespace,
        workflow_execution=WorkflowExecution(workflow_id=workflow_id, run_id=run_id),
        reason=why,
        workflow_task_finish_event_id=event,
        reset_reapply_exclude_types=[] if reapplies else ANSWERS,
        request_id=uuid.uuid4().hex,
    )
    return (await client.workflow_service.reset_workflow_execution(request)).run_id


async def tasks_that_scheduled(handle: WorkflowHandle[Any, Any], activity: str) -> list[int]:
    """Return, in order, the events that complete the workflow tasks that scheduled this activity."""
    events = (await handle.fetch_history()).events
    scheduled = [event.activity_task_scheduled_event_attributes for event in events]
    return [
        each.workflow_task_completed_event_id for each in scheduled if each.activity_type.name == activity
    ]
