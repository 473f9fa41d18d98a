"""With the JSON format, the worker and the API server write nothing but JSON, on both of their streams."""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import httpx
import pytest

from lab.control_plane import ControlPlane
from lab.temporal_server import running_temporal
from replace_etcd.api import tokens
from tests.support.lab.control_plane import control_plane, pki
from tests.support.network.addresses import refused_address
from tests.support.suite.command_server import COMMAND, PYTHON, WORKER, program

pytestmark = pytest.mark.tier("ci")

__all__ = ["control_plane", "pki"]

Line = dict[str, Any]
WITHIN = 90
SECRET, TOKEN = tokens.new_token("ann", ["read"])
SERVERS = {"worker": (WORKER,), "api": (COMMAND, "api")}
EACH = pytest.mark.parametrize("name", SERVERS)
NOISE = """
import asyncio, gc, logging, sys, threading, warnings
import worker
from replace_etcd.api import server
from replace_etcd.cli import main
from replace_etcd.runtime.process import run_and_exit

class Finalized:
    def __del__(self):
        raise RuntimeError("in a finalizer")

def fail(where):
    raise RuntimeError(where)

async def noise(*_):
    warnings.warn("a warning")
    print("printed", "in two\\nlines")
    sys.stderr.write("without a newline")
    sys.stderr.flush()
    logging.getLogger("library").warning("%d", "a wrong format")
    thread = threading.Thread(target=fail, args=["in a thread"])
    thread.start()
    thread.join()
    Finalized()
    asyncio.get_running_loop().call_soon(fail, "in a callback")
    await asyncio.sleep(0)
    fail("in the main task")

worker.run = server.serve = noise
sys.argv = ["replace-etcd", "api"]
run_and_exit(worker.main if "{name}" == "worker" else main)
"""


