"""Reports a drill: to Temporal's search, to the audit, and to the receivers of notifications."""

import asyncio
import json
from typing import Any

from temporalio import workflow

from workflows.engine import delivery

with workflow.unsafe.imports_passed_through():
    from replace_etcd.audit.drill_views import data_of_end, event_of
    from replace_etcd.models.audit import AuditEvent, EventKind
    from replace_etcd.models.commands import ours
    from replace_etcd.models.drill import DrillOutcome, DrillRequest, DrillResult
    from replace_etcd.models.notice import DrillEvent, Notice
    from replace_etcd.models.situation import Situation
    from replace_etcd.models.steps import Undelivered
    from replace_etcd.temporal.search_attributes import USER_CLUSTER
    from replace_etcd.version import __version__

EVENTS = {DrillOutcome.FAILED: DrillEvent.FAILED, DrillOutcome.PASSED: DrillEvent.PASSED}
"""An interrupted drill has no notice: either a person has ended it, or a real run, which notifies people itself."""


class DrillReport:
    """Reports the start of a drill when it is created. No drill waits for the audit, or fails because of the audit."""

    def __init__(self, request: DrillRequest) -> None:
        self._request = request
        workflow.upsert_search_attributes([USER_CLUSTER.value_set(request.user_cluster)])
        self._started = self._event(EventKind.STARTED, versions={"replace-etcd": __version__})
        start = delivery.deliver(Undelivered(events=[self._started]), delivery.AT_THE_END)
        self._first_delivery = asyncio.create_task(start)

    async def end(self, result: DrillResult) -> None:
        """Deliver the result, and the start again, which the audit may lack."""
        await self._first_delivery
        finished = self._event(EventKind.FINISHED, **data_of_end(result))
        notices = [self._notice(result)] if result.outcome in EVENTS else []
        await delivery.hand_over([self._started, finished], notices)

    def _event(self, kind: EventKind, **data: Any) -> AuditEvent:
        info = workflow.info()
        return event_of(
            self._request, kind, workflow.now(), workflow_id=info.workflow_id, run_id=info.run_id, **data
        )

    def _notice(self, result: DrillResult) -> Notice:
        info, request = workflow.info(), self._request
        situation = Situation(
            cause=result.reason,
            stays=[f"{check.name}: {check.evidence}" for check in result.obstacles],
            remedy=[check.detailed_remedy for check in result.obstacles if check.detailed_remedy],
        )
        return Notice(
            key=f"{info.run_id}:{result.outcome}",
            event=EVENTS[result.outcome],
            at=result.finished_at,
            workflow_id=info.workflow_id,
            run_id=info.run_id,
            user_cluster=request.user_cluster,
            stateful_set=request.stateful_set or "",
            replica=request.replica,
            incident=request.incident,
            requested_by=request.requested_by,
            requested_because=request.reason or "",
            reason=result.reason,
            situation=situation,
            commands=[_command_to_repeat(request)],
        )


def _command_to_repeat(request: DrillRequest) -> str:
    left_out = {"user_cluster", "incident", "requested_by", "reason"}
    options = request.model_dump(mode="json", exclude=left_out, exclude_defaults=True)
    return str(
        ours("drill", user_cluster=request.user_cluster, input=json.dumps(options) if options else None)
    )
