"""The activities that ask Temporal about workflow runs, or cancel one. None changes a Kubernetes cluster or etcd.

A run uses them to end as cancelled, and to learn after a workflow reset how far it had come. The fleet uses them to
find and await replacements that are not its children.
"""

import asyncio
import time
from datetime import timedelta

from temporalio import activity
from temporalio.client import Client, WorkflowExecution
from temporalio.exceptions import ApplicationError, ApplicationErrorCategory

from activities import Activities
from replace_etcd.kubernetes.record.fence import LEASE
from replace_etcd.kubernetes.record.node_holders import read_record
from replace_etcd.models import changed, kinds
from replace_etcd.models.errors import NotYet
from replace_etcd.models.failed_replicas import ReplacementEnded, RunningQuery, RunningReplacements
from replace_etcd.models.record import Record
from replace_etcd.models.request import SignedReason
from replace_etcd.models.reset import ResetExamined, ResetQuestion
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import RunReference, StepResult
from replace_etcd.runs.earlier_runs import before_upgrade
from replace_etcd.runs.step import FIRST, report_progress, step
from replace_etcd.temporal import any_id, replacements
from replace_etcd.temporal.names import prefix_of
from replace_etcd.temporal.search_attributes import FAILED_REPLICA, USER_CLUSTER
from replace_etcd.temporal.upgrades import is_upgrade

TURN_SECONDS = 60.0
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


class ReplacementRunActivities:
    """Lets `ReplaceFailedReplicas` find and wait for replacements that are not its child workflows. Read-only.

    These are replacements that somebody else has started, and the children of the workflow's own earlier runs: after
    continue-as-new, Temporal no longer reports their results to the workflow.
    """

    def __init__(
        self, client: Client, admin_cluster: str = "", *, needs_verified_approval: bool = False
    ) -> None:
        self._client = client
        self._admin_cluster = admin_cluster
        self._needs_verified_approval = needs_verified_approval

    @step(
        start_to_close_timeout=timedelta(seconds=30),
        schedule_to_close_timeout=timedelta(minutes=2),
        only_reads=True,
    )
    async def find_running_replacements(self, question: RunningQuery) -> RunningReplacements:
        """Find the replacements of these user clusters that are running now, whatever their workflow ids are."""
        query = f"WorkflowType = '{kinds.REPLACEMENT.workflow_type}' AND ExecutionStatus = 'Running'"
        prefix = prefix_of(kinds.REPLACEMENT.id_prefix, self._admin_cluster)
        names = {f"{prefix}{name}": name for name in question.user_clusters}
        wanted = set(question.user_clusters)
        running = dict[str, WorkflowExecution]()
        async for run in self._client.list_workflows(query):
            name = run.typed_search_attributes.get(USER_CLUSTER) or ""
            # A replacement usually has the ID of its user cluster. With another ID, it counts only if it is on this
            # task queue and is no dry run.
            if run.id in names:
                running[names[run.id]] = run
            elif (
                name in wanted
                and run.task_queue == activity.info().task_queue
                and not (await any_id.request_of(self._client, run)).get("dry_run")
            ):
                running.setdefault(name, run)
        replicas = {name: run.typed_search_attributes.get(FAILED_REPLICA) for name, run in running.items()}
        return RunningReplacements(
            run_ids={name: run.run_id for name, run in running.items()},
            replicas={name: replica for name, replica in replicas.items() if replica},
            workflow_ids={name: run.id for name, run in running.items() if run.id not in names},
            admin_cluster=self._admin_cluster,
            needs_verified_approval=self._needs_verified_approval,
        )

    @step(start_to_close_timeout=timedelta(seconds=2 * TURN_SECONDS), waits=True)
    async def wait_for_replacement(self, question: RunReference) -> ReplacementEnded:
        """Wait until a replacement has ended, which may take as long as its approval or hold.

        Raises `NotYet` after `TURN_SECONDS`, to free the worker's activity slot until the retry: the replacement itself
        may need that slot to finish.
        """
        run = replacements.handle(self._client, question.workflow_id, question.run_id)
        try:
            async with asyncio.timeout(TURN_SECONDS):
                ending = await replacements.ending(run)
        except TimeoutError:
            still = f"{question.workflow_id} is still running"
            raise ApplicationError(
                still, type=NotYet.__name__, category=ApplicationErrorCategory.BENIGN
            ) from None
        left = ending.result.leftovers if ending.result else []
        reason = ending.result.with_wording(ending.reason) if ending.result else ending.reason
        return ReplacementEnded(outcome=ending.outcome or Outcome.REFUSED, leftovers=left, reason=reason)
