"""The node agent, which simulates the kubelet of one node of the admin cluster.

It registers the node, renews the node's lease, watches the pods bound to the node and starts a worker for each.
Stopping the agent simulates a kubelet crash: the lease expires, exec stops responding, and the pods keep running.
"""

import asyncio
import copy
import logging
import signal
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from lab.kube_client import ApiError, KubeClient
from lab.nodes import node_object
from lab.nodes.kubelet_api import KubeletApi, server_context
from lab.nodes.pod_worker import PodWorker
from lab.nodes.records import Json, PodRecord
from lab.nodes.runtime import Runtime
from lab.nodes.tasks import cancelled
from lab.nodes.volumes import Volumes
from lab.observe import is_ready
from lab.pki import KeyPair

LEASE_PERIOD = 2.0
STATUS_PERIOD = 10.0
"""The equivalent of a kubelet's nodeStatusUpdateFrequency."""
RETRY = 0.2

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class NodeIdentity:
    """A node's name, address, labels and certificate."""

    name: str
    address: str
    labels: dict[str, str]
    certificate: KeyPair
    ca: Path


class NodeAgent:
    """A kubelet that can be stopped and started while the runtime keeps the pods."""

    def __init__(
        self, identity: NodeIdentity, runtime: Runtime, client: KubeClient, volumes: Volumes
    ) -> None:
        self.identity = identity
        self.runtime = runtime
        self._client = client
        self._volumes = volumes
        self._server = KubeletApi(
            runtime, identity.address, server_context(str(identity.ca), identity.certificate)
        )
        self._workers: dict[str, tuple[PodWorker, asyncio.Task[None]]] = {}
        self._loops: list[asyncio.Task[None]] = []
        self.lost: list[PodRecord] = []
        """The pods that ran when the machine lost power and still exist, with the addresses that they had."""
        self.off = False
        """Whether the machine is turned off, and not only its agent."""

    @property
    def running(self) -> bool:
        """Whether the agent is running; the node's pods can run without it."""
        return bool(self._loops)

    async def start(self) -> None:
        """Register the node and start managing its pods."""
        if self.running:
            return
        self.off, self.lost = False, []
        await self._server.start()
        await self._until_answered(self._register)
        works = (self._renew, self._stay_ready, self._follow_pods)
        self._loops = [asyncio.create_task(self._retry_forever(work)) for work in works]

    async def stop(self) -> None:
        """Simulate a kubelet crash: the API server is not notified, and the pods keep running."""
        await self._stop_working()
        await self._server.stop()

    async def freeze(self) -> None:
        """Simulate a kubelet that was paused by a signal: requests to it get no response."""
        await self._stop_working()
        self._server.freeze()

    async def lose_power(self) -> None:
        """Simulate a power loss: kill the agent and all pod processes, without notifying the API server."""
        await self.stop()
        self.off = True
        self.lost = [copy.copy(record) for record in self.runtime.records.values()]
        for record in list(self.runtime.records.values()):
            for process in record.processes:
                process.signal(signal.SIGKILL)
                await process.wait()
            await self.runtime.remove(record)

    async def _stop_working(self) -> None:
        await cancelled(*self._loops, *(task for _, task in self._workers.values()))
        self._loops, self._workers = [], {}

    async def _register(self) -> None:
        node = node_object.node(self.identity.name, self.identity.labels)
        if await self._client.find("nodes", self.identity.name) is None:
            await self._client.create("nodes", node)
        await self._post_status()
        await self._renew_lease()

    async def _stay_ready(self) -> None:
        """Report the node as Ready again if the node lifecycle controller has missed the lease renewals for too long.

        The controller misses renewals when an API server outage breaks its watch, and only the kubelet sets the node
        back to Ready (https://kubernetes.io/docs/reference/node/node-status/#heartbeats).
        """
        while True:
            await asyncio.sleep(STATUS_PERIOD)
            node = await self._client.find("nodes", self.identity.name)
            if node is not None and not is_ready(node):
                await self._post_status()

    async def _post_status(self) -> None:
        status = node_object.status(self.identity.address)
        await self._client.patch("nodes", self.identity.name, {"status": status}, subresource="status")

    async def _renew(self) -> None:
        while True:
            await asyncio.sleep(LEASE_PERIOD)
            await self._renew_lease()

    async def _renew_lease(self) -> None:
        lease = node_object.lease(self.identity.name)
        try:
            await self._client.patch("leases", self.identity.name, lease, node_object.LEASE_NAMESPACE)
        except ApiError as error:
            if error.code != 404:
                raise
            await self._client.create("leases", lease, node_object.LEASE_NAMESPACE)

    async def _follow_pods(self) -> None:
        """List the node's pods, then watch them from that version; list again whenever the watch ends."""
        selector = f"spec.nodeName={self.identity.name}"
        found = await self._client.request("GET", "/api/v1/pods", params={"fieldSelector": selector})
        self._take_all(found["items"])
        version = found["metadata"]["resourceVersion"]
        async for kind, pod in self._client.watch("pods", fieldSelector=selector, resourceVersion=version):
            if kind == "DELETED":
                self._on_force_deleted(pod["metadata"]["uid"])
            else:
                self._take(pod)

    def _take_all(self, pods: list[Json]) -> None:
        for pod in pods:
            self._take(pod)
        for uid in self.runtime.records.keys() - {pod["metadata"]["uid"] for pod in pods}:
            self._worker(self.runtime.records[uid])
            self._on_force_deleted(uid)

    def _take(self, pod: Json) -> None:
        uid = pod["metadata"]["uid"]
        has_ended = pod.get("status", {}).get("phase") in {"Succeeded", "Failed"}
        is_kept_stopped = pod["metadata"].get("deletionGracePeriodSeconds") == 0
        if (has_ended or is_kept_stopped) and uid not in self.runtime.records:
            return
        record = self.runtime.records.setdefault(uid, PodRecord.of(pod))
        self._worker(record).update(pod)

    def _on_force_deleted(self, uid: str) -> None:
        """Handle a force-deleted pod: terminate its processes with the minimum grace period."""
        if uid in self._workers:
            self._workers[uid][0].end(1.0)

    def _worker(self, record: PodRecord) -> PodWorker:
        if record.uid not in self._workers:
            worker = PodWorker(record, self.runtime, self._volumes, self._client, self.identity.address)
            task = asyncio.create_task(worker.run())
            task.add_done_callback(lambda _: self._workers.pop(record.uid, None))
            self._workers[record.uid] = (worker, task)
        return self._workers[record.uid][0]

    async def _until_answered(self, work: Callable[[], object]) -> None:
        await self._retry_forever(work, once=True)

    async def _retry_forever(self, work: Callable[[], object], *, once: bool = False) -> None:
        """Retry indefinitely when the API server rejects a request or does not answer."""
        while True:
            with suppress(aiohttp.ClientError, TimeoutError):
                try:
                    await work()  # type: ignore[misc]
                except ApiError as error:
                    logger.warning("%s: %s", self.identity.name, error)
                else:
                    if once:
                        return
            await asyncio.sleep(RETRY)
