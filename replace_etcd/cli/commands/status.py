"""`replace-etcd watch` and `status`: the progress of a running replacement, or the outcome of an ended one."""

from __future__ import annotations

from typing import Annotated

from temporalio.client import Client, WorkflowExecutionDescription, WorkflowExecutionStatus

from replace_etcd.cli import attend, completion, connection, options
from replace_etcd.cli.exits import CliError, Exit, async_command, print_message
from replace_etcd.cli.follow import follow_to_exit_code, report_ending
from replace_etcd.cli.procedures import Changes
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.progress import Narrator
from replace_etcd.cli.render.replacements import print_ending, print_heading, print_progress, print_steps
from replace_etcd.cli.render.text import new_console
from replace_etcd.models.phase import Phase
from replace_etcd.temporal import replacements, search_attributes

Name = Annotated[str, options.run_name(completion.user_clusters)]


@options.with_temporal_options
@async_command(on_interrupt="stopped watching; the replacement continues")
async def watch(*, name: Name, as_json: options.AsJson = False) -> int:
    """Follow a replacement or a recovery until it ends, showing each step and any decision that it waits for.

    The exit code is that of the outcome: 0 replaced, recovered or planned, 2 bad input,
    3 refused or declined, 4 rolled back, 5 cancelled, 6 left incomplete or interrupted.
    Ctrl-C (130) stops watching; the replacement continues.
    With --json the result is printed at the end.
    """
    async with connection.connect_without_worker() as (client, session):
        described = await connection.describe(client, name)
        run = replacements.handle(client, described.id, described.run_id)
        if session and attend.is_suspended(session, described):
            raise CliError(_suspension(described), Exit.INCOMPLETE)
        if described.status is WorkflowExecutionStatus.RUNNING:
            await connection.warn_without_worker(client, described.task_queue)
        narrator = Narrator(new_console(stderr=as_json), began=described.start_time)
        return await follow_to_exit_code(
            run, narrator, as_json=as_json, workflow_type=described.workflow_type
        )


@options.with_temporal_options
@async_command()
async def status(*, name: Name, as_json: options.AsJson = False) -> int:
    """Show the state of a replacement or a recovery, or its outcome if it has ended; exit code 0 in both cases."""
    async with connection.connect_without_worker() as (client, session):
        described = await connection.describe(client, name)
        run = replacements.handle(client, described.id, described.run_id)
        if session and attend.is_suspended(session, described):
            _print_suspended(described, as_json=as_json)
        elif described.status is WorkflowExecutionStatus.RUNNING:
            await _print_running(client, described, run, as_json=as_json)
        else:
            _print_ended(described, await replacements.ending(run), as_json=as_json)
    return Exit.OK


def _suspension(described: WorkflowExecutionDescription) -> str:
    phase = described.typed_search_attributes.get(search_attributes.PHASE)
    if phase not in (None, *Phase):
        return f"{described.id} is suspended in the phase {phase}: continue it with the newer release that started it"
    standing = attend.standing_of(described)
    commands = attend.how_to_go_on(described, can_roll_back=standing.changes is not Changes.IRREVERSIBLE)
    return f"{standing.words}\n{commands}"


def _print_suspended(described: WorkflowExecutionDescription, *, as_json: bool) -> None:
    """Print only what Temporal has stored: a worker that answered a query would also advance the run."""
    phase = described.typed_search_attributes.get(search_attributes.PHASE)
    if as_json:
        json_output.print_json(json_output.running_run(described, None, phase, None, has_worker=False))
        print_message(_suspension(described))
        return
    console = new_console()
    print_heading(console, described)
    console.print(f"phase: {phase or 'not started'}", markup=False)
    console.print(_suspension(described), markup=False)


def _print_ended(
    described: WorkflowExecutionDescription, ending: replacements.Ending, *, as_json: bool
) -> None:
    if as_json:
        json_output.print_json(json_output.ended_run(described.id, described.run_id, ending))
        return
    console = new_console()
    print_heading(console, described)
    print_steps(console, ending.result.steps if ending.result else [])
    print_ending(console, ending)
    report_ending(ending)


async def _print_running(
    client: Client, described: WorkflowExecutionDescription, run: replacements.Handle, *, as_json: bool
) -> None:
    has_worker = await connection.warn_without_worker(client, described.task_queue)
    progress, attempt = await replacements.progress_and_attempt(run) if has_worker else (None, None)
    phase = described.typed_search_attributes.get(search_attributes.PHASE)
    if as_json:
        json_output.print_json(
            json_output.running_run(described, progress, phase, attempt, has_worker=has_worker)
        )
        return
    console = new_console()
    print_heading(console, described)
    if progress is None:
        console.print(f"phase: {phase or 'not started'}; only a worker can list the steps", markup=False)
    else:
        print_progress(console, described.id, progress, attempt, workflow_type=described.workflow_type)
