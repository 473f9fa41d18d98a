"""Runs the CLI as a process against a real Temporal server and the real workflow, with scripted activities."""

import asyncio
import json
import os
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import pytest
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

from lab.temporal_server import TemporalServer
from replace_etcd.temporal import replacements
from replace_etcd.temporal.service import register_search_attributes
from tests.support.scripted.script import Script
from tests.support.scripted_worker import running_script
from tests.support.suite.command_server import COMMAND, program
from tests.support.waiting import until
from workflows.inspections import DiagnoseWorker

WITHIN = 60.0


@dataclass(frozen=True)
class Answer:
    """The output and the exit code of a command."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        """Standard output as JSON."""
        return json.loads(self.out)


class Terminal:
    """Runs CLI commands, without the TEMPORAL_* variables of whoever runs the tests."""

    def __init__(self, address: str, queue: str) -> None:
        foreign = [name for name in os.environ if name.startswith("TEMPORAL_")]
        self._environment = {name: value for name, value in os.environ.items() if name not in foreign}
        self._environment |= {"TEMPORAL_ADDRESS": address, "TEMPORAL_CONFIG_FILE": os.devnull}
        self._environment["REPLACE_ETCD_TASK_QUEUE"] = queue

    async def begin(self, *words: str, **environment: str) -> asyncio.subprocess.Process:
        """Start a command."""
        return await asyncio.create_subprocess_exec(
            *program(COMMAND),
            *words,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={**self._environment, **environment},
        )

    async def end(self, process: asyncio.subprocess.Process) -> Answer:
        """Wait until the command exits."""
        async with asyncio.timeout(WITHIN):
            out, err = await process.communicate()
        return Answer(process.returncode or 0, out.decode(), err.decode())

    async def __call__(self, *words: str, **environment: str) -> Answer:
        """Run a command to its end."""
        return await self.end(await self.begin(*words, **environment))


@pytest.fixture
def user_cluster() -> str:
    """A unique user cluster name, because tests share the server and a workflow id admits one replacement at a time."""
    return f"user-cluster-{uuid.uuid4().hex[:8]}"


@pytest.fixture
async def client(server: TemporalServer) -> Client:
    """A client of the shared server, with the search attributes registered as a worker registers them."""
    connected = await Client.connect(server.address, data_converter=pydantic_data_converter)
    await register_search_attributes(connected)
    return connected


@pytest.fixture
def terminal(server: TemporalServer, script: Script) -> Terminal:
    """A `Terminal` that has the address of the shared server."""
    return Terminal(server.address, script.queue)


@pytest.fixture
def script() -> Script:
    """The scripted results of the activities."""
    return Script()


@asynccontextmanager
async def working(client: Client, script: Script, **options: Any) -> AsyncIterator[None]:
    """Run a worker during the block, with these extra options."""
    async with running_script(client, script, workflow_runner=UnsandboxedWorkflowRunner(), **options):
        await until_polled(client, script.queue, with_waits=True)
        yield


async def until_polled(client: Client, queue: str, *, with_waits: bool = False) -> None:
    """Wait until Temporal lists a worker. `async with Worker` returns before the worker's first poll."""
    await until(lambda: replacements.has_worker(client, queue))
    if with_waits:
        await until(lambda: replacements.waits_have_worker(client, queue))


async def until_it_said_something(run: replacements.Handle) -> None:
    """Wait until the running step has reported progress."""
    async with asyncio.timeout(WITHIN):
        while True:
            _, attempt = await replacements.progress_and_attempt(run)
            if attempt and attempt.words:
                return
            await asyncio.sleep(0.05)


@asynccontextmanager
async def a_worker_without_waits(client: Client, queue: str) -> AsyncIterator[None]:
    """Run a worker that polls only the first of the two task queues."""
    async with Worker(
        client, task_queue=queue, workflows=[DiagnoseWorker], workflow_runner=UnsandboxedWorkflowRunner()
    ):
        await until_polled(client, queue)
        yield
