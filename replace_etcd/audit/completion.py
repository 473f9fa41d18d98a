"""Records the end of runs that could not record it themselves."""

import asyncio
from collections.abc import Collection
from datetime import UTC, datetime, timedelta

from temporalio import activity

from replace_etcd.audit.log import AuditLog
from replace_etcd.audit.views import ReplacementView
from replace_etcd.models.audit import AuditEvent, EventKind
from replace_etcd.models.result import Outcome
from replace_etcd.temporal.admin_clusters import belongs_to_another_admin_cluster, prefix_of
from replace_etcd.temporal.runs import ReplacementRuns, UnrecordedEnd

# A run records its end within seconds, and so does the janitor when it restores an interrupted run's changes.
SILENT_FOR = timedelta(seconds=60)
TIMEOUT_SECONDS = 5.0


async def complete_audit(
    audit: AuditLog | None, runs: ReplacementRuns, recorded: Collection[str] = (), admin_cluster: str = ""
) -> None:
    """Record in the audit the end of runs for which nothing else will record it.

    These are runs that were terminated or timed out before they wrote a record, and runs with invalid input that the
    API has started. Runs in `recorded` have a record now, so the janitor records their end. Runs of another admin
    cluster are left to its own workers, which can read its records.

    An error is only logged, because the janitor's next sweep tries again.
    """
    if audit is None:
        return
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await _complete(audit, runs, recorded, admin_cluster)
    except Exception as error:
        activity.logger.warning(f"the audit could not be completed: {error}")


async def _complete(
    audit: AuditLog, runs: ReplacementRuns, recorded: Collection[str], admin_cluster: str
) -> None:
    for view in await audit.unfinished(datetime.now(UTC) - SILENT_FOR):
        if view.run_id in recorded or belongs_to_another_admin_cluster(
            admin_cluster, view.workflow_id, view.user_cluster
        ):
            continue
        end = await runs.unrecorded_end(view.workflow_id, view.run_id)
        # The janitor deletes the record before it writes to the audit, so it may still be about to record the end.
        name = f"{prefix_of('', admin_cluster)}{view.user_cluster}"
        if end is not None and not await runs.is_restored(name, view.run_id):
            await audit.append([_end(view, end)])


def _end(view: ReplacementView, end: UnrecordedEnd) -> AuditEvent:
    kind = EventKind.INTERRUPTED if end.outcome is Outcome.INTERRUPTED else EventKind.FINISHED
    return AuditEvent(
        run_id=view.run_id,
        workflow_id=view.workflow_id,
        key=kind.value,
        kind=kind,
        at=datetime.now(UTC),
        user_cluster=view.user_cluster,
        replica=view.replica,
        incident=view.incident,
        outcome=end.outcome,
        data={"reason": end.reason, "by": "the worker"},
    )
