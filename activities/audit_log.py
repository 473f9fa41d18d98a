"""The audit: events are appended while the steps of a replacement go on.

A repeat changes nothing, because each event of a run has its own key. If the database cannot be used, the step is
retried, and the workflow keeps what was not delivered.
"""

from replace_etcd.models.audit import AuditEvent, EventKind
from replace_etcd.models.steps import AuditInput, StepResult
from replace_etcd.step import step
from replace_etcd.toolbox import Toolbox


class AuditActivities:
    """Steps that act on the audit's database."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(attempt=10, total=20, waits=True)
    async def append_audit_events(self, input: AuditInput) -> StepResult:
        """Append the events that are not there yet."""
        if self._tools.audit is None:
            return StepResult(note="no audit is kept, because REPLACE_ETCD_AUDIT is empty")
        events = [await self._with_who_started(event) for event in input.events]
        appended = await self._tools.audit.append(events)
        return StepResult(note=f"{appended} of {len(input.events)} events were new")

    async def _with_who_started(self, event: AuditEvent) -> AuditEvent:
        """Add Temporal's name for the client to a request that does not say who asks."""
        if event.kind is not EventKind.STARTED or event.data.get("request", {}).get("requested_by"):
            return event
        by = await self._tools.runs.requested_by(event.workflow_id, event.run_id)
        return event.model_copy(update={"data": event.data | {"started_by": by}}) if by else event
