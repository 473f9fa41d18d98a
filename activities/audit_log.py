"""Appends the events of a run to the audit database while the replacement is in progress.

If the database is unavailable, the step is retried, and the workflow keeps the undelivered events.

Any Temporal client can state any name. So the HTTP API leaves a receipt in the database for each name that it has
verified, and `with_provenance` marks an event as verified only if that receipt exists.
"""

from collections.abc import Sequence
from datetime import timedelta

from activities import Activities
from replace_etcd.audit.receipts import ONLY_OF_THE_API, with_provenance
from replace_etcd.models import changed
from replace_etcd.models.audit import VERIFIED, AuditEvent, EventKind
from replace_etcd.models.steps import ApprovalChecked, AuditInput, StepResult
from replace_etcd.runs.earlier_runs import audit_events_in
from replace_etcd.steps.step import step


class AuditActivities(Activities):
    """Steps that use the audit database."""

    @step(
        start_to_close_timeout=timedelta(seconds=10),
        schedule_to_close_timeout=timedelta(seconds=20),
        waits=True,
    )
    async def append_audit_events(self, input: AuditInput) -> StepResult:
        """Append the events that the database does not have yet. Idempotent: each event of a run has a unique key."""
        if self._tools.audit is None:
            return StepResult(note="no audit is kept, because REPLACE_ETCD_AUDIT is empty")
        events = [
            await with_provenance(await self._with_starter(event), self._tools.audit, self._tools.runs)
            for event in await self._with_earlier_runs(input.events)
            # The API writes these kinds into the database itself, so such an event from a workflow is forged.
            if event.kind not in ONLY_OF_THE_API
        ]
        appended = await self._tools.audit.append(await self._under_original_ids(events))
        return StepResult(note=f"{appended} of {len(events)} events were new")

    @step(
        start_to_close_timeout=timedelta(seconds=5),
        schedule_to_close_timeout=timedelta(seconds=8),
        only_reads=True,
    )
    async def check_approval(self, approval: AuditEvent) -> ApprovalChecked:
        """Find out whether the HTTP API has verified the name in an approval, or in another answer."""
        if self._tools.audit is None:
            return ApprovalChecked(note="no answer can be verified, because REPLACE_ETCD_AUDIT is empty")
        proved = await with_provenance(approval, self._tools.audit, self._tools.runs)
        return ApprovalChecked(is_verified=bool(proved.data.get(VERIFIED)))

    async def _with_earlier_runs(self, events: Sequence[AuditEvent]) -> list[AuditEvent]:
        """Before the event of an upgrade, insert the events of the earlier runs, which may not have delivered all."""
        completed = []
        for event in events:
            if run_ids := event.data.get("evidence", {}).get("upgraded_from"):
                completed += audit_events_in(await self._tools.runs.histories_of(event.workflow_id, run_ids))
            completed.append(event)
        return completed

    async def _under_original_ids(self, events: Sequence[AuditEvent]) -> list[AuditEvent]:
        """File the events of an upgraded run under its original ID. Its start keeps its key, and so is stored once."""
        runs = {(event.workflow_id, event.run_id) for event in events}
        originals = {run_id: await self._tools.runs.original_run_id(name, run_id) for name, run_id in runs}

        def filed(event: AuditEvent) -> AuditEvent:
            original = originals[event.run_id]
            keeps_key = original == event.run_id or event.kind is EventKind.STARTED
            return changed(
                event, run_id=original, key=event.key if keeps_key else f"{event.run_id}:{event.key}"
            )

        return [*map(filed, events)]

    async def _with_starter(self, event: AuditEvent) -> AuditEvent:
        if event.kind is not EventKind.STARTED or event.data.get("request", {}).get("requested_by"):
            return event
        by = await self._tools.runs.requested_by(event.workflow_id, event.run_id)
        return changed(event, data=event.data | {"started_by": by}) if by else event
