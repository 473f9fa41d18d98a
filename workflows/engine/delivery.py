"""Handing events to the audit and notices to people, without ever being in the way of a replacement."""

import asyncio
from collections.abc import Sequence
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import ActivityError, WorkflowAlreadyStartedError

from workflows.engine.activities import Timeouts, start

with workflow.unsafe.imports_passed_through():
    from activities.audit_log import AuditActivities
    from activities.notifications import NotificationActivities
    from replace_etcd.errors import LATE
    from replace_etcd.models.audit import AuditEvent
    from replace_etcd.models.notice import Notice
    from replace_etcd.models.steps import AuditInput, NoticeInput, Undelivered

WORKFLOW_TYPE = "DeliverAudit"
ID_PREFIX = "deliver-audit."
BESIDE_THE_STEPS = None  # as declared at the activities
AT_THE_END = Timeouts(timedelta(seconds=5), timedelta(seconds=8))
BY_A_RUN_OF_ITS_OWN = Timeouts(timedelta(seconds=30), timedelta(days=30))
# A payload may have 2 MB; a run that was held often says more than that.
LARGEST_BATCH = 400_000


async def hand_over(events: Sequence[AuditEvent], notices: Sequence[Notice]) -> None:
    """Deliver, but not for long: what does not get through is left to a run of its own, so that this one may end."""
    parts = [Undelivered(events=batch) for batch in batches(events)]
    parts += [Undelivered(notices=[notice]) for notice in notices]
    delivered = await asyncio.gather(*(deliver(part, AT_THE_END) for part in parts))
    for number, part in enumerate(parts):
        if not delivered[number]:
            await _leave_to_another_run(part, number)


async def deliver(part: Undelivered, timeouts: Timeouts | None) -> bool:
    """Whether it got through."""
    try:
        if part.events:
            input = AuditInput(events=part.events)
            summary = f"{len(part.events)} events"
            await start(AuditActivities.append_audit_events, input, summary, timeouts=timeouts, final=LATE)
        for notice in part.notices:
            order_to_tell = NoticeInput(notice=notice)
            summary = notice.event.value
            await start(
                NotificationActivities.send_notification,
                order_to_tell,
                summary,
                timeouts=timeouts,
                final=LATE,
            )
    except ActivityError:
        return False
    return True


def batches(events: Sequence[AuditEvent]) -> list[list[AuditEvent]]:
    """As many as one payload may carry, in their order."""
    found: list[list[AuditEvent]] = []
    room = 0
    for event in events:
        size = len(event.model_dump_json())
        if not found or size > room:
            found.append([])
            room = LARGEST_BATCH
        found[-1].append(event)
        room -= size
    return found


async def _leave_to_another_run(part: Undelivered, number: int) -> None:
    try:
        await workflow.start_child_workflow(
            WORKFLOW_TYPE,
            part,
            id=f"{ID_PREFIX}{workflow.info().run_id}.{number}",
            parent_close_policy=workflow.ParentClosePolicy.ABANDON,
            static_summary=f"what {workflow.info().workflow_id} could not deliver",
        )
    except WorkflowAlreadyStartedError:
        workflow.logger.warning("another run already delivers the remaining events")
