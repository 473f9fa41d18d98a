"""The drill's only step. `replace_etcd/replacement/drill/` has its parts."""

import asyncio
from datetime import timedelta

from temporalio import activity

from activities import Activities
from replace_etcd.models.drill import Drilled, DrillRequest
from replace_etcd.models.errors import NotYet
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import Fence
from replace_etcd.replacement.drill.members import Drill
from replace_etcd.replacement.preflight.attempt import TRIES
from replace_etcd.runs.step import IN_TURN, MONTH, step
from replace_etcd.runs.toolbox import Toolbox


class DrillActivities(Activities):
    """The step that runs a drill."""

    def __init__(self, tools: Toolbox) -> None:
        super().__init__(tools)
        # The drills have turns of their own, so that no snapshot of a real run waits for a drill's.
        self._turns = asyncio.Semaphore(tools.settings.snapshots_at_once)

    @step(
        start_to_close_timeout=MONTH,
        retry_for=timedelta(hours=4),
        waits=True,
        priority=IN_TURN + 1,
        only_reads=True,
    )
    async def drill(self, request: DrillRequest) -> Drilled:
        """Drill each member. Idempotent: an attempt begins once the Pods of an earlier attempt are gone."""
        if self._turns.locked():  # Temporal retries, so a waiting drill occupies no slot of the worker
            raise NotYet("waiting for the end of other drills")
        info = activity.info()
        run = info.workflow_run_id or ""
        fence = Fence(
            workflow_id=info.workflow_id or "",
            first_run_id=run,
            run_id=run,
            generation=0,
            phase=Phase.PREFLIGHT,
        )
        async with self._turns:
            return await Drill(self._tools, request, fence, may_be_retried=info.attempt < TRIES).run()
