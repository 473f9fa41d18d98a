"""The person of a scenario answers however slowly the workflow starts."""

import asyncio
from unittest.mock import MagicMock

from replace_etcd.models.result import Outcome
from tests.lab.matrix.cells import Scenario
from tests.lab.matrix.recovery.cells import Path
from tests.lab.matrix.recovery.director import RecoveryRun


class SlowStart(RecoveryRun):
    answered = None

    async def go_on(self):
        return await asyncio.to_thread(str, "the workflow")

    async def _answer(self):
        self.answered = self._handle

    async def _end(self):
        await asyncio.gather(*self._tasks)
        return Outcome.RECOVERED

    async def run(self):
        return await self._run_to_its_end([], self._answer())


async def test_answers_begin_only_when_the_workflow_has_started():
    run = SlowStart(MagicMock(), None, Scenario(Path.RESTORE, ()), None)
    await run.run()
    assert run.answered == "the workflow"
