"""Runs the pods of one node as processes: it simulates containerd and its runtime.

It outlives the node agent, as containerd outlives a kubelet: the pods keep running when the agent stops.
"""

import asyncio
import time
from dataclasses import dataclass
from pathlib import Path

from lab.nodes.environment import command, settings
from lab.nodes.images import has_shell, tools
from lab.nodes.isolation import Isolation
from lab.nodes.launcher import ContainerProcess, ExecProcess, Mount, Process, StartFailed, Stream
from lab.nodes.network import GATEWAY
from lab.nodes.pace import Pace
from lab.nodes.records import Json, PodRecord


@dataclass(frozen=True)
class Folders:
    """Where the lab's own files are, and etcd's programs."""

    root: Path
    tools: Path

    @property
    def container_root(self) -> Path:
        """Every container mounts its own root over this directory; a plain process gets a directory in it."""
        return self.root / "container-root"


class Runtime:
    """The pods of one node, running or about to."""

    def __init__(self, isolation: Isolation, address: str, folders: Folders, pace: Pace) -> None:
        self.records: dict[str, PodRecord] = {}
        self.pace = pace
        self.withdrawn_images: set[str] = set()
        """The images that this node cannot pull. It has a copy of each."""
        self._isolation = isolation
        self._launcher = isolation.launcher
        self._address = address
        self._folders = folders

    def find(self, namespace: str, name: str) -> PodRecord | None:
        """Return the pod with this name; if an older pod of that name is still terminating, return the newer pod."""
        found = [item for item in self.records.values() if (item.namespace, item.name) == (namespace, name)]
        return found[-1] if found else None

    async def create_sandbox(self, record: PodRecord) -> None:
        """Create the pod's network, which is kept across container restarts."""
        if record.sandbox is None:
            record.sandbox = await self._isolation.create_sandbox(record.pod, self._address)

    async def start(
        self, spec: Json, record: PodRecord, variables: dict[str, str], mounts: list[Mount]
    ) -> None:
        """Start a container; a failure to start is recorded as a termination."""
        assert record.sandbox is not None  # noqa: S101 - the pod got its network before
        container = record.all_containers[spec["name"]]
        container.environment = variables
        container.working_directory = spec.get("workingDir", "/")
        container.log = self._log(record, container.name, container.restarts + bool(container.container_id))
        image = spec.get("image", "")
        wanted = ContainerProcess(
            network=record.sandbox.network,
            hostname=record.hostname,
            root=str(self._folders.container_root),
            argv=command(spec, container.environment),
            env=container.environment,
            cwd=container.working_directory,
            files=settings(record, str(GATEWAY)),
            mounts=tools(image, self._folders.tools) + mounts,
            has_shell=has_shell(image),
        )
        with container.log.open("ab") as log:
            try:
                container.began(await self._launcher.launch(wanted, stdout=log, stderr=log))
                record.running_since = record.running_since or time.monotonic()
            except StartFailed as error:
                container.not_started(str(error))

    async def execute(
        self,
        record: PodRecord,
        container_name: str,
        argv: list[str],
        *,
        stdin: Stream = asyncio.subprocess.DEVNULL,
        stdout: Stream = asyncio.subprocess.DEVNULL,
        stderr: Stream = asyncio.subprocess.DEVNULL,
        tty: bool = False,
    ) -> Process:
        """Start a command inside a running container; it ends by itself or with the container."""
        container = record.all_containers[container_name]
        if container.process is None or not container.process.running:
            raise StartFailed(0, f"container {container_name} is not running")
        wanted = ExecProcess(
            target=container.process.pid,
            argv=argv,
            env=container.environment,
            cwd=container.working_directory,
            tty=tty,
        )
        return await self._launcher.launch(wanted, stdin=stdin, stdout=stdout, stderr=stderr)

    async def remove(self, record: PodRecord) -> None:
        """Remove the record and the network of a pod whose containers have exited."""
        if record.sandbox is not None:
            await self._isolation.remove_sandbox(record.sandbox)
            record.sandbox = None
        self.records.pop(record.uid, None)

    async def set_link(self, record: PodRecord, *, up: bool) -> None:
        """Disconnect the pod from the network, or reconnect it."""
        if record.sandbox is not None:
            await self._isolation.network.set_link(record.sandbox, up=up)

    async def set_route(self, record: PodRecord, address: str, *, cut: bool) -> None:
        """Block the pod's traffic to an address, or remove all such blocks."""
        if record.sandbox is not None:
            await self._isolation.network.set_route(record.sandbox, address, cut=cut)

    def _log(self, record: PodRecord, container: str, number: int) -> Path:
        folder = self._folders.root / "logs" / f"{record.namespace}_{record.name}_{record.uid}"
        folder.mkdir(parents=True, exist_ok=True)
        return folder / f"{container}.{number}.log"
