"""Follows a run to its end and prints its progress."""

from __future__ import annotations

import asyncio
from typing import NoReturn

from rich.console import Console
from temporalio.service import RPCError

from replace_etcd.cli import json_output, tables
from replace_etcd.cli.exits import exit_code, print_message
from replace_etcd.cli.outage import outlast
from replace_etcd.cli.plan_view import print_next_start
from replace_etcd.cli.views import Narrator, ProgressView
from replace_etcd.models.result import Outcome
from replace_etcd.temporal import answer_commands as answers
from replace_etcd.temporal import replacements

POLL_SECONDS = 0.3


async def follow(run: replacements.Handle, view: ProgressView) -> replacements.Ending:
    """Print each step when it is finished; return how the run ended."""
    end = outlast(run, lambda: replacements.ending(run), view.say)
    tasks = {asyncio.create_task(end), asyncio.create_task(_poll(run, view))}
    try:
        (first, *_), _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        ending: replacements.Ending = first.result()  # the other one can only fail
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    if ending.result is not None:
        view.finished(ending.result.steps)
    return ending


async def _poll(run: replacements.Handle, view: ProgressView) -> NoReturn:
    while True:
        try:
            progress, attempt = await replacements.progress_and_attempt(run)
        except RPCError:
            pass  # if Temporal stays unreachable, waiting for the end reports it
        else:
            view.update(progress, attempt)
        await asyncio.sleep(POLL_SECONDS)


async def follow_from_start(run: replacements.Handle, *, as_json: bool) -> int:
    """Say that the run has started, then `follow_to_exit_code`."""
    narrator = Narrator(Console(stderr=as_json, highlight=False))
    narrator.say(f"started {run.id} (run {run.run_id})")
    return await follow_to_exit_code(run, narrator, as_json=as_json)


async def follow_to_exit_code(run: replacements.Handle, narrator: Narrator, *, as_json: bool) -> int:
    """Follow the run, print its outcome, and return the exit code of that."""
    with ProgressView(narrator, workflow_id=run.id) as view:
        ending = await follow(run, view)
    if as_json:
        json_output.print_json(json_output.ended_run(run.id, run.run_id, ending))
    else:
        tables.print_ending(narrator.console, ending)
    return report(ending)


async def print_plan(run: replacements.Handle, *, as_json: bool) -> int:
    """Wait for the end of a dry run, print its plan, and return the exit code."""
    ending = await outlast(run, lambda: replacements.ending(run))
    if as_json:
        json_output.print_json(json_output.ended_run(run.id, run.run_id, ending))
    else:
        console = Console(highlight=False)
        tables.print_ending(console, ending)
        if ending.outcome is Outcome.PLANNED:
            plan = ending.result.plan if ending.result else None
            print_next_start(console, plan.checks if plan else ())
    return report(ending)


def print_started(run: replacements.Handle, *, as_json: bool) -> None:
    """Print the ids of a run that nobody follows yet."""
    if as_json:
        json_output.print_json({"workflow_id": run.id, "run_id": run.run_id})
        return
    console = Console(soft_wrap=True, highlight=False)
    console.print(f"started {run.id} (run {run.run_id})", markup=False)
    console.print(f"follow it with: replace-etcd watch {answers.user_cluster_of(run.id)}", markup=False)


def report(ending: replacements.Ending) -> int:
    """Print why a run ended without an outcome; return the exit code."""
    if ending.outcome is None:
        print_message(ending.reason)
    return exit_code(ending)
