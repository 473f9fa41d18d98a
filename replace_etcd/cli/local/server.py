"""Starts the Temporal server of a cluster's state directory, or joins the server that another command has started.

The *host* is the process of `server_host.py`, which runs the server.
"""

import asyncio
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from temporalio.service import HttpConnectProxyConfig

from replace_etcd.cli.local import LocalError, server_host
from replace_etcd.runtime.waiting import waiting_for
from replace_etcd.settings import state_directory
from replace_etcd.temporal.requirements import OLDEST_SERVER, is_too_old

START_SECONDS = 120.0
LOG = "temporal.log"
LOG_LINES = 5
DESCRIPTORS = Path("/proc/self/fd")
ARGUMENTS = (
    *("server", "start-dev", "--headless", "--ip", "127.0.0.1", "--log-level", "error"),
    *("--db-filename", server_host.DATABASE, "--env-file", os.devnull),
    # Each commit is synced: a history that lost its end in a power failure would contradict the record.
    *("--sqlite-pragma", "journal_mode=WAL", "--sqlite-pragma", "synchronous=FULL"),
    *("--dynamic-config-value", "frontend.enableServerVersionCheck=false"),
    *("--dynamic-config-value", "matching.numTaskqueueReadPartitions=1"),
    *("--dynamic-config-value", "matching.numTaskqueueWritePartitions=1"),
)


class NoPrivateNetwork(LocalError):
    """The system does not give the server a network namespace; the message is the system's reason."""


class Server:
    """One command's use of the server."""

    def __init__(self, directory: Path, socket: Path, program: Path, version: str) -> None:
        self._directory, self._socket, self._program, self._version = directory, socket, program, version
        self._host: subprocess.Popen[bytes] | None = None
        self._attachment: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    @property
    def is_running(self) -> bool:
        """Whether the server that this command uses still runs."""
        return self._attachment is not None and not self._attachment[0].at_eof()

    @property
    def client_config(self) -> dict[str, Any]:
        """The arguments of `Client.connect`. The host ignores the address, and forwards to its own server."""
        proxy = HttpConnectProxyConfig(f"unix:{self._socket}")
        return {"target_host": "localhost:7233", "http_connect_proxy_config": proxy}

    def _start_host(self, *, private: bool) -> None:
        """Start a host, without waiting for it. It exits at once if another host runs already."""
        arguments = ["private" if private else "shared", self._version, str(self._program), *ARGUMENTS]
        with (self._directory / LOG).open("ab") as log:
            self._host = subprocess.Popen(  # asyncio would kill the host at exit, although others may use it
                [sys.executable, "-IS", server_host.__file__, *arguments],
                cwd=self._directory,
                env=_environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    async def attach(self, *, private: bool, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Keep a server running until `release`, and wait until it listens; `meanwhile` runs while it starts."""
        try:
            async with asyncio.timeout(START_SECONDS):
                with waiting_for("the local Temporal server to start"):
                    while not await self._try_to_attach(meanwhile):
                        if self._needs_host():
                            self._start_host(private=private)
                        await asyncio.sleep(server_host.POLL_SECONDS)
        except TimeoutError:
            raise LocalError(
                f"the local Temporal server did not start within {START_SECONDS:.0f} s{self.end_of_log()}"
            ) from None

    def take_news_of_drop(self) -> bool:
        """Whether the database was deleted because `temporal` had changed. Only the first call returns True."""
        try:
            (self._directory / server_host.DROPPED).unlink()
        except FileNotFoundError:
            return False
        return True

    def release(self) -> None:
        """Let the server stop, unless another command uses it."""
        if self._attachment is not None:
            self._attachment[1].close()
            self._attachment = None

    async def _try_to_attach(self, meanwhile: Callable[[], object]) -> bool:
        self.release()
        with suppress(FileNotFoundError, ConnectionError):
            reader, writer = self._attachment = await asyncio.open_unix_connection(self._socket)
            writer.write(server_host.ATTACH)
            meanwhile()
            return await reader.readline() == server_host.READY
        return False

    def _needs_host(self) -> bool:
        """Whether this command has to start a host; raises `LocalError` if the host that it started has failed."""
        code = 0 if self._host is None else self._host.poll()
        if code in (None, 0, server_host.ANOTHER_HOST):
            return code is not None
        self._host = None
        if code == server_host.NO_NAMESPACE:
            raise NoPrivateNetwork((self._directory / LOG).read_text().strip())
        raise LocalError(f"the local Temporal server has exited{self.end_of_log()}")

    def end_of_log(self) -> str:
        """The last lines of the server's log, as the end of a sentence."""
        log = self._directory / LOG
        lines = log.read_text(errors="replace").splitlines()[-LOG_LINES:] if log.exists() else []
        return "\n  ".join([f"; {log} ends with:", *lines]) if lines else f", and {log} is empty"


def _environment() -> dict[str, str]:
    """Return the person's variables, which a version manager's shim needs, except those for Temporal and tracing."""
    return {k: v for k, v in os.environ.items() if not k.startswith(("TEMPORAL_", "OTEL_"))} | {"GOGC": "400"}


def version_of(program: Path) -> str:
    """Return the output of `temporal --version`; raise `LocalError` if it fails, or if the server is too old."""
    # Run it near the state directory, because a version manager's shim chooses the version by the directory.
    nearest = next(filter(os.path.isdir, state_directory().parents))
    try:
        ended = subprocess.run(
            [program, "--version"],
            cwd=nearest,
            env=_environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=START_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise LocalError(f"{program} cannot be run: {error}") from error
    said = " ".join(
        (ended.stdout + (ended.stderr if ended.returncode else b"")).decode(errors="replace").split()
    )
    if ended.returncode:
        raise LocalError(f"`{program} --version` fails in {nearest}: {said}")
    server = re.search(r"server (\S+)", said, re.IGNORECASE)
    if server and is_too_old(server[1]):
        raise LocalError(
            f"{program} is too old: it is {said}, and local mode needs server {OLDEST_SERVER} or newer"
        )
    return said


@contextmanager
def server_of(directory: Path, program: Path, version: str = "") -> Iterator[Server]:
    """The server of a state directory. `program` is the `temporal` CLI."""
    with ExitStack() as stack:
        # The path of a Unix socket is limited to about 100 bytes, so it goes through a short name of the directory.
        if DESCRIPTORS.exists():
            descriptor = os.open(directory, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            short = DESCRIPTORS / str(descriptor)
        else:
            short = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp")), "state")
            short.symlink_to(directory)
        server = Server(directory, short / server_host.SOCKET, program, version)
        stack.callback(server.release)
        yield server
