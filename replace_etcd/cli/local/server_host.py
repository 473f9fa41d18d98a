"""The process that runs `temporal server start-dev` for the local commands of one person and one cluster.

The dev server has no access control, and listens on several TCP ports. So it runs in a network namespace of its own,
where nobody else can connect. The only way in is a Unix socket in the person's private state directory, on which this
process is an HTTP CONNECT proxy.

Each command keeps one more connection open, its *attachment*. When the last attachment closes, also by `kill -9`, the
server stops.

This file runs as a script in the state directory. It imports only the standard library, so that it starts quickly, and
has no threads yet when it enters the namespace. The arguments are `private` or `shared`, the version of
`temporal`, and the server's command.
"""

import asyncio
import ctypes
import fcntl
import os
import random
import signal
import socket
import struct
import sys
from contextlib import suppress
from pathlib import Path

SOCKET, LOCK, DATABASE, MADE_BY, QUEUES = "temporal.sock", "server.lock", "temporal.db", "made-by", "queues"
BEING_MADE_BY = "being-made-by"
"""`MADE_BY` names the `temporal` that made the database. It has this name until the server listens, because
`temporal` never completes a half-made schema."""
DROPPED = "database-dropped"
"""Exists from the deletion of a database until a command has reported that."""
ATTACH, READY = b"HOLD\r\n\r\n", b"ready\n"
NO_NAMESPACE, ANOTHER_HOST = 3, 4
"""Exit codes: the kernel refuses the namespace; another host has the lock."""
FIRST_ATTACHMENT_SECONDS = 120.0
POLL_SECONDS = 0.02
PORTS = range(20_000, 32_000)
"""Below the ephemeral range, so that the server's other ports cannot take the chosen port before it is bound."""
CLONE_NEWUSER, CLONE_NEWNET, PR_SET_PDEATHSIG = 0x10000000, 0x40000000, 1
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
LIBC = ctypes.CDLL(None, use_errno=True)


def enter_private_network() -> None:
    """Move this process into a new network namespace with only a loopback interface; `OSError` if that is refused."""
    if not hasattr(LIBC, "unshare"):
        raise OSError("only Linux has network namespaces")
    user, group = os.geteuid(), os.getegid()
    if LIBC.unshare(CLONE_NEWNET) != 0:  # an ordinary user needs a user namespace for it
        if LIBC.unshare(CLONE_NEWUSER | CLONE_NEWNET) != 0:
            raise OSError(f"unshare: {os.strerror(ctypes.get_errno())}")
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def drop_database_of_another_program(program: str, version: str) -> None:
    """Start a new database after an upgrade of `temporal`, which migrates no schema, unless a run is unfinished.

    The stamp includes the version, because a version manager's shim stays the same file. A stamp without a
    version is compared without it.
    """
    found, made_by = os.stat(program), Path(MADE_BY)
    stamp = f"{os.path.realpath(program)} {found.st_size} {int(found.st_mtime)}"
    if made_by.exists() and made_by.read_text() in (stamp, f"{stamp} {version}"):
        return
    if not any(Path(QUEUES).iterdir()):
        if made_by.exists() and Path(DATABASE).exists():
            Path(DROPPED).touch()
        for file in (made_by, *Path().glob(f"{DATABASE}*")):
            file.unlink(missing_ok=True)
        Path(BEING_MADE_BY).write_text(f"{stamp} {version}")


def free_port() -> int:
    """Return a port for the server's API that nobody listens on."""
    for port in random.sample(PORTS, len(PORTS)):
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise OSError(f"no port from {PORTS[0]} to {PORTS[-1]} can be bound on 127.0.0.1")


class Host:
    """Forwards the socket's connections to the server, and counts the attachments."""

    def __init__(self) -> None:
        self._port = free_port()
        self._attachments = 0
        self._listens = asyncio.Event()
        self._released = asyncio.Event()

    async def run(self, command: list[str]) -> int:
        """Run the server until the last attachment closes; return 1 if the server ends first."""
        Path(SOCKET).unlink(missing_ok=True)  # noqa: ASYNC240 - nothing else runs yet
        await asyncio.start_unix_server(self._serve, SOCKET)
        server = await asyncio.create_subprocess_exec(
            *command, "--port", str(self._port), preexec_fn=_die_with_parent, process_group=0
        )
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, self._released.set)
        loop.call_later(FIRST_ATTACHMENT_SECONDS, self._release_if_unused)
        probe = asyncio.create_task(self._until_server_listens())
        ends = [asyncio.create_task(server.wait()), asyncio.create_task(self._released.wait())]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        probe.cancel()
        # Kill, because a graceful stop takes seconds and every write is synced. The group includes a shim's child.
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(server.pid, signal.SIGKILL)
        await server.wait()
        return 0 if self._released.is_set() else 1

    def _release_if_unused(self) -> None:
        if not self._attachments:
            self._released.set()

    async def _until_server_listens(self) -> None:
        while not self._listens.is_set():
            try:
                _, writer = await asyncio.open_connection("127.0.0.1", self._port)
            except OSError:
                await asyncio.sleep(POLL_SECONDS)
            else:
                writer.close()
                with suppress(FileNotFoundError):
                    os.replace(BEING_MADE_BY, MADE_BY)
                self._listens.set()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, EOFError):
            request = await reader.readuntil(b"\r\n\r\n")
            await (self._attach if request == ATTACH else self._forward)(reader, writer)
        writer.close()

    async def _attach(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._released.is_set():
            return
        self._attachments += 1
        listens = asyncio.create_task(self._listens.wait())
        listens.add_done_callback(lambda _: writer.write(READY))
        try:
            await reader.read()
        finally:
            self._attachments -= 1
            self._release_if_unused()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.open_connection("127.0.0.1", self._port)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(_copy(reader, to_server), _copy(from_server, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while chunk := await reader.read(2**16):
            writer.write(chunk)
            await writer.drain()
    writer.close()


def _die_with_parent() -> None:
    if hasattr(LIBC, "prctl"):
        LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def main(network: str, version: str, *command: str) -> int:
    """Take the lock, isolate this process, and run the server; return the exit code."""
    os.umask(0o077)
    try:
        fcntl.flock(os.open(LOCK, os.O_CREAT | os.O_RDWR, 0o600), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return ANOTHER_HOST
    os.ftruncate(sys.stderr.fileno(), 0)  # the log has only the newest server's lines
    if network == "private":
        try:
            enter_private_network()
        except OSError as error:
            sys.stderr.write(f"{error}\n")
            return NO_NAMESPACE
    drop_database_of_another_program(command[0], version)
    return asyncio.new_event_loop().run_until_complete(Host().run(list(command)))


if __name__ == "__main__":
    os._exit(main(*sys.argv[1:]))  # without a shutdown of the open connections: the kernel closes them
