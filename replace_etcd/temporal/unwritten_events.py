"""Finds out from Temporal whether a worker fails to write to the audit, which no other process can test."""

from temporalio.client import Client

from replace_etcd.temporal import any_id

WORKFLOW_TYPE = "DeliverAudit"
STEP = "append_audit_events"
MOST = 10
UNWRITTEN = "a worker cannot write the events of a run to the audit; `replace-etcd doctor` shows why"


async def has_unwritten_events(client: Client, task_queue: str) -> bool:
    """Whether a run has ended and left events whose write still fails. The same workflow also delivers notices."""
    queue = any_id.literal(task_queue)
    query = f"WorkflowType = '{WORKFLOW_TYPE}' AND TaskQueue = {queue} AND ExecutionStatus = 'Running'"
    async for run in client.list_workflows(query, limit=MOST):
        described = await any_id.describe(client, run.id, run.run_id)
        pending = described.raw_description.pending_activities if described else ()
        if any(step.activity_type.name == STEP and step.HasField("last_failure") for step in pending):
            return True
    return False
