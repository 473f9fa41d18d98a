"""A Temporal dev server for the demo and the tests: the real server, its UI and its store in one process.

The binary is the `temporal` CLI that set-up has fetched; nothing is downloaded here.
"""

import asyncio
import json
import random
import socket
import subprocess
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest
from temporalio.client import Client
from temporalio.service import RPCError

from lab.binaries import temporal_program
from lab.client import LabError
from lab.processes import Component

START_SECONDS = 30.0
TRIES = 3
PORTS = (20_000, 32_000)
TRY_AGAIN_SECONDS = 0.05
# By default a task queue has four partitions, and task priorities apply only within a partition.
ONE_PARTITION = ("matching.numTaskqueueReadPartitions", "matching.numTaskqueueWritePartitions")
# By default the server contacts a Temporal host at start-up and daily, to check for a newer release.
VERSION_CHECK = "frontend.enableServerVersionCheck"
DYNAMIC_CONFIG: dict[str, int | bool] = {**dict.fromkeys(ONE_PARTITION, 1), VERSION_CHECK: False}
# By default the Web UI, since its release 2.50.1, has the browser fetch news from a Temporal host.
NO_NEWS = "--ui-disable-news-fetch"
# The server's heap is small, so by default it collects garbage many times a second.
FEWER_COLLECTIONS = {"GOGC": "400"}


class PortTaken(LabError):
    """The Temporal server exited at start-up, most likely because another process took one of its ports."""


@dataclass(frozen=True)
class TemporalServer:
    """A running dev server."""

    address: str
    ui: str
    http: str
    process: Component
    """The server's process. After a restart it has the same address and, with a database, the same histories."""


@cache
def options_against_news(program: Path) -> tuple[str, ...]:
    """Return the options of `server start-dev` that turn the news off. A CLI from before the news rejects the flag."""
    usage = subprocess.run([program, "server", "start-dev", "--help"], capture_output=True, check=False)
    return (NO_NEWS,) if NO_NEWS.encode() in usage.stdout else ()


@asynccontextmanager
async def running_temporal(
    directory: Path, *, database: Path | None = None, namespaces: Sequence[str] = ()
) -> AsyncIterator[TemporalServer]:
    """Run a dev server on free ports of the loopback; with a database its histories outlive a restart.

    The server has the given namespaces in addition to `default`.
    """
    async with AsyncExitStack() as stack:
        yield await _started(stack, directory, database, namespaces)


async def _started(stack: AsyncExitStack, *how: Any) -> TemporalServer:
    """Start the server; retry on other ports if another process took one of the ports in the meantime."""
    for _ in range(TRIES - 1):
        with suppress(PortTaken):
            return await stack.enter_async_context(_on_free_ports(*how))
    return await stack.enter_async_context(_on_free_ports(*how))


@asynccontextmanager
async def _on_free_ports(
    directory: Path, database: Path | None, namespaces: Sequence[str]
) -> AsyncIterator[TemporalServer]:
    port, ui, http, metrics = _free_ports(4)
    mark = (
        f"own-{uuid.uuid4().hex}"  # a namespace that only our server has: another one may answer on the port
    )
    program = temporal_program()
    command: list[str | Path] = [program, "server", "start-dev", "--ip", "127.0.0.1", "--log-level", "error"]
    command += await asyncio.to_thread(options_against_news, program)
    for setting, value in DYNAMIC_CONFIG.items():
        command += ["--dynamic-config-value", f"{setting}={json.dumps(value)}"]
    for namespace in (mark, *namespaces):
        command += ["--namespace", namespace]
    for name, number in (("port", port), ("ui-port", ui), ("http-port", http), ("metrics-port", metrics)):
        command += [f"--{name}", str(number)]
    if database is not None:
        command += ["--db-filename", database]
    # A server without a database keeps its cluster id in the home directory, where all servers would share one id.
    environment = FEWER_COLLECTIONS | {"HOME": str(directory)}
    component = Component("temporal", command, directory=directory, environment=environment)
    await component.start()
    try:
        await _until_it_answers(component, f"127.0.0.1:{port}", mark)
        yield TemporalServer(
            f"127.0.0.1:{port}", f"http://127.0.0.1:{ui}", f"http://127.0.0.1:{http}", component
        )
    finally:
        await (
            component.kill() if database is None else component.stop()
        )  # a store in memory has nothing to save


def _free_ports(count: int) -> list[int]:
    """Return ports that are free now and below the ephemeral range, which the kernel assigns to other processes."""
    found: list[int] = []
    while len(found) < count:
        port = random.randrange(*PORTS)  # noqa: S311 - no secret
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            found.append(port)
    return found


async def _until_it_answers(component: Component, address: str, mark: str) -> None:
    """Wait until the server at the address has our namespaces, which proves that it is the server we started."""
    try:
        async with asyncio.timeout(START_SECONDS):
            while component.running:
                with suppress(RuntimeError, RPCError):
                    client = await Client.connect(address)
                    for namespace in (mark, "default"):
                        request = DescribeNamespaceRequest(namespace=namespace)
                        await client.workflow_service.describe_namespace(request)
                    return
                await asyncio.sleep(TRY_AGAIN_SECONDS)
    except TimeoutError:
        raise LabError(f"the Temporal server did not answer at {address} in {START_SECONDS:.0f} s") from None
    raise PortTaken(f"the Temporal server ended: {component.last_words()}")
