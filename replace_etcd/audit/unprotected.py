"""Computes the periods in which a replacement left the survivors unprotected, for the timeline and the metrics."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from replace_etcd.models.result import Outcome, Step

DELETED, PROTECTED = "delete_pod_disruption_budget", ("protect_survivors", "restore_pod_disruption_budget")
CHANGED_NOTHING = (Outcome.PLANNED, Outcome.REFUSED, Outcome.DECLINED)


@dataclass(frozen=True)
class Span:
    """A period without protection; `is_open` if it had not ended."""

    begin: datetime
    end: datetime
    is_open: bool

    @property
    def seconds(self) -> float:
        """The length of the period."""
        return (self.end - self.begin).total_seconds()


def without_budget(steps: Sequence[Step], now: datetime) -> list[Span]:
    """The periods from each deletion of the PodDisruptionBudget until a PodDisruptionBudget exists again."""
    deletions = [number for number, step in enumerate(steps) if step.name == DELETED and not step.error]
    return [_until(_done(steps[number:], PROTECTED), steps[number].started_at, now) for number in deletions]


def without_fault_tolerance(began: datetime, steps: Sequence[Step], now: datetime) -> Span:
    """The period from the start of the replacement until the new member is a voter."""
    return _until(_done(steps, ("wait_for_voter",)), began, now)


def _until(step: Step | None, begin: datetime, now: datetime) -> Span:
    return Span(begin, step.finished_at if step else now, step is None)


def _done(steps: Sequence[Step], names: Sequence[str]) -> Step | None:
    return next((step for step in steps if step.name in names and not step.error), None)
