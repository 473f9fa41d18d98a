"""Runs the steps of a run as activities, one at a time, and remembers the result of each.

A caller passes the fields of a step's input as keywords, which mypy checks against the activity's input model
(scripts/mypy_steps.py). The runner adds the two fields that every step has. The *target* is the objects and facts that
the plan has fixed. The *fence* names the run and numbers the step, so that the run's *record*, the ConfigMap that locks
the etcd, can reject a stale attempt.

A step makes its compensations *due*, so that a rollback runs them. A *stop* is a person's request to roll back, which
counts only before the point of no return. A *halt* ends all steps, as when the etcd is deleted. After a *reset* of the
Temporal workflow, every step raises `WasReset`, and the run starts again from its record. A field named `typed_…` has
the structured value behind a text.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from itertools import chain
from typing import Any, Protocol

from pydantic import BaseModel
from temporalio import workflow
from temporalio.exceptions import ActivityError, ApplicationError, CancelledError
from temporalio.workflow import ActivityCancellationType

from workflows.engine import versions
from workflows.engine.activities import Activity, InputT, ResultT, Timeouts, config_of, timeouts_of
from workflows.engine.errors import Halted, StepFailed, Stopped, WasReset, failure_of

with workflow.unsafe.imports_passed_through():
    from replace_etcd.errors import ALWAYS_FINAL, FINAL
    from replace_etcd.models.ending import Restoration
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.kept_data import KeptDirectory
    from replace_etcd.models.phase import Phase, further
    from replace_etcd.models.recovery_steps import FencedInput
    from replace_etcd.models.request import Limits
    from replace_etcd.models.result import EtcdNow, Step
    from replace_etcd.models.step_words import doing
    from replace_etcd.models.steps import Fence, LeftInPlace, StepResult
    from replace_etcd.models.stored_failures import failure_in
    from replace_etcd.step import options_of


Changed = Callable[[bool], None]
"""Publishes the progress; the argument says whether to upsert the phase."""
Noted = Callable[[Step, Phase, StepResult | None], None]
"""Receives each step that has ended."""
AnyCompensation = Callable[[Any], Awaitable[None]]
"""A function that undoes steps (`saga.py`)."""


class PointOfNoReturn(Protocol):
    """Where a run stands towards the one change that no compensation undoes."""

    @property
    def can_roll_back(self) -> bool:
        """Whether every change of the run can still be reverted."""

    @property
    def may_be_applied(self) -> bool:
        """Whether that change may have been made, so that the best outcome of a failed step is to retry it."""


async def _without_a_plan() -> None:
    """The janitor, which cleans up after terminated runs, runs steps but has no plan to confirm."""


class StepRunner:
    """The steps of one run: the current phase, the running step, and the steps that have ended."""

    target: BaseModel
    """What the steps act on. It is set before the first step that changes anything."""

    def __init__(
        self,
        point_of_no_return: PointOfNoReturn,
        compensations_of: Callable[[Activity[Any, Any]], Sequence[AnyCompensation]],
        changed: Changed,
        noted: Noted | None,
    ) -> None:
        self.done: list[Step] = []
        self.restored: list[str] = []
        """The names of the steps that have restored an object completely."""
        self.phase = Phase.PREFLIGHT
        self.furthest = Phase.PREFLIGHT
        """The furthest phase reached. Unlike `phase`, it stays while the run waits for a person or rolls back."""
        self.current: str | None = None
        self.current_since: datetime | None = None
        self.stops = 0
        """How often somebody has asked the run to stop."""
        self.etcd: EtcdNow | None = None
        """etcd's health according to the last step that has asked; None once a later step may have changed it."""
        self.to_undo: set[str] = set()
        """The names of the compensations that a rollback has to run."""
        self.covers_earlier_runs = False
        """Whether `to_undo` also covers the changes of earlier runs."""
        self.is_rollback_incomplete = False
        """Whether a compensation of the last rollback has left something for another run."""
        self.final_errors = FINAL
        """The errors that are not retried before the point of no return."""
        self.final_errors_afterwards = ALWAYS_FINAL
        """The errors that are not retried after the point of no return."""
        self.halted: Halted | None = None
        """What every step raises from now on."""
        self.is_plan_outdated = False
        """Whether the run has waited for a person, or was reset, since it has last planned."""
        self.confirm_plan: Callable[[], Awaitable[None]] = _without_a_plan
        """Runs before and after each step, and raises if the run may not continue on its plan."""
        self.is_reset: Callable[[], bool] = lambda: False
        """Whether the workflow was reset since the run has last started."""
        self._point_of_no_return = point_of_no_return
        self._compensations_of = compensations_of
        self._changed = changed
        self._noted = noted
        self._published_phase: Phase | None = None
        self._left: dict[str, list[Failure]] = {}
        """By the name of a step, what that step has deliberately left in place."""
        self.kept: list[KeptDirectory] = []
        """The old data that steps have set aside on the volumes."""
        self._generation = 0
        """The sequence number of the last step, for the fence."""
        self._unsettled: list[int] = []
        """The generations of the steps that have not returned a result, and whose changes may still take effect."""
        self._running: workflow.ActivityHandle[Any] | None = None
        self._running_is_interruptible = False
        self._joined: workflow.ActivityHandle[Any] | None = None
        """The step that was started beside the others, once the run waits for it."""
        self._limits = Limits()
        self._previous_run_ids: list[str] = []

    @property
    def stop_requested(self) -> bool:
        """Whether somebody has cancelled the workflow, or has sent the update `abort`."""
        return self.stops > 0

    @property
    def can_roll_back(self) -> bool:
        """Whether every change of the run can still be reverted."""
        return self._point_of_no_return.can_roll_back

    @property
    def _reverts_changes(self) -> bool:
        """Whether the run rolls back. A recovery that has only examined the volumes just deletes its own Pods."""
        has_only_examined = self.furthest is Phase.EXAMINING and not self._previous_run_ids
        return self.phase is Phase.ROLLING_BACK and not has_only_examined

    @property
    def leftovers(self) -> list[Failure]:
        """What the steps have deliberately left in place. Of two steps that report the same, the first counts."""
        found = dict[str, Failure]()
        for each in chain.from_iterable(self._left.values()):
            found.setdefault(each.description, each)
        return [*found.values()]

    @property
    def restoration(self) -> Restoration:
        """The last statement of a run that has rolled back."""
        if self.etcd and (self.etcd.tolerance < 0 or self.etcd.missing):
            return Restoration("the changes of this run are rolled back", self.leftovers)
        return Restoration("everything is restored", self.leftovers)

    def inherit(self, limits: Limits, previous_run_ids: Sequence[str], furthest: Phase) -> None:
        """Take the request's limits, and the runs whose record this run takes over, with the phase they reached."""
        self.furthest = further(self.furthest, furthest)
        self._limits = limits
        self._previous_run_ids = list(previous_run_ids)

    def forget_progress(self) -> None:
        """After a reset, only the record knows how far the run has come, and what has to be rolled back."""
        self.phase = Phase.PREFLIGHT
        self.furthest = Phase.PREFLIGHT
        self.etcd = None
        self.halted = None
        self.is_plan_outdated = False
        self.is_rollback_incomplete = False
        self.to_undo.clear()
        self.restored.clear()

    def enter(self, phase: Phase) -> None:
        """Begin a phase."""
        self.phase = phase
        self.furthest = further(self.furthest, self.phase)
        self._publish(step_ended=False)

    def make_due(self, *compensations: AnyCompensation) -> None:
        """Let a rollback run these compensations. A step does that by itself for the compensations that undo it."""
        self.to_undo.update(compensation.__name__ for compensation in compensations)

    def is_due(self, compensation: AnyCompensation) -> bool:
        """Whether a rollback has to run this compensation."""
        return compensation.__name__ in self.to_undo

    def request_stop(self) -> None:
        """Stop after the running step, or interrupt that step if it waits; only while a rollback is possible."""
        self.stops += 1
        may_interrupt = self._running_is_interruptible and self.can_roll_back
        if self._running is not None and (may_interrupt or self._running is self._joined):
            self._running.cancel()

    def halt(self, why: str) -> None:
        """Interrupt the running step or the open question, and run no further step, not even a compensation."""
        self.halted = Halted(why)
        self.etcd = None
        if self._running is not None:
            self._running.cancel()

    @contextmanager
    def interrupted_by_a_reset(self) -> Iterator[None]:
        """During the block, cancel the running step as soon as a reset shows.

        The SDK delivers the answers that a reset repeats before it shows the reset. A step that such an answer has
        started is cancelled within the same workflow task, so Temporal never schedules that step.
        """

        async def interrupt() -> None:
            await workflow.wait_condition(self.is_reset)
            if self._running is not None and self._running is not self._joined:
                self._running.cancel()

        watching = asyncio.create_task(interrupt())
        try:
            yield
        finally:
            watching.cancel()

    async def run_read_only(
        self, activity: Activity[InputT, ResultT], question: InputT, summary: str
    ) -> ResultT:
        """Run a step that needs neither a target nor a fence."""
        return await self._run_forward(activity, question, summary)

    async def run(self, activity: Activity[InputT, ResultT], summary: str = "", /, **fields: Any) -> ResultT:
        """Run a step, with `fields` in its input; `summary` replaces the summary that the step declares.

        The step's compensations are due before it is scheduled, because a step that fails may have acted. Raises
        `Stopped` if a stop was requested, and `StepFailed` if no retry can help.
        """
        fields.setdefault("target", self.target)  # as the caller has seen it, before any confirmation
        await self.confirm_plan()
        self.make_due(*self._compensations_of(activity))
        result = await self._run_forward(activity, self._input(activity, fields), summary)
        await self.confirm_plan()  # the point of no return may come next
        return result

    def start_beside(
        self, activity: Activity[InputT, ResultT], input: InputT
    ) -> workflow.ActivityHandle[ResultT]:
        """Start a step that only reads, and that runs beside the following steps until it is joined."""
        summary = options_of(activity).summary_of(input)
        return self._start(activity, input, summary, timeouts_of(activity), FINAL, is_urgent=False)

    async def join(
        self, activity: Activity[InputT, ResultT], input: InputT, started: workflow.ActivityHandle[ResultT]
    ) -> ResultT:
        """Wait for a step that runs beside the others, and list it. A request to stop interrupts it at any point."""
        if self.stop_requested:
            started.cancel()
        self._joined = started
        return await self._run(activity, input, "", timeouts_of(activity), FINAL, started=started)

    async def run_compensation(
        self,
        activity: Activity[InputT, ResultT],
        summary: str = "",
        /,
        *,
        phase: Phase | None = None,
        within: timedelta | None = None,
        **fields: Any,
    ) -> ResultT:
        """Run the activity of a compensation, or another step that has to succeed although the run has failed.

        No stop interrupts the step, and it is retried without limit unless `within` sets one. `phase` replaces the
        run's phase in the fence. A `summary` names a special case, and also replaces the step's words for people.
        """
        input = self._input(activity, fields, phase)
        timeouts = Timeouts(timeouts_of(activity).start_to_close, schedule_to_close=within)
        result = await self._run(activity, input, summary, timeouts, ALWAYS_FINAL, words=summary)
        self.is_rollback_incomplete |= isinstance(result, LeftInPlace) and result.is_incomplete
        return result

    def raise_if_stopped(self) -> None:
        """Raise `Stopped` if a stop was requested, and a rollback is still possible."""
        if self.stop_requested and self.can_roll_back:
            raise Stopped

    def raise_if_reset(self) -> None:
        """Raise `WasReset` after a reset. Every step and every question begins and ends with this check."""
        if self.is_reset():
            raise WasReset

    async def _run_forward(self, activity: Activity[InputT, ResultT], input: InputT, summary: str) -> ResultT:
        self.raise_if_stopped()
        is_afterwards = self._point_of_no_return.may_be_applied
        final = self.final_errors_afterwards if is_afterwards else self.final_errors
        result = await self._run(activity, input, summary, timeouts_of(activity, self._limits), final)
        self.raise_if_stopped()
        return result

    def _input(
        self, activity: Activity[InputT, ResultT], fields: dict[str, Any], phase: Phase | None = None
    ) -> InputT:
        """Build the input of a step, with the target and the next generation of this run's fence."""
        self._generation += 1
        info = workflow.info()
        fence = Fence(
            workflow_id=info.workflow_id,
            first_run_id=info.first_execution_run_id,
            run_id=info.run_id,
            generation=self._generation,
            phase=phase or self.phase,
            furthest=Phase.PREFLIGHT if self.can_roll_back else self.furthest,
            previous_run_ids=self._previous_run_ids,
            restores_all_changes=self.covers_earlier_runs,
            unsettled=[*self._unsettled],
        )
        self._unsettled.append(self._generation)
        input: Any = options_of(activity).input(fence=fence, **{"target": self.target, **fields})
        return input  # type: ignore[no-any-return]

    async def _run(
        self,
        activity: Activity[InputT, ResultT],
        input: InputT,
        summary: str,
        timeouts: Timeouts,
        final: Sequence[str],
        *,
        words: str = "",
        started: workflow.ActivityHandle[ResultT] | None = None,
    ) -> ResultT:
        """Schedule the activity unless it is `started`, wait for it, and list it. `final` errors are not retried."""
        self.raise_if_reset()
        if self.halted:
            raise self.halted
        name = activity.__name__
        words = words or doing(name)
        options = options_of(activity)
        summary = summary or options.summary_of(input)
        # If a new worker answers a query before its first task, `now()` is still the time of the previous step.
        ended = [step.finished_at for step in self.done[-1:]]
        self.current = name
        self.current_since = max([workflow.now(), *ended])
        self._publish(step_ended=False)
        self._running_is_interruptible = options.interruptible
        self._running = started or self._start(
            activity, input, summary, timeouts, final, is_urgent=not self.can_roll_back
        )
        try:
            result: ResultT = await self._running
        except ActivityError as error:
            failure = self._note_failure(name, summary, words, error)
            self.raise_if_reset()
            raise self.halted or failure from error
        except asyncio.CancelledError:  # the activity was cancelled before Temporal had scheduled it
            self.raise_if_reset()
            if self.halted or self.stop_requested:
                raise self.halted or Stopped from None
            raise
        finally:
            self._running = None
            self.current = None
        if isinstance(input, FencedInput):
            self._unsettled.remove(input.fence.generation)
        self._note_success(name, summary, words, result, restores=options.restores)
        self.raise_if_reset()
        return result

    def _start(
        self,
        activity: Activity[InputT, ResultT],
        input: InputT,
        summary: str,
        timeouts: Timeouts,
        final: Sequence[str],
        *,
        is_urgent: bool,
    ) -> workflow.ActivityHandle[ResultT]:
        wait = ActivityCancellationType.WAIT_CANCELLATION_COMPLETED
        config = config_of(activity, summary, timeouts, final, is_urgent=is_urgent, cancellation=wait)
        return workflow.start_activity_method(activity, input, **config)

    def _note_success(
        self, name: str, summary: str, words: str, result: StepResult, *, restores: bool
    ) -> None:
        step = Step(
            name=name,
            summary=summary,
            started_at=result.started_at,
            finished_at=result.finished_at,
            attempts=result.attempts,
            note=result.note,
            typed_excerpt=result.typed_excerpt,
            typed_words=result.typed_words or words,
            typed_is_idle=result.typed_is_idle,
            typed_is_rollback=self._reverts_changes,
        )
        self._note(step, result)
        # An earlier observation stays valid only in the last phases, in which etcd already serves again.
        self.etcd = result.etcd or (self.etcd if self.phase in (Phase.VERIFYING, Phase.RESTORING) else None)
        if isinstance(result, LeftInPlace):
            # A step that restores replaces its earlier report; other steps add to theirs, one volume after another.
            earlier = [] if restores else self._left.get(name, [])
            self._left[name] = [*earlier, *(result.typed_left or map(failure_in, result.left))]
            self.kept = result.kept_after(self.kept)
        if restores and not self._left.get(name):
            self.restored.append(name)
        self._publish(step_ended=True)

    def _note_failure(self, name: str, summary: str, words: str, error: ActivityError) -> Exception:
        cause = error.cause
        kind = (cause.type or "") if isinstance(cause, ApplicationError) else type(cause).__name__
        failure = Failure(cause=str(self.halted)) if self.halted else failure_of(error)
        step = Step(
            name=name,
            summary=summary,
            started_at=self.current_since or workflow.now(),
            finished_at=workflow.now(),
            attempts=0,
            error=str(failure),
            typed_failure=failure,
            typed_words=words,
            typed_is_rollback=self._reverts_changes,
        )
        self._note(step, None)
        self._publish(step_ended=True)
        return Stopped() if isinstance(cause, CancelledError) else StepFailed(name, kind, failure)

    def _note(self, step: Step, result: StepResult | None) -> None:
        self.done.append(step)
        if self._noted:
            self._noted(step, self.phase, result)

    def _publish(self, *, step_ended: bool) -> None:
        """Publish the progress. The phase is upserted when it changes, and also whenever a step ends.

        The second case makes every workflow task produce a command. During a replay, Temporal's SDK takes consecutive
        tasks without commands for heartbeats and merges them, which can reorder an activity's result and an update
        (temporalio/sdk-core, worker/workflow/history_update.rs).
        """
        upserts_phase = step_ended or self.phase is not self._published_phase
        if not upserts_phase:
            versions.mark_unchanged_phase_not_upserted()
        self._published_phase = self.phase
        self._changed(upserts_phase)
