"""The activities of `ReplaceFailedReplicas`. They ask Temporal, and so get its client instead of a `Toolbox`."""

import asyncio
from datetime import timedelta

from temporalio import activity
from temporalio.client import Client, WorkflowExecution
from temporalio.exceptions import ApplicationError, ApplicationErrorCategory

from replace_etcd.models import kinds
from replace_etcd.models.errors import NotYet
from replace_etcd.models.failed_replicas import ReplacementEnded, RunningQuery, RunningReplacements
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import RunReference
from replace_etcd.runs.step import step
from replace_etcd.temporal import any_id, replacements
from replace_etcd.temporal.names import prefix_of
from replace_etcd.temporal.search_attributes import FAILED_REPLICA, USER_CLUSTER

TURN_SECONDS = 60.0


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
