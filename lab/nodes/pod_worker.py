"""Simulates the kubelet's pod worker, which manages one pod from its binding to its deletion.

It sets up volumes and the network, then runs the init containers and the containers. When the pod is deleted it sends
SIGTERM, waits for the grace period, sends SIGKILL, and only then removes the Pod object.
"""

import asyncio
import logging
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import aiohttp

from lab.kube_client import ApiError, KubeClient
from lab.nodes.container_worker import ContainerWorker
from lab.nodes.pod_status import pod_status, ready
from lab.nodes.records import Json, PodRecord
from lab.nodes.references import NotThere, References
from lab.nodes.runtime import Runtime
from lab.nodes.tasks import cancelled, uninterrupted
from lab.nodes.volumes import Volumes

RETRY_MOUNT = 0.3
RETRY_API = 0.2

logger = logging.getLogger(__name__)


class PodWorker:
    """Manages one pod on one node, from the moment the node agent sees the pod."""

    def __init__(
        self, record: PodRecord, runtime: Runtime, mounts: Volumes, client: KubeClient, address: str
    ) -> None:
        self.record = record
        self._runtime = runtime
        self._volumes = mounts
        self._client = client
        self._references = References(client)
        self._address = address
        self._changed = asyncio.Event()
        self._grace: float | None = None
        self._grace_changed = asyncio.Event()
        self._reported: Json = {}
        self._workers: dict[str, ContainerWorker] = {}

    def update(self, pod: Json) -> None:
        """Apply a newer version of the Pod: a deletion starts termination; a shorter grace period speeds it up."""
        self.record.pod = pod
        for worker in self._workers.values():
            worker.update()
        if self._is_overwritten():
            self._changed.set()
        if pod["metadata"].get("deletionTimestamp"):
            self.end(float(pod["metadata"].get("deletionGracePeriodSeconds", 0)))

    def end(self, grace: float) -> None:
        """Terminate the pod within this many seconds."""
        if self._grace is None or grace < self._grace:
            self._grace = grace
            self._grace_changed.set()

    async def run(self) -> None:
        """Keep the pod running until it is deleted, then terminate its containers and remove the Pod object."""
        reporting = asyncio.create_task(self._report_changes())
        living = asyncio.create_task(self._sync())
        try:
            await self._grace_changed.wait()
            await cancelled(living)
            await self._end_containers()
            self._changed.set()
            await cancelled(reporting)
            await self._finish()
        finally:
            await cancelled(living, reporting)

    async def _sync(self) -> None:
        """Set up and run the pod; log errors and retry, as a kubelet's pod sync does."""
        while True:
            try:
                await self._run_containers()
            except Exception:
                logger.exception("pod %s/%s could not be run", self.record.namespace, self.record.name)
                await asyncio.sleep(RETRY_MOUNT)
            else:
                return

    async def _run_containers(self) -> None:
        """Run the init containers in order, each until it succeeds, then all other containers concurrently."""
        directories = await self._mounted()
        await uninterrupted(self._runtime.create_sandbox(self.record))
        self._changed.set()
        spec = self.record.pod["spec"]
        policy = spec.get("restartPolicy", "Always")
        for container in spec.get("initContainers", []):
            once = "Never" if policy == "Never" else "OnFailure"
            if await self._container(container).run(once, directories) != 0:
                return
        async with asyncio.TaskGroup() as group:
            for container in spec["containers"]:
                group.create_task(self._container(container).run(policy, directories))

    def _container(self, spec: Json) -> ContainerWorker:
        worker = ContainerWorker(spec, self.record, self._runtime, self._references, self._changed.set)
        self._workers[spec["name"]] = worker
        return worker

    async def _mounted(self) -> dict[str, Path]:
        """Mount the volumes once the objects that they need exist; until then the pod is in ContainerCreating."""
        while True:
            try:
                return await self._volumes.mount(self.record.pod, self.record)
            except (NotThere, ApiError, aiohttp.ClientError) as error:
                for container in self.record.containers.values():
                    container.waiting_message = str(error)
                self._changed.set()
                await asyncio.sleep(RETRY_MOUNT)

    async def _end_containers(self) -> None:
        """Run the preStop hooks, send SIGTERM, and SIGKILL to the containers that run after the grace period."""
        self.record.ending = True
        with suppress(TimeoutError):
            async with asyncio.timeout(self._grace):
                for worker in self._workers.values():
                    await worker.run_pre_stop_hook()
        for process in self.record.processes:
            process.signal(signal.SIGTERM)
        await self._wait_out_grace()
        for process in self.record.processes:
            process.signal(signal.SIGKILL)
        for container in self.record.all_containers.values():
            container.waiting = "" if container.finished else container.waiting
            if container.process is not None:
                container.ended(await container.process.wait())

    async def _wait_out_grace(self) -> None:
        """Wait until all containers have exited or the grace period, which a later deletion can shorten, is over."""
        clock = asyncio.get_running_loop().time
        started = clock()
        ended = asyncio.create_task(self._all_ended())
        while not ended.done() and (left := started + (self._grace or 0) - clock()) > 0:
            self._grace_changed.clear()
            shortened = asyncio.create_task(self._grace_changed.wait())
            await asyncio.wait({ended, shortened}, timeout=left, return_when=asyncio.FIRST_COMPLETED)
            await cancelled(shortened)
        await cancelled(ended)

    async def _all_ended(self) -> None:
        for process in self.record.processes:
            await process.wait()

    async def _finish(self) -> None:
        """Report the final status and remove the Pod object; only then does a StatefulSet recreate the pod."""
        await self._patch_status()
        await asyncio.sleep(self._runtime.pace.tear_down)
        await self._runtime.remove(self.record)
        self._volumes.unmount(self.record)
        options: Json = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.record.uid}}
        await self._retry_until_answered(
            lambda: self._client.delete("pods", self.record.name, self.record.namespace, options)
        )

    async def _report_changes(self) -> None:
        while True:
            await self._patch_status()
            await self._changed.wait()
            self._changed.clear()

    async def _patch_status(self) -> None:
        status = pod_status(self.record, self._address)
        if status == self._reported and not self._is_overwritten():
            return
        body: Json = {"metadata": {"uid": self.record.uid}, "status": status}
        await self._retry_until_answered(
            lambda: self._client.patch(
                "pods", self.record.name, body, self.record.namespace, subresource="status"
            )
        )
        self._reported = status

    def _is_overwritten(self) -> bool:
        """Whether the node lifecycle controller marked this ready pod as not Ready while the node was unreachable."""
        if not self._reported:
            return False
        return ready(self.record.pod.get("status", {})) != ready(self._reported)

    async def _retry_until_answered(self, request: Callable[[], Awaitable[Json]]) -> None:
        """Retry a request until the API server answers; a deleted or recreated pod also counts as an answer."""
        while True:
            try:
                await request()
            except ApiError as error:
                if error.code in {404, 409, 422}:
                    return
            except aiohttp.ClientError, TimeoutError:
                pass
            else:
                return
            await asyncio.sleep(RETRY_API)
