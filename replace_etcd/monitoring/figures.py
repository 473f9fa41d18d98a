"""Computes the metrics of replacements from the runs that Temporal reports; no I/O."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from replace_etcd.audit.unprotected import CHANGED_NOTHING, Span, without_budget, without_fault_tolerance
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome, Progress, Step
from replace_etcd.monitoring.gauges import Gauge, Reading

DAY = timedelta(days=1)
UNFINISHED_OUTCOMES = (Outcome.LEFT_INCOMPLETE, Outcome.INTERRUPTED)

RUNNING = Gauge("replace_etcd_replacements_running", "Running replacements.", "phase", tuple(Phase))
ENDED = Gauge(
    "replace_etcd_replacements_ended",
    "Replacements that ended in the last 24 hours.",
    "outcome",
    tuple(Outcome),
)
UNFINISHED = Gauge(
    "replace_etcd_replacements_unfinished",
    "User clusters whose last replacement was left incomplete or interrupted.",
)
WAITING = Gauge(
    "replace_etcd_waiting_seconds",
    "The longest time that a running replacement has been waiting for an operator.",
    "waiting_for",
    ("approval", "resolve", "node"),
)
RUNNING_OR_ENDED = ("running", "ended")
WITHOUT_BUDGET = Gauge(
    "replace_etcd_without_budget_seconds",
    "The longest time without a PodDisruptionBudget, of running replacements and of those ended in the last 24 hours.",
    "replacements",
    RUNNING_OR_ENDED,
)
WITHOUT_FAULT_TOLERANCE = Gauge(
    "replace_etcd_without_fault_tolerance_seconds",
    "The longest time from the start until the new member is a voter, of running replacements and of those ended in"
    " the last 24 hours.",
    "replacements",
    RUNNING_OR_ENDED,
)


@dataclass(frozen=True)
class Run:
    """One replacement; `ended_at` is None while it runs."""

    workflow_id: str
    started_at: datetime
    ended_at: datetime | None = None
    phase: str = Phase.PREFLIGHT
    outcome: Outcome | None = None
    steps: Sequence[Step] = field(default=(), repr=False)
    user_cluster: str = ""

    @property
    def without_budget(self) -> list[Span]:
        """The periods without a PodDisruptionBudget; for a running replacement, only a period that has not ended."""
        return self._relevant(without_budget(self.steps, self._now))

    @property
    def without_fault_tolerance(self) -> list[Span]:
        """The period until the new member became a voter; empty if the replacement changed nothing."""
        if not self.steps or self.outcome in CHANGED_NOTHING:
            return []
        return self._relevant([without_fault_tolerance(self.started_at, self.steps, self._now)])

    @property
    def _now(self) -> datetime:
        return self.ended_at or datetime.now(self.started_at.tzinfo)

    def _relevant(self, spans: Iterable[Span]) -> list[Span]:
        return [span for span in spans if span.is_open or self.ended_at]


def figures(runs: Sequence[Run], reported: Iterable[Progress], now: datetime) -> Reading:
    """Compute all metrics of the replacements from their runs, and from the progress that running ones report."""
    running = [run for run in runs if run.ended_at is None]
    today = [run for run in runs if run.ended_at and now - run.ended_at < DAY]
    oldest_first = sorted(runs, key=lambda run: run.started_at)
    newest = {run.user_cluster or run.workflow_id: run for run in oldest_first}
    either = {"running": running, "ended": today}
    return {
        RUNNING: Counter(run.phase for run in running),
        ENDED: Counter(run.outcome for run in today if run.outcome),
        UNFINISHED: {"": sum(run.outcome in UNFINISHED_OUTCOMES for run in newest.values())},
        WAITING: _waiting(reported, now),
        WITHOUT_BUDGET: {
            key: _longest(span for run in some for span in run.without_budget) for key, some in either.items()
        },
        WITHOUT_FAULT_TOLERANCE: {
            key: _longest(span for run in some for span in run.without_fault_tolerance)
            for key, some in either.items()
        },
    }


def _longest(spans: Iterable[Span]) -> float:
    return max((span.seconds for span in spans), default=0.0)


def _waiting(reported: Iterable[Progress], now: datetime) -> dict[str, float]:
    longest: dict[str, float] = {}
    for progress in reported:
        if progress.waiting_for and progress.waiting_since:
            seconds = (now - progress.waiting_since).total_seconds()
            longest[progress.waiting_for] = max(seconds, longest.get(progress.waiting_for, 0.0))
    return longest
