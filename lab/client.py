"""The client of a running lab's control socket, used by the demo, the tests and the commands."""

import os
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, Self

import aiohttp

from lab.layout import Layout
from lab.models import Evidence, Fault, LabReport, LabStatus, Member, ObjectsView, Probe, TrafficReport
from lab.real_nodes.models import Image, Reset

TIMEOUT = aiohttp.ClientTimeout(total=120)
RESET_TIMEOUT = aiohttp.ClientTimeout(total=300)


class LabError(Exception):
    """The lab could not be started or reached, or it rejected a request. The message is meant for the user."""


class LabClient:
    """A running lab.

    - `kubeconfig`: Path of a kubeconfig (client certificate, group system:masters) for kubectl and the worker
    - `await status()`: LabStatus: versions, members, leader, pods, nodes, agents
    - `await start_traffic(writers=1)`, `await stop_traffic() -> TrafficReport`: acknowledged, longest gap
    - `await destroy("kube-etcd-1" | "leader", fault) -> str`: breaks a member, returns its name when it took effect
    - `await report() -> LabReport`: the judgement; lost writes, leases and events, restarts of survivors, seconds
      without PDB, state of PDB, flag, strategy and nodes, members
    - `await set_agent("node-2", running=False)`: the kubelet dies, its pods keep running; `frozen=True`: it hangs
    - `await power_off("node-2")`, `await power_on("node-2")`: the machine, with every pod on it
    - `await set_link("kube-etcd-1", up=False)`: a network partition around one pod
    - `await set_partition("kube-etcd-0", "kube-etcd-1", cut=True)`: blocks traffic between the two pods
    - `await signal_member("kube-etcd-1", "kill" | "term" | "stop" | "cont")`
    - `await control_plane("kill" | "pause" | "resume" | "start")`: the API server
    - `await evidence()`: the raw observations, for a caller that judges them itself

    With the real control plane also `reset`, and with real nodes `set_image` and `run_on_node`.
    """

    def __init__(self, directory: Path) -> None:
        self.layout = Layout(directory)
        self._session: aiohttp.ClientSession | None = None
        self._folder: int | None = None

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig."""
        return self.layout.kubeconfig

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections; the lab keeps running."""
        if self._session is not None:
            await self._session.close()
            self._session = None
        if self._folder is not None:
            os.close(self._folder)
            self._folder = None

    async def status(self) -> LabStatus:
        """Return a summary of the lab's current state."""
        return LabStatus.model_validate(await self._call("GET", "status"))

    async def report(self) -> LabReport:
        """Return the judge's report on everything that happened since the lab became healthy."""
        return LabReport.model_validate(await self._call("GET", "report"))

    async def objects(self) -> ObjectsView:
        """Return the present state of the objects that a replacement changes."""
        return ObjectsView.model_validate(await self._call("GET", "objects"))

    async def evidence(self) -> Evidence:
        """Return the raw observations, for a caller that judges them itself. Stop the writers first."""
        return Evidence.model_validate(await self._call("GET", "evidence"))

    async def members(self) -> list[Member]:
        """The member list as it is now; empty while there is no quorum. It needs no API server."""
        return [Member.model_validate(item) for item in (await self._call("GET", "members"))["members"]]

    async def probe(self) -> Probe:
        """Read through every member, and try one write."""
        return Probe.model_validate(await self._call("POST", "probe", {}))

    async def files(self) -> dict[str, int]:
        """Return the inode of each file on the nodes' disks, by `NODE/PATH`."""
        return await self._call("GET", "files")

    async def destroy(self, replica: str, fault: Fault) -> str:
        """Break a member, or the `leader`; returns its name when the fault has taken effect."""
        answer = await self._call("POST", "faults", {"replica": replica, "fault": fault})
        return str(answer["replica"])

    async def start_traffic(self, writers: int = 1, through: Sequence[str] = ()) -> None:
        """Start to write, to renew a lease through each member, and to watch.

        With `through`, each of those members has one writer, which waits for every answer and measures it.
        """
        await self._call("POST", "traffic/start", {"writers": writers, "through": through})

    async def stop_traffic(self) -> TrafficReport:
        """Stop the writers and return their statistics."""
        return TrafficReport.model_validate(await self._call("POST", "traffic/stop", {}))

    async def set_agent(self, node: str, *, running: bool, frozen: bool = False) -> None:
        """Stop, freeze or start a node's agent; its pods stay as they are."""
        await self._call("POST", f"nodes/{node}/agent", {"running": running, "frozen": frozen})

    async def power_off(self, node: str) -> None:
        """Simulate a power loss of a node, which kills every pod on it."""
        await self._call("POST", f"nodes/{node}/agent", {"running": False, "off": True})

    async def power_on(self, node: str) -> None:
        """Turn a machine on again: its pods start, unless they were deleted meanwhile."""
        await self.set_agent(node, running=True)

    async def set_link(self, pod: str, *, up: bool, namespace: str = "user-cluster-1") -> None:
        """Disconnect a pod from the network, or reconnect it."""
        await self._call("POST", f"pods/{namespace}/{pod}/link", {"up": up})

    async def set_partition(
        self, one: str, other: str, *, cut: bool, namespace: str = "user-cluster-1"
    ) -> None:
        """Block the traffic between two pods only; with `cut=False`, remove all such blocks from both pods."""
        body = {"between": [one, other], "cut": cut, "namespace": namespace}
        await self._call("POST", "partition", body)

    async def control_plane(
        self, action: Literal["kill", "pause", "resume", "start"], component: str = "kube-apiserver"
    ) -> None:
        """Kill, freeze or start a process of the control plane."""
        await self._call("POST", f"components/{component}", {"action": action})

    async def signal_member(self, replica: str, name: str) -> None:
        """Signal a member's process: kill, term, stop or cont."""
        await self._call("POST", f"members/{replica}/signal", {"signal": name})

    async def call_etcd(self, replica: str, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Send one request to a member's JSON gateway, `maintenance/alarm` for example, and return the answer."""
        return await self._call("POST", f"members/{replica}/etcd/{path}", body)

    async def destroy_other(
        self, namespace: str, pod: str, *, container: str, directory: str, fault: Fault
    ) -> None:
        """Break a running member of any etcd; `directory` is its data directory as the container sees it."""
        body = {"container": container, "directory": directory, "fault": fault}
        await self._call("POST", f"pods/{namespace}/{pod}/fault", body)

    async def reset(self, wanted: Reset | None = None) -> None:
        """Delete every workload, restore the nodes, and return when a new user cluster is healthy."""
        await self._call("POST", "reset", (wanted or Reset()).model_dump(mode="json"), RESET_TIMEOUT)

    async def publish_image(self, image: Image) -> None:
        """Build an image from files of this machine, and let the nodes pull it under its name."""
        await self._call("POST", "images/publish", image.model_dump(mode="json"))

    async def withdraw_image(self, name: str) -> None:
        """Take an image out of the registry; the nodes keep their copies."""
        await self._call("POST", "images/withdraw", {"name": name})

    async def set_image(self, node: str, name: str, *, present: bool) -> None:
        """Pull a published image to a node, or remove the node's copy."""
        await self._call("POST", f"nodes/{node}/image", {"name": name, "present": present})

    async def run_on_node(self, node: str, *argv: str) -> str:
        """Run a command on a node as root, and return its output; local volumes are below /mnt/disks."""
        return str((await self._call("POST", f"nodes/{node}/command", {"argv": argv}))["output"])

    async def _call(
        self,
        method: str,
        path: str,
        body: dict[str, Any] | None = None,
        timeout: aiohttp.ClientTimeout = TIMEOUT,
    ) -> dict[str, Any]:
        try:
            async with self._connected().request(
                method, f"http://lab/{path}", json=body, timeout=timeout
            ) as response:
                answer: dict[str, Any] = await response.json(content_type=None)
        except aiohttp.ClientConnectorError as error:
            remedy = "name the --dir of `replace-etcd lab up`, which has to keep running"
            raise LabError(f"no lab answers in {self.layout.directory}; {remedy}") from error
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise LabError(f"no lab answers in {self.layout.directory}: {error}") from error
        if response.status != 200:
            raise LabError(str(answer.get("error", answer)))
        return answer

    def _connected(self) -> aiohttp.ClientSession:
        """Return the HTTP session. The socket's path is relative to its folder, as Unix socket paths must be short."""
        if self._session is None:
            self._folder = os.open(self.layout.directory, os.O_PATH | os.O_DIRECTORY)
            path = f"/proc/self/fd/{self._folder}/{self.layout.control_socket.name}"
            connector = aiohttp.UnixConnector(path=path)
            self._session = aiohttp.ClientSession(connector=connector)
        return self._session
