"""Reads the state of all replacements from Temporal, for the metrics.

A worker does not count its own replacements: it would lose the counts at a restart, and miss those of other workers.
"""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime

from temporalio.client import Client, WorkflowExecution

from replace_etcd.models.failed_replicas import WORKFLOW_TYPE as WHOLE_NODE
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import WORKFLOW_TYPE as RECOVERY
from replace_etcd.models.result import Outcome, Progress, Step
from replace_etcd.models.shown import member_of
from replace_etcd.monitoring.figures import DAY, Run, figures
from replace_etcd.monitoring.gauges import Reading
from replace_etcd.temporal import replacements
from replace_etcd.temporal.any_id import NO_PLAN, literal
from replace_etcd.temporal.search_attributes import PHASE, USER_CLUSTER

MAX_ENDED = 1000
MAX_QUERIED = 100
"""At most this many running replacements are queried for their progress, the oldest first."""
CONCURRENT_QUERIES = 8


class ReplacementMetrics:
    """Reads the metrics of the replacements on one task queue, which is one admin cluster."""

    def __init__(self, client: Client, task_queue: str) -> None:
        self._client = client
        self._task_queue = task_queue
        self._at_once = asyncio.Semaphore(CONCURRENT_QUERIES)
        self._steps: dict[str, Sequence[Step]] = {}
        """The steps of ended runs, by run id; they no longer change, so they are read only once."""

    async def read(self) -> Reading:
        """List the running and the ended replacements, and compute their metrics."""
        of_one = f"WorkflowType = '{replacements.WORKFLOW}' AND {NO_PLAN}"
        running = await self._list(f"{of_one} AND ExecutionStatus = 'Running'")
        ended = await self._list(f"{of_one} AND ExecutionStatus != 'Running'", most=MAX_ENDED)
        # These are not counted as replacements, but they may wait for an operator, too.
        others = await self._list(f"WorkflowType IN {WHOLE_NODE, RECOVERY} AND ExecutionStatus = 'Running'")
        asked = sorted((*running, *others), key=lambda run: run.start_time)[:MAX_QUERIED]
        answers = await asyncio.gather(*map(self._progress, asked))
        reported = {run.run_id: answer for run, answer in zip(asked, answers, strict=True) if answer}
        steps = {run_id: progress.steps for run_id, progress in reported.items()}
        steps |= await self._steps_of(ended)
        runs = [_run(run, steps.get(run.run_id, ())) for run in (*running, *ended)]
        return figures(runs, reported.values(), datetime.now(UTC))

    async def _list(self, which: str, most: int | None = None) -> list[WorkflowExecution]:
        """The runs on this task queue that match the query, the newest first."""
        query = f"TaskQueue = {literal(self._task_queue)} AND {which}"
        return [run async for run in self._client.list_workflows(query, limit=most)]

    async def _progress(self, run: WorkflowExecution) -> Progress | None:
        async with self._at_once:
            return await replacements.progress(replacements.handle(self._client, run.id, run.run_id))

    async def _steps_of(self, ended: Sequence[WorkflowExecution]) -> dict[str, Sequence[Step]]:
        """The steps of the runs that ended in the last 24 hours, by run id."""
        since = datetime.now(UTC) - DAY
        today = [run for run in ended if run.close_time and run.close_time > since]
        new = [run for run in today if run.run_id not in self._steps]
        steps = await asyncio.gather(*map(self._read, new))
        read = {run.run_id: each for run, each in zip(new, steps, strict=True)}
        self._steps = {run.run_id: read.get(run.run_id) or self._steps.get(run.run_id, ()) for run in today}
        return self._steps

    async def _read(self, run: WorkflowExecution) -> Sequence[Step]:
        """The steps in a run's result; a run that was cancelled, terminated or timed out has no result."""
        async with self._at_once:
            ending = await replacements.ending(replacements.handle(self._client, run.id, run.run_id))
        return ending.result.steps if ending.result else ()


def _run(run: WorkflowExecution, steps: Sequence[Step]) -> Run:
    attributes = run.typed_search_attributes
    outcome = replacements.outcome_of(run)
    return Run(
        workflow_id=run.id,
        started_at=run.start_time,
        ended_at=run.close_time,
        phase=attributes.get(PHASE) or Phase.PREFLIGHT,
        outcome=member_of(Outcome, outcome) if outcome else None,
        steps=steps,
        user_cluster=attributes.get(USER_CLUSTER) or "",
    )
