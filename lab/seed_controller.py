"""Simulates Kubermatic's seed controller, which reconciles etcd's StatefulSet and PodDisruptionBudget.

The real controller watches both objects, and reverts an edit or a deletion within seconds.
"""

import asyncio

import aiohttp

from lab.fixture.names import NAMESPACE
from lab.fixture.shapes import Facts
from lab.kube_client import ApiError, Json, KubeClient
from lab.nodes.tasks import cancelled

RETRY = 0.5


class SeedController:
    """Keeps the StatefulSet and the PodDisruptionBudget as they were when the controller started."""

    def __init__(self, client: KubeClient, shape: Facts) -> None:
        self._client = client
        self._names = {"statefulsets": shape.stateful_set, "poddisruptionbudgets": shape.budget}
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Read the StatefulSet and the PodDisruptionBudget, and start reconciling them."""
        for resource, name in self._names.items():
            wanted = await self._client.get(resource, name, NAMESPACE)
            self._tasks.append(asyncio.create_task(self._keep(resource, wanted)))

    async def stop(self) -> None:
        """Stop reconciling."""
        await cancelled(*self._tasks)

    async def _keep(self, resource: str, wanted: Json) -> None:
        changed = asyncio.Event()
        following = asyncio.create_task(self._client.follow(resource, NAMESPACE, lambda *_: changed.set()))
        try:
            while True:
                await changed.wait()
                changed.clear()
                try:
                    await self._write(resource, wanted)
                except ApiError, aiohttp.ClientError, TimeoutError:
                    changed.set()
                    await asyncio.sleep(RETRY)
        finally:
            await cancelled(following)

    async def _write(self, resource: str, wanted: Json) -> None:
        name, spec = wanted["metadata"]["name"], wanted["spec"]
        found = await self._client.find(resource, name, NAMESPACE)
        if found is None:
            metadata = {key: wanted["metadata"].get(key) or {} for key in ("labels", "annotations")}
            body = {**wanted, "metadata": {"name": name, **metadata}, "status": {}}
            await self._client.create(resource, body, NAMESPACE)
        elif found["spec"] != spec:
            change = [{"op": "replace", "path": "/spec", "value": spec}]
            await self._client.patch(resource, name, change, NAMESPACE)
