"""Lets a workflow run ask Temporal for its own cancellation.

A workflow cannot cancel itself directly (the server answers "not found"). Without this step, a run that was stopped by
the update `abort` would be listed as failed instead of cancelled.
"""

from replace_etcd.models.steps import RunReference, StepResult
from replace_etcd.step import FIRST, step
from replace_etcd.toolbox import Toolbox


class RunActivities:
    """Steps that act on the run itself."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(attempt=30, priority=FIRST)
    async def request_cancellation(self, question: RunReference) -> StepResult:
        """Request the cancellation of this run. Idempotent: Temporal ignores a second request."""
        await self._tools.runs.cancel(question.workflow_id, question.run_id)
        return StepResult()
