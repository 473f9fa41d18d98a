"""`replace-etcd api` as a process of its own."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from lab.processes import Component
from tests.support.command_server import COMMAND, program
from tests.support.waiting import until

WITHIN = 60.0
LISTENS = "the API listens"


class Process:
    """One that runs, and where it listens."""

    def __init__(self, process: asyncio.subprocess.Process, url: str) -> None:
        self._process = process
        self.url = url

    async def end(self) -> int:
        """As systemd and Kubernetes end it."""
        self._process.send_signal(signal.SIGTERM)
        async with asyncio.timeout(WITHIN):
            return await self._process.wait()


async def begin(*words: str, **environment: str) -> asyncio.subprocess.Process:
    """Start the command with nothing of the caller's settings."""
    own = {
        name: value for name, value in os.environ.items() if not name.startswith(("TEMPORAL_", "REPLACE_"))
    }
    return await asyncio.create_subprocess_exec(
        *(*program(COMMAND), "api", *words),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=own | {"REPLACE_ETCD_LOG_FORMAT": "json", "TEMPORAL_CONFIG_FILE": os.devnull} | environment,
    )


async def said(*words: str, **environment: str) -> tuple[int, str, str]:
    """Exit code, standard output and standard error of one that ends by itself."""
    process = await begin(*words, **environment)
    async with asyncio.timeout(WITHIN):
        out, err = await process.communicate()
    return process.returncode or 0, out.decode(), err.decode()


@asynccontextmanager
async def serving(environment: dict[str, str]) -> AsyncIterator[Process]:
    """A server while the block runs."""
    process = await begin(**environment)
    assert process.stderr is not None
    try:
        async with asyncio.timeout(WITHIN):
            while LISTENS.encode() not in (line := await process.stderr.readline()):
                assert line, "it ended before it listened"
        yield Process(process, json.loads(line)["url"])
    finally:
        if process.returncode is None:
            process.terminate()  # its client, if killed, would leave it alone
            await process.wait()


async def url_of(api: Component) -> str:
    """Where one that logs to a file listens, once it does."""

    async def listens() -> bool:
        return LISTENS in api.log.read_text()

    await until(listens, within=2 * WITHIN)
    url: str = next(json.loads(line)["url"] for line in api.log.read_text().splitlines() if LISTENS in line)
    return url
