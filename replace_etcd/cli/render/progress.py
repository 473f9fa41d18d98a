"""The progress of a replacement: a line for each finished step, and on a terminal a status line below them.

Finished steps are printed once, above the status line, so that they remain in the scrollback and in a log file.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from textwrap import shorten
from types import TracebackType
from typing import Self

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.markup import escape
from rich.spinner import Spinner
from rich.text import Text

from replace_etcd.cli.render.plan import print_plan_to_approve
from replace_etcd.models.phase import PAST_THE_REMOVAL, Phase
from replace_etcd.models.result import Progress, Step
from replace_etcd.temporal.answer_commands import ANSWERS, command
from replace_etcd.temporal.replacements import AttemptStatus

LONG_STEP_SECONDS = 5.0
"""Without a terminal, a running step is printed after this time, and again at this interval if it reports progress."""
OVERDUE_HEARTBEAT_SECONDS = 6.0
"""A heartbeat older than this is shown as overdue; three times the heartbeat interval."""
LONGEST_ERROR = 100
"""The error of a finished step is shortened to this many characters."""
WAITS = {
    "approval": "waits for approval",
    "resolve": "held, waits for a decision",
    "node": "waits for its node",
}
PHASES = (Phase.PREFLIGHT, Phase.PROTECTING, Phase.DRAINING, Phase.SNAPSHOTTING, *PAST_THE_REMOVAL)


class Narrator:
    """Prints lines prefixed with the elapsed seconds, counted from `began` or else from the narrator's creation."""

    def __init__(
        self,
        console: Console,
        clock: Callable[[], float] = time.monotonic,
        *,
        began: datetime | None = None,
    ) -> None:
        self.console = console
        self._clock = clock
        self._began = clock() - ((datetime.now(UTC) - began).total_seconds() if began else 0.0)

    def say(self, text: str) -> None:
        """Print one line of plain text."""
        self.markup(escape(text))

    def markup(self, text: str, *, clip: bool = False) -> None:
        """Print one line of Rich markup; with `clip`, a terminal shows only what fits on one row."""
        line = f"[dim]{self._clock() - self._began:6.1f} s[/]  {text}"
        if clip and self.console.is_terminal:
            self.console.print(line, no_wrap=True, overflow="ellipsis")
        else:
            self.console.print(line, soft_wrap=True)


