"""How each activity runs, by what it declares of itself (`replace_etcd.step`)."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypeVar

from pydantic import BaseModel
from temporalio import workflow
from temporalio.common import Priority, RetryPolicy
from temporalio.workflow import ActivityCancellationType

with workflow.unsafe.imports_passed_through():
    from replace_etcd.errors import FINAL
    from replace_etcd.models.request import Limits
    from replace_etcd.models.steps import StepResult
    from replace_etcd.step import BEFORE_OTHERS, options_of
    from replace_etcd.temporal.task_queues import waits_of

HEARTBEAT = timedelta(seconds=10)
"""An attempt that has not been heard of for so long is given up."""
FIRST_PAUSE = timedelta(milliseconds=500)
LONGEST_PAUSE = timedelta(seconds=15)

O = TypeVar("O", bound=BaseModel)  # noqa: E741 - an order
R = TypeVar("R", bound=StepResult)
Activity = Callable[[Any, O], Awaitable[R]]


@dataclass(frozen=True)
class Timeouts:
    """How long one attempt, and all attempts of a step, may take; None: without limit."""

    attempt: timedelta
    total: timedelta | None = None


def timeouts_of(activity: Activity[O, R], limits: Limits | None = None) -> Timeouts:
    """As declared; steps that wait for what nobody controls have their limits from the request."""
    options = options_of(activity)
    more: timedelta = getattr(limits or Limits(), options.limit) if options.limit else timedelta()
    total = None if options.total is None else timedelta(seconds=options.total) + more
    return Timeouts(timedelta(seconds=options.attempt) + more, total)


def start(
    activity: Activity[O, R],
    input: O,
    summary: str,
    *,
    timeouts: Timeouts | None = None,
    final: Sequence[str] = FINAL,
) -> workflow.ActivityHandle[R]:
    """Start an activity that is no step of a replacement."""
    config = config_of(activity, summary, timeouts or timeouts_of(activity), final)
    return workflow.start_activity_method(activity, input, **config)


def config_of(
    activity: Activity[O, R],
    summary: str,
    timeouts: Timeouts,
    final: Sequence[str],
    *,
    removed: bool = False,
    cancellation: ActivityCancellationType = ActivityCancellationType.TRY_CANCEL,
) -> workflow.ActivityConfig:
    """Where, when and how often it runs. `final` are the types of errors that no retry can mend.

    A replacement whose member is `removed` goes before others: it is the one that lacks a voter
    (https://docs.temporal.io/develop/task-queue-priority-fairness; an older server has no such order).
    """
    options, task_queue = options_of(activity), workflow.info().task_queue
    return workflow.ActivityConfig(
        task_queue=waits_of(task_queue) if options.waits else task_queue,
        priority=Priority(priority_key=min(options.priority, BEFORE_OTHERS) if removed else options.priority),
        summary=summary,
        start_to_close_timeout=timeouts.attempt,
        schedule_to_close_timeout=timeouts.total,
        heartbeat_timeout=HEARTBEAT,
        retry_policy=RetryPolicy(
            initial_interval=FIRST_PAUSE,
            maximum_interval=LONGEST_PAUSE,
            non_retryable_error_types=final,
        ),
        cancellation_type=cancellation,
    )
