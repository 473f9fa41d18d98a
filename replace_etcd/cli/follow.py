"""Follows a run until it ends and prints its progress, for `start --watch`, `watch` and `demo`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import NoReturn

from temporalio.service import RPCError

from replace_etcd.cli.connection import retry_during_outage
from replace_etcd.cli.exits import exit_code, print_message
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.progress import Narrator, ProgressView
from replace_etcd.cli.render.replacements import print_ending
from replace_etcd.models.result import Progress
from replace_etcd.temporal import replacements

POLL_SECONDS = 0.3

OnProgress = Callable[[Progress, ProgressView], Awaitable[None]]
"""Awaited with each progress after the view has printed it, and cancelled when the run ends. It answers the run's
questions, so the view does not print the commands for that."""


async def follow(
    run: replacements.Handle, view: ProgressView, on_progress: OnProgress | None = None
) -> replacements.Ending:
    """Print each step of the run when the step finishes; return how the run ended."""
    end = retry_during_outage(run, lambda: replacements.ending(run), view.say)
    tasks = {asyncio.create_task(end), asyncio.create_task(_poll(run, view, on_progress))}
    try:
        (first, *_), _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        ending: replacements.Ending = first.result()  # the polling task ends only by raising
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    if ending.result is not None:
        view.finished(ending.result.steps)
    return ending


async def _poll(run: replacements.Handle, view: ProgressView, on_progress: OnProgress | None) -> NoReturn:
    while True:
        try:
            progress, attempt = await replacements.progress_and_attempt(run)
        except RPCError:
            pass  # the task that waits for the end of the run reports a lasting outage
        else:
            view.update(progress, attempt, with_answers=on_progress is None)
            if progress and on_progress:
                await on_progress(progress, view)
        await asyncio.sleep(POLL_SECONDS)


async def follow_to_exit_code(
    run: replacements.Handle,
    narrator: Narrator,
    *,
    as_json: bool,
    verbose: bool = False,
    on_progress: OnProgress | None = None,
) -> int:
    """Follow the run, print its outcome, and return the exit code for that outcome."""
    with ProgressView(narrator, workflow_id=run.id, verbose=verbose) as view:
        ending = await follow(run, view, on_progress)
    if as_json:
        json_output.print_json(json_output.ended_run(run.id, run.run_id, ending))
    else:
        print_ending(narrator.console, ending, verbose=verbose)
    return report_ending(ending)


def report_ending(ending: replacements.Ending) -> int:
    """Return the exit code for an ended run. If the run has no outcome, first print the reason."""
    if ending.outcome is None:
        print_message(ending.reason)
    return exit_code(ending)
