"""Runs a lab: everything but the runner lives in or below this process.

It reports to the runner in JSON lines over a pipe: `{"progress": ...}` while the lab comes up, then `{"ready": true}`
or `{"error": ...}`. At SIGTERM, which also comes when the runner has gone, it removes its files and ends.
"""

import asyncio
import json
import logging
import os
import shutil
import signal
import socket
import sys
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from lab.admin_cluster import AdminCluster
from lab.binaries import MissingBinary
from lab.control import ControlApi
from lab.control_plane import ControlPlaneFailed
from lab.fixture import facts_of
from lab.fixture.names import disk_of, node_of
from lab.init import become_subreaper, kill_descendants
from lab.kubeconfig import write_kubeconfig
from lab.layout import Layout
from lab.nodes.commands import CommandFailed
from lab.nodes.container_init import MNT_DETACH, MS_BIND, mount, unmount
from lab.options import LabOptions
from lab.relay import Relay

EXPECTED = (MissingBinary, ControlPlaneFailed, CommandFailed, OSError, TimeoutError)
START_WITHIN = {"simulated": 180.0, "real": 360.0}
"""The time in seconds that a lab may take to start, by the kind of nodes."""
SLOWEST_FILL = 1e6
"""Bytes in a second, at which the start may also fill the database."""


@dataclass(frozen=True)
class Handed:
    """The arguments that the runner passes to the supervisor: file descriptors, the directory and the options."""

    lifeline: int
    report: int
    listener: int
    directory: Path
    options: LabOptions

    @classmethod
    def from_arguments(cls, words: list[str]) -> Handed:
        """Read the arguments that the runner wrote."""
        lifeline, report, listener, directory, options = words
        return cls(
            int(lifeline),
            int(report),
            int(listener),
            Path(directory),
            LabOptions.model_validate_json(options),
        )


class Supervisor:
    """Starts, serves and stops one lab."""

    def __init__(self, handed: Handed) -> None:
        self._handed = handed
        self._layout = Layout(handed.directory)
        self._asked_to_end = asyncio.Event()

    async def run(self) -> int:
        """Start the lab, serve the control socket until asked to stop, then clean up."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self._asked_to_end.set)
        ended = asyncio.create_task(self._asked_to_end.wait())
        living = asyncio.create_task(self._live())
        await asyncio.wait({ended, living}, return_when=asyncio.FIRST_COMPLETED)
        living.cancel()
        with suppress(asyncio.CancelledError):
            await living
        return 0

    async def _live(self) -> None:
        try:
            await self._serve()
        except EXPECTED as error:
            traceback.print_exc()
            self._say(error=str(error) or type(error).__name__)
        except Exception as error:
            traceback.print_exc()
            self._say(error=f"{type(error).__name__}: {error}")
            raise

    async def _serve(self) -> None:
        listener = socket.socket(fileno=self._handed.listener)
        listener.setblocking(False)
        cluster = AdminCluster(
            self._handed.options,
            self._layout.certificates,
            self._layout.data,
            lambda text: self._say(progress=text),
        )
        server = f"https://127.0.0.1:{listener.getsockname()[1]}"
        write_kubeconfig(self._layout.kubeconfig, server=server, ca=cluster.pki.ca, client=cluster.pki.admin)
        relay, control = (
            Relay(listener, int(cluster.control_plane.url.rpartition(":")[2])),
            ControlApi(cluster),
        )
        try:
            options = self._handed.options
            async with asyncio.timeout(START_WITHIN[options.nodes] + options.database_size / SLOWEST_FILL):
                await relay.start()
                await cluster.start()
            await control.start(self._layout.control_socket)
            self._say(ready=True)
            await self._asked_to_end.wait()
        finally:
            await control.stop()
            await relay.stop()
            await cluster.stop()

    def _say(self, **message: object) -> None:
        with suppress(BrokenPipeError):
            os.write(self._handed.report, json.dumps(message).encode() + b"\n")


def small_file_systems(options: LabOptions, data: Path) -> dict[Path, int]:
    """Return the directories that get their own small file system, so that each can fill up alone, with their sizes."""
    found: dict[Path, int] = {}
    if options.ephemeral_storage:
        found[data / "pods"] = options.ephemeral_storage
    if options.disk_size:
        for replica in facts_of(options).replicas(options.members):
            found[data / "nodes" / node_of(replica) / disk_of(replica).lstrip("/")] = options.disk_size
    return found


@contextmanager
def own_file_system(options: LabOptions, data: Path) -> Iterator[None]:
    """Mount the lab's data, which the host does not see, for the duration of the block."""
    if options.on_disk:
        mount(str(data), str(data), None, MS_BIND)
    else:
        mount("lab", str(data), "tmpfs", 0, "mode=755,size=80%")
    for directory, size in small_file_systems(options, data).items():
        directory.mkdir(parents=True)
        mount("lab", str(directory), "tmpfs", 0, f"mode=755,size={size}")
    try:
        yield
    finally:
        unmount(str(data), MNT_DETACH)


def main() -> int:
    """Run the lab, and remove what the lab left in the directory."""
    handed = Handed.from_arguments(sys.argv[1:])
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s %(message)s")
    layout, options = Layout(handed.directory), handed.options
    if options.nodes == "simulated":  # containerd's shims are left to the first process, which reaps them
        become_subreaper()
    layout.data.mkdir(mode=0o755 if options.has_namespaces else 0o700)
    with ExitStack() as stack:
        stack.callback(layout.remove)
        stack.callback(shutil.rmtree, layout.data, ignore_errors=True)
        if options.has_namespaces:
            stack.enter_context(own_file_system(options, layout.data))
        else:
            stack.callback(kill_descendants)  # before their files are removed
        return asyncio.run(Supervisor(handed).run())


if __name__ == "__main__":
    sys.exit(main())
