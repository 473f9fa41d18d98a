"""The worker of `demo --fail-step`: the product's worker, in which one step fails once, before the step does anything.

Run: `python -m lab.demo.failing_worker STEP LAB_DIRECTORY FILE`. The file gets the lab's objects at that moment.
"""

import asyncio
import sys
from pathlib import Path
from typing import Any

from temporalio import activity
from temporalio.exceptions import ApplicationError
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from lab.client import LabClient
from replace_etcd import worker
from replace_etcd.runtime import logs
from replace_etcd.settings import Settings

CAUSE = "the demo has made this step fail (--fail-step)"


class FailingStep(Interceptor):
    """Fails the first attempt at a step, with an error that is not retried."""

    def __init__(self, step: str, lab: Path, file: Path) -> None:
        self._step, self._lab, self._file = step, lab, file

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        """Check each activity before it runs."""
        fail_if_due = self._fail_if_due

        class Checking(ActivityInboundInterceptor):
            async def execute_activity(self, input: ExecuteActivityInput) -> Any:
                await fail_if_due()
                return await super().execute_activity(input)

        return Checking(next)

    async def _fail_if_due(self) -> None:
        if activity.info().activity_type == self._step and not self._file.exists():
            async with LabClient(self._lab) as lab:
                self._file.write_text((await lab.objects()).model_dump_json())
            raise ApplicationError(CAUSE, type="FailedOnPurpose", non_retryable=True)


if __name__ == "__main__":
    logs.start()
    step, lab, file = sys.argv[1:]
    asyncio.run(worker.run(Settings(), [FailingStep(step, Path(lab), Path(file))]))
