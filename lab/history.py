"""Records what happens to the user cluster's pods and its PodDisruptionBudget, by watching the API.

The judge reads the history afterwards; the final state alone would not show temporary changes.
"""

import asyncio
from collections.abc import Collection

from lab.fixture.names import DISRUPTION_BUDGET, NAMESPACE
from lab.judge import Presence, Sighting
from lab.kube_client import Json, KubeClient
from lab.nodes.tasks import cancelled


def restart_count(pod: Json) -> int:
    """How often the pod's containers were restarted."""
    return sum(item["restartCount"] for item in pod.get("status", {}).get("containerStatuses", []))


class History:
    """Watches the pods and the PodDisruptionBudget from the moment the lab is healthy until the lab stops."""

    def __init__(
        self, client: KubeClient, replicas: Collection[str], budget: str = DISRUPTION_BUDGET
    ) -> None:
        self._client = client
        self._replicas = replicas
        self._budget_name = budget
        self._tasks: list[asyncio.Task[None]] = []
        self._clock = asyncio.get_running_loop().time
        self.sightings: list[Sighting] = []
        self.presences: list[Presence] = []

    def start(self) -> None:
        """Start the watches."""
        for resource, take in (("pods", self._pod), ("poddisruptionbudgets", self._budget)):
            self._tasks.append(asyncio.create_task(self._client.follow(resource, NAMESPACE, take)))

    async def stop(self) -> None:
        """Stop the watches."""
        await cancelled(*self._tasks)

    def _pod(self, kind: str, pod: Json) -> None:
        if pod["metadata"]["name"] in self._replicas:
            name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
            seen = Sighting(name, uid, restart_count(pod), deleted=kind == "DELETED", moment=self._clock())
            if seen not in self.sightings[-len(self._replicas) :]:
                self.sightings.append(seen)

    def _budget(self, kind: str, budget: Json) -> None:
        if budget["metadata"]["name"] == self._budget_name:
            present = kind != "DELETED"
            if not self.presences or self.presences[-1].present != present:
                self.presences.append(Presence(self._clock(), present))