class ProgressView:
    """Prints the changes in a run's `Progress`. A context manager, because the status line takes over the terminal."""

    def __init__(
        self,
        narrator: Narrator,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
        *,
        workflow_id: str = "",
        verbose: bool = False,
    ) -> None:
        self._narrator = narrator
        self._workflow_id = workflow_id
        self._verbose = verbose
        self._now = now
        self._progress: Progress | None = None
        self._attempt: AttemptStatus | None = None
        self._worker_answers = True
        self._printed_steps = 0
        self._printed_question: object = None
        self._long_step = _LongStep()
        self._spinner = Spinner("line")
        self._live = self._new_live() if narrator.console.is_terminal else None

    def __enter__(self) -> Self:
        if self._live:
            self._live.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._live:
            self._live.stop()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Turn the status line off, so that a question can be asked in the terminal."""
        live = self._live if self._live and self._live.is_started else None
        if live:
            live.stop()
        try:
            yield
        finally:
            if live:
                self._live = self._new_live()  # a restarted `Live` would erase as many lines as it last had
                self._live.start()

    def _new_live(self) -> Live:
        console = self._narrator.console
        return Live(console=console, get_renderable=self._status_line, refresh_per_second=8, transient=True)

    def say(self, text: str) -> None:
        """Print one line of plain text."""
        self._narrator.say(text)

    def update(
        self, progress: Progress | None, attempt: AttemptStatus | None = None, *, with_answers: bool = True
    ) -> None:
        """Print the changes since the last update; `progress` is None if the worker does not answer."""
        if (progress is not None) != self._worker_answers:
            self._worker_answers = progress is not None
            state = "answers again" if progress else "does not answer; the replacement waits until one does"
            self._narrator.say(f"the worker {state}")
        if progress is None:
            return
        self._progress, self._attempt = progress, attempt
        self.finished(progress.steps)
        seconds = self._seconds_in_step()
        if self._live is None and seconds is not None:
            for line in self._long_step.lines(progress, attempt, seconds):
                self._narrator.markup(line)
        self._print_question(progress if with_answers else progress.model_copy(update={"choices": []}))

    def finished(self, steps: list[Step]) -> None:
        """Print the steps that were not printed before."""
        for step in steps[self._printed_steps :]:
            self._narrator.markup(step_line(step), clip=True)
        self._printed_steps = max(self._printed_steps, len(steps))

    def _print_question(self, progress: Progress) -> None:
        question = (progress.waiting_for, progress.deadline)
        if progress.waiting_for and question != self._printed_question:
            print_plan_to_approve(self._narrator.console, progress, verbose=self._verbose)
            for line in question_lines(self._workflow_id, progress):
                self._narrator.markup(line)
        self._printed_question = question

    def _status_line(self) -> RenderableType:
        progress, seconds = self._progress, self._seconds_in_step()
        if progress is None:
            return Text("")
        line = Text.from_markup(f"[b]{_activity(progress)}[/b]")
        if seconds is not None:
            line.append(f"  {seconds:.1f} s")
        line.append_text(Text.from_markup(attempt_note(self._attempt, self._now())))
        self._spinner.update(text=line)
        phases = phase_line(progress)
        phases.no_wrap, phases.overflow = True, "ellipsis"
        return Group(self._spinner, phases)

    def _seconds_in_step(self) -> float | None:
        since = self._progress.current_since if self._progress and self._progress.current else None
        return None if since is None else max(0.0, (self._now() - since).total_seconds())


class _LongStep:
    """Limits the lines about the running step when output is not a terminal, so that not every heartbeat is printed."""

    def __init__(self) -> None:
        self._step: object = None
        self._next_line_at = LONG_STEP_SECONDS
        self._note: str | None = None

    def lines(self, progress: Progress, attempt: AttemptStatus | None, seconds: float) -> list[str]:
        """One line if the step has run for `LONG_STEP_SECONDS` and its attempt or heartbeat has changed, else none."""
        step = (progress.current, progress.current_since, attempt and attempt.number)
        if step != self._step:
            self._step, self._next_line_at, self._note = step, LONG_STEP_SECONDS, None
        note = attempt_note(attempt)
        if seconds < self._next_line_at or note == self._note:
            return []
        self._next_line_at, self._note = seconds + LONG_STEP_SECONDS, note
        return [f"… {progress.current} ({seconds:.0f} s so far){note}"]


def step_line(step: Step) -> str:
    """A finished step as one line of markup."""
    seconds = (step.finished_at - step.started_at).total_seconds()
    state = "[red]failed[/]" if step.error else "[green]done[/]  "
    attempts = f" in {step.attempts} attempts" if step.attempts > 1 else ""
    # The full error is printed later, as the reason for the hold or for the outcome.
    error = shorten(step.error, LONGEST_ERROR, placeholder=" …")
    note = escape(error or step.note or step.summary)
    return f"{state} {step.name:<32}{seconds:6.2f} s{attempts}  [dim]{note}[/]"


def attempt_note(attempt: AttemptStatus | None, now: datetime | None = None) -> str:
    """The number of a repeated attempt with the last error, and the last heartbeat, as markup."""
    if attempt is None:
        return ""
    error = (
        f"  [yellow]attempt {attempt.number}, last error: {escape(attempt.failure)}[/]"
        if attempt.failure
        else ""
    )
    heartbeat = f"  {escape(attempt.words)}" if attempt.words else ""
    silence = (now - attempt.heard_at).total_seconds() if now and attempt.heard_at else 0.0
    overdue = (
        f" [yellow](last heartbeat {silence:.0f} s ago)[/]" if silence > OVERDUE_HEARTBEAT_SECONDS else ""
    )
    return f"{error}{heartbeat}{overdue}"


def question_lines(workflow_id: str, progress: Progress) -> list[str]:
    """The decision that the run waits for, and the command for each choice, as lines of markup."""
    if not progress.waiting_for:
        return []
    until = f" until {progress.deadline.astimezone():%Y-%m-%d %H:%M %Z}" if progress.deadline else ""
    first, *others = map(escape, progress.reason.splitlines() or [""])
    lines = [f"[b yellow]{_waiting(progress)}{until}[/]{first and f': {first}'}", *others]
    for choice in (each for each in progress.choices if each in ANSWERS):
        lines.append(f"  [b]{escape(command(choice, workflow_id))}[/]  [dim]{ANSWERS[choice].meaning}[/]")
    return lines


def phase_line(progress: Progress) -> Text:
    """A line with all phases: finished phases green, the current phase bold, a red bar at the point of no return."""
    line = Text("  ")
    if progress.phase not in PHASES:
        return line.append(progress.phase.value.replace("_", " "), style="bold yellow")
    present = PHASES.index(progress.phase)
    for number, phase in enumerate(PHASES):
        line.append("▌" if phase is Phase.REMOVING else " " if number else "", style="red")
        line.append(
            phase.value, style="green" if number < present else "bold" if number == present else "dim"
        )
    return line


def _activity(progress: Progress) -> str:
    return _waiting(progress) or progress.current or progress.phase.value.replace("_", " ")


def _waiting(progress: Progress) -> str:
    name = progress.waiting_for or ""
    return WAITS.get(name, f"waits for {name}" if name else "")
