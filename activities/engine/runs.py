"""The activities that ask Temporal about workflow runs, or cancel one. None changes a Kubernetes cluster or etcd.

A run uses them to end as cancelled, and to learn after a workflow reset how far it had come.
"""

import asyncio
import time
from datetime import timedelta

from temporalio import activity

from activities import Activities
from replace_etcd.kubernetes.record.fence import LEASE
from replace_etcd.kubernetes.record.node_holders import read_record
from replace_etcd.models import changed, kinds
from replace_etcd.models.record import Record
from replace_etcd.models.request import SignedReason
from replace_etcd.models.reset import ResetExamined, ResetQuestion
from replace_etcd.models.steps import RunReference, StepResult
from replace_etcd.runs.earlier_runs import before_upgrade
from replace_etcd.runs.step import FIRST, report_progress, step
from replace_etcd.temporal.upgrades import is_upgrade

RECORD_SECONDS = 1.0
HAD_ENDED = SignedReason(by="replace-etcd", reason="the run had ended before the upgrade")


class RunActivities(Activities):
    """Lets a run ask Temporal about its own past, and for its own cancellation.

    A workflow cannot cancel itself directly (the server answers "not found"). Without that step, a run that was stopped
    by the update `abort` would be listed as failed instead of cancelled.
    """

    @step(start_to_close_timeout=timedelta(seconds=30), priority=FIRST)
    async def request_cancellation(self, question: RunReference) -> StepResult:
        """Request the cancellation of this run. Idempotent: Temporal ignores a second request."""
        await self._tools.runs.cancel(question.workflow_id, question.run_id)
        return StepResult()

    @step(
        start_to_close_timeout=timedelta(seconds=90),
        schedule_to_close_timeout=timedelta(minutes=5),
        priority=FIRST,
        only_reads=True,
    )
    async def examine_reset(self, question: ResetQuestion) -> ResetExamined:
        """After a reset, find how far the run had come, and any request to stop that the reset has dropped."""
        info = activity.info()
        found = await self._tools.runs.reset_of(info.workflow_id or "", info.workflow_run_id or "")
        record = await self._own_record(question) if question.user_cluster else None
        if found.upgraded_from:
            found = await self._with_earlier_runs(found, question, record)
        if record is None:
            return found
        return changed(
            found,
            furthest=record.furthest,
            replacement=record.target,
            recovery=record.recovery,
            previous_run_ids=record.previous_run_ids,
        )

    async def _with_earlier_runs(
        self, found: ResetExamined, question: ResetQuestion, record: Record | None
    ) -> ResetExamined:
        """Add what the histories from before an upgrade show."""
        histories = await self._tools.runs.histories_of(
            activity.info().workflow_id or "", found.upgraded_from
        )
        before = before_upgrade(histories, question.user_cluster, record)
        before = changed(before, needs_verified_approval=self._tools.settings.only_verified_approvals)
        # Temporal also resets a run that has ended a moment before.
        stop = found.stop or (None if is_upgrade(histories[-1].events[-1]) else HAD_ENDED)
        return changed(found, before_upgrade=before, stop=stop)

    async def _own_record(self, question: ResetQuestion) -> Record | None:
        """Return the record if it is this workflow's, once no attempt from before the reset can change anything.

        An attempt of the earlier run continues until its next heartbeat, so wait for the end of its lease.
        """
        info = activity.info()
        name = self._tools.settings.record + kinds.BY_TYPE[info.workflow_type or ""].record_suffix
        began = time.monotonic()
        while record := await read_record(self._tools, question.user_cluster, name):
            is_own = record.workflow_id == info.workflow_id and question.first_run_id in (
                "",
                record.first_run_id,
            )
            if not is_own:
                break
            if time.monotonic() - began >= min(record.lease, LEASE).total_seconds():
                return record
            report_progress("waiting until the earlier run's last step has ended")
            await asyncio.sleep(RECORD_SECONDS)
        return None
