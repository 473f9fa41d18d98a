"""The one request of a run to its own Temporal: to be ended as cancelled.

A workflow cannot cancel itself (the server answers "not found"), and a run that was stopped by the update `abort` would
otherwise count as failed.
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
        """Request the cancellation of this run; a second request changes nothing."""
        await self._tools.runs.cancel(question.workflow_id, question.run_id)
        return StepResult()
