"""Starts the Temporal server of a cluster's state directory, or joins the server that another command has started."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from temporalio.service import HttpConnectProxyConfig

from replace_etcd.local import LocalError, server_host
from replace_etcd.runtime.waiting import waiting_for

START_SECONDS = 120.0
LOG = "temporal.log"
LOG_LINES = 5
ARGUMENTS = (
    *("server", "start-dev", "--headless", "--ip", "127.0.0.1", "--log-level", "error"),
    *("--db-filename", server_host.DATABASE),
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

    def __init__(self, directory: Path, descriptor: int, program: Path) -> None:
        self._directory, self._program = directory, program
        # The path of a Unix socket is limited to about 100 bytes.
        short = Path(f"/proc/self/fd/{descriptor}")
        self._socket = str((short if short.exists() else directory) / server_host.SOCKET)
        self._host: subprocess.Popen[bytes] | None = None
        self._hold: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    @property
    def is_running(self) -> bool:
        """Whether the server that this command holds still runs."""
        return self._hold is not None and not self._hold[0].at_eof()

    @property
    def client_config(self) -> dict[str, Any]:
        """The arguments of `Client.connect`. The host ignores the address, and forwards to its own server."""
        proxy = HttpConnectProxyConfig(f"unix:{self._socket}")
        return {"target_host": "localhost:7233", "http_connect_proxy_config": proxy}

    def _start_host(self, *, private: bool) -> None:
        """Start a host, without waiting for it. It exits at once if another host runs already."""
        command = [str(self._program), *ARGUMENTS]
        # The CLI keeps the cluster's id in its configuration directory; the record names that id.
        environment = {"HOME": str(self._directory), "GOGC": "400"}
        with (self._directory / LOG).open("ab") as log:
            self._host = subprocess.Popen(  # not asyncio's, which would kill a host that others hold
                [sys.executable, "-IS", server_host.__file__, "private" if private else "shared", *command],
                cwd=self._directory,
                env=environment | {k: v for k, v in os.environ.items() if k == "LD_LIBRARY_PATH"},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    async def hold(self, *, private: bool, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Keep a server running until `release`, and wait until it listens; `meanwhile` runs while it starts."""
        try:
            async with asyncio.timeout(START_SECONDS):
                with waiting_for("the local Temporal server to start"):
                    while not await self._try_to_hold(meanwhile):
                        if self._needs_host():
                            self._start_host(private=private)
                        await asyncio.sleep(server_host.POLL_SECONDS)
        except TimeoutError:
            raise LocalError(
                f"the local Temporal server did not start within {START_SECONDS:.0f} s{self.end_of_log()}"
            ) from None

    def release(self) -> None:
        """Let the server stop, unless another command holds it."""
        if self._hold is not None:
            self._hold[1].close()
            self._hold = None

    async def _try_to_hold(self, meanwhile: Callable[[], object]) -> bool:
        self.release()
        with suppress(FileNotFoundError, ConnectionError):
            reader, writer = self._hold = await asyncio.open_unix_connection(self._socket)
            writer.write(server_host.HOLD)
            meanwhile()
            return await reader.readline() == server_host.READY
        return False

    def _needs_host(self) -> bool:
        """Whether no host of this command runs; raises `LocalError` if its host has failed."""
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


@contextmanager
def server_of(directory: Path, program: Path) -> Iterator[Server]:
    """The server of a state directory. `program` is the `temporal` CLI."""
    descriptor = os.open(directory, os.O_RDONLY)
    server = Server(directory, descriptor, program)
    try:
        yield server
    finally:
        server.release()
        os.close(descriptor)