class Server:
    """A process whose two streams are read as one log."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self.lines: list[Line] = []

    async def _next(self) -> Line | None:
        assert self.process.stdout is not None
        if not (text := await self.process.stdout.readline()):
            return None
        assert text.startswith(b"{"), f"not JSON: {text!r}"
        line: Line = json.loads(text)
        assert {"event", "level", "timestamp"} <= line.keys(), line
        assert b"\\u001b" not in text, f"coloured: {text!r}"
        self.lines.append(line)
        return line

    async def until(self, wanted: Callable[[Line], object]) -> Line:
        """Read up to the first wanted line."""
        while line := await self._next():
            if wanted(line):
                return line
        raise AssertionError(f"the process ended after {self.lines}")

    async def exit_code(self) -> int:
        """Read the rest of the log."""
        while await self._next():
            pass
        return await self.process.wait()


@asynccontextmanager
async def running(name: str, *words: str, **settings: str) -> AsyncIterator[Server]:
    ours = ("TEMPORAL_", "REPLACE_ETCD_", "KUBE")
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    usual = {
        "REPLACE_ETCD_LOG_FORMAT": "json",
        "REPLACE_ETCD_API_LISTEN": "127.0.0.1:0",
        "TEMPORAL_CONFIG_FILE": os.devnull,
    }
    with refused_address() as nobody:
        process = await asyncio.create_subprocess_exec(
            *program(name),
            *words,
            env=inherited | usual | {"TEMPORAL_ADDRESS": nobody} | settings,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            async with asyncio.timeout(WITHIN):
                yield Server(process)
        finally:
            with suppress(ProcessLookupError):
                process.terminate()
            await asyncio.wait_for(process.communicate(), WITHIN)


@pytest.fixture
def token_file(tmp_path: Path) -> dict[str, str]:
    """The setting that names a file with one token."""
    tokens.add(tmp_path / "tokens", TOKEN)
    return {"REPLACE_ETCD_API_TOKENS_FILE": str(tmp_path / "tokens")}


@EACH
@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"REPLACE_ETCD_API_BURST": "many"}, "REPLACE_ETCD_API_BURST"),
        ({"REPLACE_ETCD_API_BURST": "many", "REPLACE_ETCD_LOG_FORMAT": "auto"}, "REPLACE_ETCD_API_BURST"),
        ({}, "Temporal does not answer"),
    ],
)
async def test_a_failure_to_start_is_one_line(
    name: str, settings: dict[str, str], reason: str, token_file: dict[str, str]
) -> None:
    async with running(*SERVERS[name], **settings, **token_file) as server:
        assert await server.exit_code() == 2
    (line,) = server.lines
    assert (line["level"], line["event"].endswith("cannot start")) == ("error", True)
    assert reason in line["reason"]


@EACH
async def test_warnings_printed_text_and_uncaught_errors_are_logged(name: str) -> None:
    async with running(PYTHON, "-c", NOISE.format(name=name)) as server:
        assert await server.exit_code() == 1
    events = [line["event"] for line in server.lines]
    assert {"printed in two", "lines", "without a newline"} <= set(events)
    assert [event for event in events if "a line was not logged: TypeError" in event]
    assert "Traceback" not in str(server.lines)
    assert [
        line for line in server.lines if "UserWarning: a warning" in line["event"] and "stream" not in line
    ]
    errors = [line["exception"].splitlines()[-1] for line in server.lines if "exception" in line]
    places = ("a thread", "a finalizer", "a callback", "the main task")
    assert errors == [f"RuntimeError: in {place}" for place in places]


@pytest.mark.parametrize("control_plane", ["simulated"], indirect=True)
@pytest.mark.parametrize("has_metrics", [False, True])
@pytest.mark.tier("all")
async def test_the_sdk_s_lines_of_a_worker_that_loses_temporal(
    tmp_path: Path, control_plane: ControlPlane, has_metrics: bool
) -> None:
    """A worker with metrics has another runtime of the SDK."""
    with refused_address() as free:
        metrics = {"REPLACE_ETCD_METRICS_ADDRESS": free} if has_metrics else {}
    async with (
        running_temporal(tmp_path) as temporal,
        running(
            WORKER,
            TEMPORAL_ADDRESS=temporal.address,
            KUBECONFIG=str(control_plane.kubeconfig),
            REPLACE_ETCD_AUDIT="",
            **metrics,
        ) as worker,
    ):
        await worker.until(lambda line: line["event"] == "worker ready")
        await temporal.process.kill()
        line = await worker.until(lambda line: "sdk_target" in line)
        assert line["sdk_target"].startswith("temporal")
        worker.process.terminate()
        assert await worker.exit_code() == 0


@pytest.mark.tier("all")
async def test_uvicorn_s_and_the_sdk_s_lines_of_an_api_that_loses_temporal(
    tmp_path: Path, token_file: dict[str, str]
) -> None:
    settings = token_file | {"REPLACE_ETCD_AUDIT": f"sqlite:///{tmp_path / 'audit.db'}"}
    async with (
        running_temporal(tmp_path) as temporal,
        running(*SERVERS["api"], TEMPORAL_ADDRESS=temporal.address, **settings) as api,
    ):
        url = httpx.URL((await api.until(lambda line: line["event"] == "the API listens"))["url"])
        _, writer = await asyncio.open_connection(url.host, url.port)
        writer.write(b"not HTTP\r\n\r\n")
        await api.until(lambda line: "Invalid HTTP request" in line["event"])
        writer.close()
        await temporal.process.kill()
        async with httpx.AsyncClient(base_url=url, timeout=WITHIN) as http:
            # The SDK retries this request's call of Temporal, and logs that; it does not retry the call of /readyz.
            answer = await http.get("/v1/replacements/any", headers={"Authorization": f"Bearer {SECRET}"})
        assert answer.is_server_error
        await api.until(lambda line: "sdk_target" in line)
        api.process.terminate()
        assert await api.exit_code() == 0
