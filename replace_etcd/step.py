"""A step: an activity that heartbeats, and declares beside its name what the workflow has to know about it."""

import asyncio
import functools
import typing
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, ParamSpec, TypeVar

from pydantic import BaseModel
from temporalio import activity

from replace_etcd.models.steps import StepResult

HEARTBEAT_SECONDS = 2.0
HOUR = 3600.0
MONTH = 30 * 24 * HOUR  # for steps that end by themselves when there is no progress
FIRST, BEFORE_OTHERS, IN_TURN = 1, 2, 3
"""Priorities, for when more steps are due than a worker does at once, as with hundreds of replacements.

Steps that restore something come first, and those during which the survivors have no PodDisruptionBudget."""
P = ParamSpec("P")
R = TypeVar("R", bound=StepResult)
_progress: ContextVar[list[str]] = ContextVar("progress")


@dataclass(frozen=True)
class StepOptions:
    """What the workflow has to know about a step."""

    input: type[BaseModel]
    """Its input."""
    attempt: float
    """Seconds that one attempt may take."""
    total: float | None = None
    """Seconds for all attempts together, with a minute or more to wait for a free worker; None: without limit.

    A compensation is repeated without limit in any case."""
    limit: str = ""
    """The field of the request's `limits` that is added to both."""
    waits: bool = False
    """Whether it waits for others: another replacement, a budget, a node, a person. Such steps have a task queue of
    their own, so that a worker whose slots are all waiting there still does the other steps."""
    interruptible: bool = False
    """Whether a stop ends it at once; the others are short, and run to their end."""
    gives_back: bool = False
    """Whether it restores something that the replacement had removed or changed."""
    priority: int = IN_TURN
    undo: tuple[str, ...] = ()
    """The compensations that are due from the moment that the step is requested."""


def step(
    *,
    attempt: float,
    total: float | None = None,
    limit: str = "",
    waits: bool = False,
    interruptible: bool = False,
    gives_back: bool = False,
    priority: int = IN_TURN,
    undo: tuple[str, ...] = (),
) -> Callable[[Callable[P, Awaitable[R]]], Callable[P, Awaitable[R]]]:
    """Declare a method as an activity that heartbeats, and whose result carries its times and attempts."""

    def declare(function: Callable[P, Awaitable[R]]) -> Callable[P, Awaitable[R]]:
        @functools.wraps(function)
        async def run(*args: P.args, **kwargs: P.kwargs) -> R:
            async with _heartbeats(function.__name__):
                result = await function(*args, **kwargs)
            info = activity.info()
            times = {
                "started_at": info.scheduled_time,
                "finished_at": datetime.now(UTC),
                "attempts": info.attempt,
            }
            return result.model_copy(update=times)

        takes = [kind for name, kind in typing.get_type_hints(function).items() if name != "return"]
        input = takes[0] if takes else BaseModel
        options = StepOptions(input, attempt, total, limit, waits, interruptible, gives_back, priority, undo)
        setattr(run, "step_options", options)  # noqa: B010 - mypy knows no such attribute of a function
        return activity.defn(name=function.__name__)(run)

    return declare


def options_of(declared: Callable[..., Any]) -> StepOptions:
    """Return what a step declares."""
    options: StepOptions = getattr(declared, "step_options")  # noqa: B009
    return options


@asynccontextmanager
async def _heartbeats(name: str) -> AsyncIterator[None]:
    """Heartbeat in the background: the answers tell a step that it was cancelled, or its workflow ended."""
    progress = [name]
    token = _progress.set(progress)

    async def beat() -> None:
        if activity.info().attempt == 1:  # most steps end before, and each heartbeat is a write for Temporal
            await asyncio.sleep(HEARTBEAT_SECONDS)
        while True:
            activity.heartbeat(progress[0])
            await asyncio.sleep(HEARTBEAT_SECONDS)

    beating = asyncio.create_task(beat())
    try:
        yield
    finally:
        beating.cancel()
        with suppress(asyncio.CancelledError):
            await beating
        _progress.reset(token)


def report_progress(text: str) -> None:
    """Say how far this step is; `watch` and the Web UI show it, as its last heartbeat."""
    _progress.get()[:] = [text]
    activity.heartbeat(text)
