"""Starts a Temporal server, a lab and the worker, and stops all of them however the demo ends."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Awaitable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from temporalio.client import Client

from lab.client import LabClient
from lab.options import LabOptions
from lab.processes import Component
from lab.runner import running_lab
from lab.temporal_server import TemporalServer, running_temporal
from replace_etcd.cli.commands.demo.worker import worker_process
from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.cli.render.progress import Narrator
from replace_etcd.temporal import replacements
from replace_etcd.temporal.encryption import Encryption, data_converter

T = TypeVar("T")
START_TIMEOUT = 60.0
POLL_SECONDS = 0.1
LOG_LINES = 10


@dataclass(frozen=True)
class DemoSystem:
    """The Temporal server, the lab and the worker of a running demo."""

    temporal: TemporalServer
    client: Client
    lab: LabClient
    worker: Component
    task_queue: str

    async def until_worker_polls(self) -> None:
        """Wait until the worker polls its task queue."""
        try:
            async with asyncio.timeout(START_TIMEOUT):
                while True:
                    if await replacements.has_worker(self.client, self.task_queue):
                        return
                    await asyncio.sleep(POLL_SECONDS)
        except TimeoutError:
            raise CliError(
                f"the worker does not poll its task queue; {self._end_of_log()}", Exit.FAILED
            ) from None

    async def while_worker_lives(self, work: Awaitable[T]) -> T:
        """Await `work`, which needs the worker; if the worker exits first, fail with the last lines of its log."""
        task = asyncio.ensure_future(work)
        ended = asyncio.ensure_future(self.worker.wait())
        try:
            await asyncio.wait({task, ended}, return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
            raise CliError(f"the worker has ended; {self._end_of_log()}", Exit.FAILED)
        finally:
            task.cancel()
            ended.cancel()
            await asyncio.wait({task, ended})

    def _end_of_log(self) -> str:
        return f"its log ends with:\n{self.worker.last_words(LOG_LINES)}"


@asynccontextmanager
async def running_system(
    options: LabOptions, task_queue: str, narrator: Narrator, *, keeps_snapshots: bool = False
) -> AsyncIterator[DemoSystem]:
    """Run Temporal, a lab and the worker for the duration of the block; the worker may not be polling yet."""
    with tempfile.TemporaryDirectory(prefix="replace-etcd-demo-") as name:
        directory = Path(name)
        async with AsyncExitStack() as stack:
            temporal, lab = await _enter_all(
                stack,
                _announced_temporal(directory, narrator),
                running_lab(options, directory / "lab", progress=narrator.say),
            )
            settings = {"snapshot_dir": directory} if keeps_snapshots else {}
            worker = worker_process(directory, temporal.address, lab.kubeconfig, task_queue, **settings)
            stack.push_async_callback(worker.stop)
            await worker.start()
            client = await Client.connect(
                temporal.address, data_converter=data_converter(Encryption(None), encrypts=False)
            )
            yield DemoSystem(temporal, client, lab, worker, task_queue)


@asynccontextmanager
async def _announced_temporal(directory: Path, narrator: Narrator) -> AsyncIterator[TemporalServer]:
    async with running_temporal(directory) as temporal:
        narrator.say(f"Temporal answers; its Web UI: {temporal.ui}")
        yield temporal


async def _enter_all(stack: AsyncExitStack, *contexts: AbstractAsyncContextManager[Any]) -> list[Any]:
    """Enter the context managers concurrently; if one of them fails, cancel the others and wait for them."""
    tasks = [asyncio.create_task(stack.enter_async_context(context)) for context in contexts]
    try:
        return await asyncio.gather(*tasks)
    except BaseException:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        raise
