"""Appends the events of a run to the audit database while the replacement is in progress.

If the database is unavailable, the step is retried, and the workflow keeps the undelivered events.

Any Temporal client can state any name. So the HTTP API leaves a receipt in the database for each name that it has
verified, and `with_provenance` marks an event as verified only if that receipt exists.
"""

from datetime import timedelta

from activities import Activities
from replace_etcd.audit.completion import store_events
from replace_etcd.audit.receipts import with_provenance
from replace_etcd.models.audit import VERIFIED, AuditEvent
from replace_etcd.models.steps import ApprovalChecked, AuditInput, StepResult
from replace_etcd.runs.step import step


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
        appended = await store_events(self._tools.audit, self._tools.runs, input.events)
        return StepResult(note=f"{appended} events were new")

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
