"""Runs `replace-etcd api` as a separate process."""

import asyncio
import json
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from lab.processes import Component
from tests.support.suite.command_server import COMMAND, program
from tests.support.waiting import until

WITHIN = 60.0
LISTENS = "the API listens"


class Process:
    """A running API process and its address."""

    def __init__(self, process: asyncio.subprocess.Process, url: str) -> None:
        self._process = process
        self.url = url

    async def end(self) -> int:
        """Stop the process as systemd and Kubernetes do."""
        self._process.send_signal(signal.SIGTERM)
        async with asyncio.timeout(WITHIN):
            return await self._process.wait()


async def begin(*words: str, **environment: str) -> asyncio.subprocess.Process:
    """Start the command without the settings of whoever runs the tests."""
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
    """Run a command that exits by itself; return its exit code, stdout and stderr."""
    process = await begin(*words, **environment)
    async with asyncio.timeout(WITHIN):
        out, err = await process.communicate()
    return process.returncode or 0, out.decode(), err.decode()


@asynccontextmanager
async def serving(environment: dict[str, str]) -> AsyncIterator[Process]:
    """Run an API server during the block."""
    process = await begin(**environment)
    assert process.stderr is not None
    try:
        async with asyncio.timeout(WITHIN):
            while LISTENS.encode() not in (line := await process.stderr.readline()):
                assert line, "it ended before it listened"
        yield Process(process, json.loads(line)["url"])
    finally:
        if process.returncode is None:
            process.terminate()  # killing only its client would leave the server running
            await asyncio.wait_for(process.wait(), WITHIN)


async def url_of(api: Component) -> str:
    """Wait until an API process writes its address to its log file, and return the URL."""

    async def listens() -> bool:
        return LISTENS in api.log.read_text()

    await until(listens, within=2 * WITHIN)
    url: str = next(json.loads(line)["url"] for line in api.log.read_text().splitlines() if LISTENS in line)
    return url
