"""Injects the faults that destroy one member of the user cluster's etcd.

Each call returns when the fault has taken effect. A process is paused before its files are touched: a running etcd
would overwrite the damage, and the node agent would restart a killed etcd before its files were deleted.
"""

import shutil
import signal
from collections.abc import Callable, Sequence
from pathlib import Path

from lab.fixture.names import NAMESPACE, disk_of, node_of
from lab.fixture.shapes import Facts
from lab.kube_client import KubeClient
from lab.models import Fault
from lab.nodes.cluster import Nodes
from lab.nodes.isolation import PlainProcesses
from lab.nodes.launcher import Process
from lab.observe import until
from lab.real_nodes.cluster import RealNodes
from lab.real_nodes.containers import Container

STOPPED = "Tt"


def corrupt_database(directory: Path) -> None:
    """Overwrite the first 16 KiB of the database: its meta pages."""
    _overwrite(directory / "member/snap/db", 0, b"\xff" * 16 * 1024)


def corrupt_wal(directory: Path) -> None:
    """Overwrite a piece of the newest write-ahead log."""
    newest = max((directory / "member/wal").glob("*.wal"))
    _overwrite(newest, 200, b"\xff" * 4096)


def wipe(directory: Path) -> None:
    """Delete everything in the data directory, but not the directory: it is a mount."""
    for entry in directory.iterdir():
        if entry.is_dir():
            shutil.rmtree(entry)
        else:
            entry.unlink()


def _overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


DAMAGE: dict[Fault, Callable[[Path], None]] = {
    "corrupt-db": corrupt_database,
    "corrupt-wal": corrupt_wal,
    "wipe": wipe,
}


class Faults:
    """Breaks members directly on the nodes' disks and processes; the API is only read, to see the fault take effect."""

    def __init__(self, nodes: Nodes | RealNodes, disks: Path, client: KubeClient, shape: Facts) -> None:
        self._nodes = nodes
        self._shape = shape
        self._disks = disks
        self._client = client

    async def destroy(self, replica: str, fault: Fault) -> None:
        """Break one member permanently."""
        await _damage(self.processes(replica), self.data_directory(replica), fault)
        if fault != "hang":
            await self._until_not_ready(NAMESPACE, replica, self._shape.container)

    async def destroy_other(
        self, namespace: str, pod: str, container: str, directory: str, fault: Fault
    ) -> None:
        """Break a running member of any etcd; `directory` is its data directory as the container sees it."""
        if isinstance(self._nodes, Nodes) and isinstance(self._nodes.isolation, PlainProcesses):
            raise LookupError(f"{directory} would be the machine's own: this fault needs Linux namespaces")  # noqa: TRY004
        processes = self._processes(namespace, pod, container)
        if not processes:
            raise LookupError(f"the container {container} of {namespace}/{pod} is not running")
        await _damage(processes, Path(f"/proc/{processes[0].pid}/root{directory}"), fault)
        if fault != "hang":
            await self._until_not_ready(namespace, pod, container)

    def processes(self, replica: str) -> Sequence[Process | Container]:
        """The member's process, if it runs."""
        return self._processes(NAMESPACE, replica, self._shape.container)

    def _processes(self, namespace: str, pod: str, container: str) -> Sequence[Process | Container]:
        if isinstance(self._nodes, RealNodes):
            return self._nodes.processes(namespace, pod, container)
        process = self._nodes.find(namespace, pod)[1].containers[container].process
        return [process] if process is not None and process.running else []

    async def set_link(self, namespace: str, pod: str, *, up: bool) -> None:
        """Disconnect a pod from the network, or reconnect it."""
        if isinstance(self._nodes, RealNodes):
            await self._nodes.set_link(namespace, pod, up=up)
        else:
            runtime, record = self._nodes.find(namespace, pod)
            await runtime.set_link(record, up=up)

    def data_directory(self, replica: str) -> Path:
        """Return the path of the member's data directory on its node's disk."""
        disk: Path = self._disks / "nodes" / node_of(replica) / disk_of(replica).lstrip("/")
        if self._shape.network_disks:
            disk = self._disks / "network-disks" / replica
        return disk / self._shape.data(replica)

    def files(self) -> dict[str, int]:
        """Return the inode of each file on the nodes' disks, by `NODE/PATH`. A renamed file keeps its inode."""
        nodes = self._disks / "nodes"
        return {
            str(file.relative_to(nodes)): file.stat().st_ino
            for file in nodes.glob("*/mnt/disks/**/*")
            if file.is_file()
        }

    async def _until_not_ready(self, namespace: str, name: str, container: str) -> None:
        """Wait until the API reports that the pod is not Ready."""

        async def not_ready() -> bool:
            pod = await self._client.get("pods", name, namespace)
            statuses = pod["status"].get("containerStatuses", [])
            return not any(item["ready"] for item in statuses if item["name"] == container)

        await until(not_ready)


async def _damage(processes: Sequence[Process | Container], directory: Path, fault: Fault) -> None:
    for process in processes:
        process.signal(signal.SIGSTOP)
        await _stopped(process)
    if fault == "hang":
        return
    DAMAGE[fault](directory)
    for process in processes:
        process.signal(signal.SIGKILL)
        await process.wait()


async def _stopped(process: Process | Container) -> None:
    async def stopped() -> bool:
        return not process.running or _state(process.pid) in STOPPED

    await until(stopped)


def _state(pid: int) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
