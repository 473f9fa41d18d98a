"""A process that is killed or fails is restarted; a process that succeeds is not."""

import asyncio
import os
import re
import sys
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import pytest
from temporalio.api.taskqueue.v1 import TaskQueue
from temporalio.api.workflowservice.v1 import PollWorkflowTaskQueueRequest
from temporalio.client import Client

from lab.processes import Component
from lab.temporal_server import TemporalServer
from tests.lab.matrix import hung_worker
from tests.support.faults.killer import Mortal
from tests.support.faults.workers import ROOT

PROGRAM = """
import os, signal, sys
from pathlib import Path
from tests.support.faults.killer import again_and_again

def live():
    os.write(1, b"%d\\n" % os.getpid())  # print may write the newline apart, and a kill may come in between
    lives = len(Path("mortal.log").read_text().splitlines())
    if sys.argv[lives:]:
        return int(sys.argv[lives])
    while True:
        signal.pause()  # a signal ends one, also that for the stacks

again_and_again(live)
"""
POLL = 0.01
WITHIN = 60


def program(directory: Path, *arguments: str) -> Component:
    """A process that prints the pid of each child, and runs the child forever or until it exits with its code."""
    argv = [sys.executable, "-c", PROGRAM, *arguments]
    return Component("mortal", argv, directory=directory, environment={"PYTHONPATH": str(ROOT)})


async def born(process: Component, number: int) -> list[str]:
    """Return the pids of the program's first children."""
    await until(lambda: len(pids(process)) >= number, process)
    return pids(process)


def pids(process: Component) -> list[str]:
    return re.findall(r"^(\d+)\n", process.log.read_text(), re.MULTILINE)


async def test_killed_process_is_replaced(tmp_path: Path) -> None:
    process = program(tmp_path)
    mortal = Mortal(process)
    await process.start()
    try:
        (first,) = await born(process, 1)
        await mortal.kill()
        await born(process, 2)  # its parent has taken note of the first one's end
        with pytest.raises(ProcessLookupError):
            os.kill(int(first), 0)
        assert "in live" in await mortal.stacks()
    finally:
        await process.kill()
    await mortal.kill()  # there is nothing left to kill
    assert mortal.kills == 1


async def test_paused_or_stopped_process_runs_again_when_allowed(tmp_path: Path) -> None:
    process = program(tmp_path)
    mortal = Mortal(process)
    await process.start()
    try:
        await born(process, 1)
        mortal.pause()
        await until(lambda: not mortal.is_awake, process)
        mortal.resume()
        await until(lambda: mortal.is_awake, process)
        await mortal.keep_away()
        assert not mortal.is_awake
        assert len(pids(process)) == 1
        mortal.let_back()
        await born(process, 2)
        assert mortal.is_awake
    finally:
        await process.kill()


async def until(holds: Callable[[], bool], process: Component) -> None:
    """Wait for what the kernel or another process does in its own time."""
    try:
        async with asyncio.timeout(WITHIN):
            while not holds():  # noqa: ASYNC110 - nothing announces it
                await asyncio.sleep(POLL)
    except TimeoutError:
        pytest.fail(
            f"the condition is false after {WITHIN} s; the program printed:\n{process.log.read_text()}"
        )


async def test_failed_process_is_restarted_and_successful_process_is_not(tmp_path: Path) -> None:
    process = program(tmp_path, "2", "1", "0")
    await process.start()
    try:
        await until(lambda: not process.running, process)
    finally:
        await process.kill()
    assert (process.exit_code, len(pids(process))) == (0, 3)


@pytest.mark.tier("ci")
async def test_a_worker_that_answers_no_workflow_task_is_restarted(
    tmp_path: Path, server: TemporalServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hung_worker, "EVERY", 0.2)
    client = await Client.connect(server.address)
    run = await client.start_workflow(
        "Unanswered", id="unanswered", task_queue="hung", task_timeout=timedelta(seconds=1)
    )
    process, hung = program(tmp_path), []
    mortal = Mortal(process)
    await process.start()
    await born(process, 1)
    tasks = [
        asyncio.create_task(takes_and_never_answers(client, "hung")),
        asyncio.create_task(hung_worker.restart_hung_worker(lambda: run, mortal, hung)),
    ]
    try:
        await until(lambda: mortal.kills > 0, process)
        assert "in live" in hung[0]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await process.kill()
        await run.terminate()


async def takes_and_never_answers(client: Client, queue: str) -> None:
    """A worker that hangs, as Temporal sees it."""
    request = PollWorkflowTaskQueueRequest(
        namespace=client.namespace, task_queue=TaskQueue(name=queue), identity="hangs"
    )
    while True:
        await client.workflow_service.poll_workflow_task_queue(request)
