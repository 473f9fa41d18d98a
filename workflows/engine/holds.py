"""Holds a run, the same way for every kind of run: leave a safe state, write the record, and ask people.

A run holds after a step has failed past the point of no return, and for nodes that are not Ready. People answer with
`retry` or `abandon`, or confirm that the nodes are off. A subclass provides the safe state and the texts.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, NoReturn

from temporalio import workflow

from workflows.engine.errors import GIVES_UP, StepFailed, Stopped
from workflows.engine.questions import Questions
from workflows.engine.report import RunReport
from workflows.engine.steps import StepRunner

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.ending import Statement
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.request import Choice, Limits, NodeDown, Resolution
    from replace_etcd.models.result import Outcome
    from replace_etcd.models.situation import Situation


class Holds(ABC):
    """Asks people how a run continues."""

    def __init__(self, steps: StepRunner, questions: Questions, report: RunReport[Any]) -> None:
        self._steps = steps
        self._questions = questions
        self._report = report

    async def hold(self, error: Stopped | StepFailed, limits: Limits) -> None:
        """Leave a safe state and ask people. Returns only after `retry`; otherwise the run ends as incomplete.

        `report.fail` raises, and so ends the workflow. A run that has lost its record to another run ends at once.
        """
        if isinstance(error, StepFailed) and error.lost_lock:
            self._report.fail(Outcome.LEFT_INCOMPLETE, error.failure, GIVES_UP)
        self._steps.enter(Phase.HELD)
        try:
            stays = await self._leave_safe_state()
            question = self._question(error.failure, stays)
            await self._record_hold(question)
            resolution, in_time = await self._ask(limits, question)
        except StepFailed as lost:
            self._report.fail(Outcome.LEFT_INCOMPLETE, error.failure, lost.failure, GIVES_UP)
        if not _is_retry(resolution):
            await self._give_up(error.failure, stays, self._why_not_retried(resolution, in_time=in_time))

    async def confirm_nodes_off(self, limits: Limits, why: Situation, choices: list[str]) -> NodeDown | None:
        """Ask about nodes that are not Ready. Returns the confirmation that they are off, or None after `retry`."""
        self._steps.enter(Phase.HELD)
        async with self._waiting_for_nodes(why):
            resolution, confirmation = await self._questions.ask_about_nodes(limits.hold, why, choices)
        # Both answers can arrive in one workflow task, as while no worker runs.
        if resolution is not None and not _is_retry(resolution):
            confirmation = None
        if confirmation is None and not _is_retry(resolution):
            await self._give_up_on_nodes(why, resolution)
        return confirmation

    async def _ask(self, limits: Limits, question: Situation) -> tuple[Resolution | None, bool]:
        return await self._questions.hold(limits.hold, question)

    def _why_not_retried(self, resolution: Resolution | None, *, in_time: bool) -> str:
        if resolution:
            return f"abandoned by {resolution.by}: {resolution.reason or '-'}"
        return f"stopped{self._questions.stopped_by}" if in_time else "nobody answered `retry` in time"

    @abstractmethod
    async def _leave_safe_state(self) -> Sequence[Statement]:
        """Undo what is safe to undo, and describe the state that stays."""

    @abstractmethod
    def _question(self, failure: Failure, stays: Sequence[Statement]) -> Situation:
        """Return what has happened, with the remedy."""

    @abstractmethod
    async def _record_hold(self, question: Situation) -> None:
        """Write the question into the record."""

    @abstractmethod
    async def _give_up(self, cause: Failure, stays: Sequence[Statement], why_not_retried: str, /) -> NoReturn:
        """Release the record for the next run, and end the workflow."""

    @abstractmethod
    def _waiting_for_nodes(self, why: Situation) -> AbstractAsyncContextManager[None]:
        """Return the block within which the question about the nodes is open."""

    @abstractmethod
    async def _give_up_on_nodes(self, why: Situation, resolution: Resolution | None, /) -> NoReturn:
        """End the wait for nodes, after `abandon`, a stop or the time limit."""


def _is_retry(resolution: Resolution | None) -> bool:
    return resolution is not None and resolution.choice is not Choice.ABANDON
