"""The tasks beside a scenario's workflow begin after its start, and none of them fails unnoticed."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest
from temporalio.service import RPCError, RPCStatusCode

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
        await asyncio.wait(self._tasks)
        return Outcome.RECOVERED

    async def run(self):
        return await self._run_to_its_end([], self._answer())


async def test_answers_begin_only_when_the_workflow_has_started():
    run = SlowStart(MagicMock(), None, Scenario(Path.RESTORE, ()), None)
    await run.run()
    assert run.answered == "the workflow"


@pytest.mark.parametrize(
    ("error", "wrong"),
    [
        (KeyError("members"), ["a task of the test has failed: KeyError('members')"]),
        (RPCError("workflow execution already completed", RPCStatusCode.NOT_FOUND, b""), []),
    ],
)
async def test_a_failed_task_fails_a_scenario_whose_run_has_ended(error, wrong):
    run = SlowStart(MagicMock(), None, Scenario(Path.RESTORE, ()), None)
    run._answer = AsyncMock(side_effect=error)
    assert await run.run() is Outcome.RECOVERED
    assert run.verdict.wrong == wrong
