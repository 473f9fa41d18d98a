"""Runs the steps of a replacement, one after the other, each as an order under the fence of its run."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ActivityError, ApplicationError, CancelledError
from temporalio.workflow import ActivityCancellationType

from workflows.engine.activities import Activity, O, R, Timeouts, config_of, timeouts_of
from workflows.engine.errors import StepFailed, Stopped, reason_of
from workflows.engine.removal import Removal

with workflow.unsafe.imports_passed_through():
    from activities.etcd_members import EtcdMemberActivities as Members
    from activities.template_guard import GuardActivities as Guard
    from replace_etcd.errors import FINAL, LATE
    from replace_etcd.models.phase import BEFORE_THE_REMOVAL, Phase, further
    from replace_etcd.models.plan import ReplacementTarget
    from replace_etcd.models.request import Limits
    from replace_etcd.models.result import Step
    from replace_etcd.models.steps import Fence, LeftInPlace, StepInput, StepResult
    from replace_etcd.step import options_of


class Steps:
    """The steps of one run: how far they are, and what came of each."""

    def __init__(
        self,
        changed: Callable[[bool], None],
        noted: Callable[[Step, Phase, StepResult | None], None] = lambda *_: None,
    ) -> None:
        """`changed` is called whenever something is to be shown, with whether the phase is, too."""
        self.done: list[Step] = []
        self.restored: list[str] = []
        self.phase = self.furthest = Phase.PREFLIGHT
        self.current: str | None = None
        self.current_since: datetime | None = None
        self.stops = 0
        self.removal = Removal.NOT_SENT
        self.to_undo: set[str] = set()
        """Names of the compensations that are due."""
        self.knows_all_that_was_begun = False
        """Whether `to_undo` covers what earlier runs have begun, too."""
        self.target: ReplacementTarget  # bound before the first order
        self._changed = changed
        self._noted = noted
        self._shown: Phase | None = None
        self._left: dict[str, list[str]] = {}
        self._generation = 0
        self._unsettled: list[int] = []
        """The orders that have not ended with a result."""
        self._running: workflow.ActivityHandle[Any] | None = None
        self._running_is_interruptible = False
        self._limits = Limits()
        self._previous_run_ids: list[str] = []

    @property
    def stop_requested(self) -> bool:
        """Whether somebody asked for a stop: by the server's cancel, or by the update `abort`."""
        return self.stops > 0

    @property
    def can_roll_back(self) -> bool:
        """Whether everything can still be put back."""
        return self.removal.can_roll_back

    @property
    def left(self) -> list[str]:
        """What was left on purpose; of what is given back, as reported last, since a hold may have left more."""
        return list(dict.fromkeys(words for said in self._left.values() for words in said))

    @property
    def how_much_is_back(self) -> str:
        """What is said after a roll-back."""
        return f"everything is back, but: {'; '.join(self.left)}" if self.left else "everything is back"

    def bind(
        self,
        target: ReplacementTarget,
        limits: Limits,
        *,
        previous_run_ids: Sequence[str] = (),
        furthest: Phase = Phase.PREFLIGHT,
    ) -> None:
        """From here on every order carries these pins, and names the runs whose record this one has taken over.

        `furthest` is how far those have come.
        """
        self.furthest = further(self.furthest, furthest)
        self.target = target
        self._limits = limits
        self._previous_run_ids = list(previous_run_ids)

    def enter(self, phase: Phase) -> None:
        """Begin a phase: every order given from now on names it.

        Once the member is removed, making its volume free again is part of the cleaning.
        """
        before = phase in BEFORE_THE_REMOVAL
        self.phase = Phase.CLEANING if before and not self.can_roll_back else phase
        self.furthest = further(self.furthest, self.phase)
        self._show(ended=False)

    def request_stop(self) -> None:
        """Stop as soon as the step under way ends, if there is still a way back."""
        self.stops += 1
        if self._running is not None and self._running_is_interruptible and self.can_roll_back:
            self._running.cancel()

    async def run_read_only(self, activity: Activity[O, R], question: O, summary: str) -> R:
        """Run a step that needs neither pins nor fence."""
        return await self._run_forward(activity, question, summary)

    async def run(self, activity: Activity[O, R], summary: str, /, **fields: Any) -> R:
        """Run a step; `Stopped` after it where a stop was asked for, `StepFailed` where it failed for good."""
        self.to_undo.update(options_of(activity).undo)
        return await self._run_forward(activity, self._input(activity, fields), summary)

    async def run_point_of_no_return(self, activity: Activity[O, R], summary: str) -> R:
        """Run the removal: no stop interrupts it, and no compensation undoes it.

        One that failed counts as sent, unless it is certain that no command was.
        """
        if self.stop_requested and (self.can_roll_back or not workflow.patched("no-way-back-is-finished")):
            raise Stopped
        self.removal = Removal.SENT
        # The activity writes `removing` itself, right before the command; a retry must not write a later phase.
        input = self._input(activity, {}, Phase.SNAPSHOTTING if self.target.follows_earlier_removal else None)
        self.enter(Phase.REMOVING)
        try:
            result = await self._run(activity, input, summary, timeouts_of(activity), FINAL)
        except StepFailed as error:
            if error.kind == "RemovalDidNotStart":
                self.removal = (
                    Removal.LISTED_AGAIN if self.target.follows_earlier_removal else Removal.NOT_SENT
                )
            else:
                await self.confirm_removal()
            raise
        self.removal = Removal.REMOVED
        return result

    async def confirm_removal(self) -> Removal:
        """Ask the survivors what became of the removal, as the run that sent it.

        The record may be another run's by now, or gone.
        """
        settled = await self.run_compensation(
            Members.settle_removal, "was a removal sent?", phase=Phase.REMOVING
        )
        # A worker of an earlier release, which does not know `follows_earlier_removal`, says only that it was not sent.
        if settled.only_an_earlier_one or (self.target.follows_earlier_removal and not settled.may_be_sent):
            self.removal = Removal.LISTED_AGAIN
        elif not settled.may_be_sent:
            self.removal = Removal.NOT_SENT
        else:
            self.removal = Removal.REMOVED if settled.is_removed else Removal.SENT
        return self.removal

    async def run_compensation(
        self,
        activity: Activity[O, R],
        summary: str,
        /,
        *,
        phase: Phase | None = None,
        within: timedelta | None = None,
        **fields: Any,
    ) -> R:
        """Run a compensation; it is retried without limit, or for as long as `within`."""
        input = self._input(activity, fields, phase)
        return await self._run(activity, input, summary, replace(timeouts_of(activity), total=within), LATE)

    @asynccontextmanager
    async def survivors_guarded(self) -> AsyncIterator[None]:
        """Meanwhile nobody may restart a survivor: the edit of the StatefulSet is put back whenever it is reverted.

        This is no step, and its end is no result.
        """
        guard = self._start(
            Guard.stand_guard,
            self._input(Guard.stand_guard, {}),
            "nobody may restart a survivor",
            timeouts_of(Guard.stand_guard, self._limits),
            LATE,
            removed=True,
        )
        shown = asyncio.create_task(self._show_the_end_of(guard))
        yield
        guard.cancel()
        with suppress(ActivityError):
            await guard
        del shown  # referenced until here, so that it is not collected

    async def _show_the_end_of(self, guard: workflow.ActivityHandle[Any]) -> None:
        await workflow.wait([guard])
        workflow.deprecate_patch("every-end-leaves-a-command")
        self._show(ended=True)

    def _raise_if_stopped(self) -> None:
        if self.stop_requested and self.can_roll_back:
            raise Stopped

    async def _run_forward(self, activity: Activity[O, R], input: O, summary: str) -> R:
        self._raise_if_stopped()
        final = LATE if self.removal in (Removal.SENT, Removal.REMOVED) else FINAL
        result = await self._run(activity, input, summary, timeouts_of(activity, self._limits), final)
        self._raise_if_stopped()
        return result

    def _input(self, activity: Activity[O, R], fields: dict[str, Any], phase: Phase | None = None) -> O:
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
            restores_all_changes=self.knows_all_that_was_begun,
            unsettled=[*self._unsettled],
        )
        self._unsettled.append(self._generation)
        input: Any = options_of(activity).input(target=self.target, fence=fence, **fields)
        return input  # type: ignore[no-any-return]

    async def _run(
        self, activity: Activity[O, R], input: O, summary: str, timeouts: Timeouts, final: Sequence[str]
    ) -> R:
        name = activity.__name__
        # A new worker that is asked a question before its first task has the time of the step before (sdk-core).
        ended = [step.finished_at for step in self.done[-1:]]
        self.current, self.current_since = name, max([workflow.now(), *ended])
        self._show(ended=False)
        self._running_is_interruptible = options_of(activity).interruptible
        self._running = self._start(activity, input, summary, timeouts, final, removed=not self.can_roll_back)
        try:
            result: R = await self._running
        except ActivityError as error:
            raise self._failed(name, summary, error) from error
        except asyncio.CancelledError:  # not an activity's: it was stopped before it was scheduled
            if self.stop_requested:
                raise Stopped from None
            raise
        finally:
            self._running, self.current = None, None
        if isinstance(input, StepInput):
            self._unsettled.remove(input.fence.generation)
        self._keep(name, summary, result, gives_back=options_of(activity).gives_back)
        return result

    def _start(
        self,
        activity: Activity[O, R],
        input: O,
        summary: str,
        timeouts: Timeouts,
        final: Sequence[str],
        *,
        removed: bool,
    ) -> workflow.ActivityHandle[R]:
        let_it_end = ActivityCancellationType.WAIT_CANCELLATION_COMPLETED
        config = config_of(activity, summary, timeouts, final, removed=removed, cancellation=let_it_end)
        return workflow.start_activity_method(activity, input, **config)

    def _keep(self, name: str, summary: str, result: StepResult, *, gives_back: bool) -> None:
        """Remember what a step that went through has done, and what it has left on purpose."""
        done = Step(
            name=name,
            summary=summary,
            started_at=result.started_at,
            finished_at=result.finished_at,
            attempts=result.attempts,
            note=result.note,
        )
        self._note(done, result)
        if isinstance(result, LeftInPlace):
            kept = [] if gives_back else self._left.get(name, [])  # one volume after another
            self._left[name] = [*kept, *result.left]
        if gives_back and not self._left.get(name):
            self.restored.append(name)
        self._show(ended=True)

    def _failed(self, name: str, summary: str, error: ActivityError) -> Exception:
        cause = error.cause
        kind = (cause.type or "") if isinstance(cause, ApplicationError) else type(cause).__name__
        why = reason_of(cause or error)
        failed = Step(
            name=name,
            summary=summary,
            started_at=self.current_since or workflow.now(),
            finished_at=workflow.now(),
            attempts=0,
            error=why,
        )
        self._note(failed, None)
        self._show(ended=True)
        return Stopped() if isinstance(cause, CancelledError) else StepFailed(name, kind, why)

    def _note(self, step: Step, result: StepResult | None) -> None:
        self.done.append(step)
        self._noted(step, self.phase, result)

    def _show(self, *, ended: bool) -> None:
        """Say that something has changed; the phase is upserted where it is a new one, and at each end.

        A worker that reads a history from its beginning takes a workflow task for a heartbeat that led to no command
        after another one that led to none, and meets what it brought together with an answer that the next one brings;
        once an update was accepted there, a replay has the two apart, and in the other order (temporalio/sdk-core,
        worker/workflow/history_update.rs). So no end of an activity, and no cancel, is without a command.
        """
        tells_phase = ended or self.phase is not self._shown
        if not tells_phase:
            workflow.deprecate_patch("phase-is-told-once")
        self._shown = self.phase
        self._changed(tells_phase)
