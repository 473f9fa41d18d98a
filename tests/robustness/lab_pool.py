"""The `ClusterPool` of the full tier: one lab with real etcd, whose only user cluster serves every scenario."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

import aiohttp
from temporalio.client import WorkflowFailureError

from lab.client import LabClient, LabError
from lab.fixture.names import CONTAINER, DATA_DIRECTORY, NAMESPACE, REPLICAS, node_of
from lab.history import History
from lab.judge import Sighting
from lab.kube_client import KubeClient
from lab.nodes.tasks import cancelled
from tests.support.backends.lab import LabBackend
from tests.support.faults import user_cluster
from tests.support.faults.cluster_pool import FailedCluster, start
from tests.support.faults.judge import ClusterState, Listed
from tests.support.faults.proxy import Call, Proxy, command_of
from tests.support.faults.user_cluster import FAILED
from tests.support.lab.remote_exec import execute
from tests.support.product import ProductHarness

POLL = 0.2
WITHIN = 120.0
WRITTEN_WITHIN = 15.0
STEADY = "steady"


class LabCluster:
    """The lab's user cluster, from one failure to the next."""

    namespace = NAMESPACE

    def __init__(self, lab: LabClient, client: KubeClient, proxy: Proxy) -> None:
        self._lab = lab
        self._client = client
        self._history = History(client, REPLICAS)
        self._sent: list[str] = []
        self._listed: set[str] = set()
        self._gone: list[str] = []
        self._cutting: asyncio.Task[None] | None = None
        self._history.start()
        proxy.watchers[:] = [self._see]

    @property
    def sightings(self) -> Sequence[Sighting]:
        return self._history.sightings

    @property
    def removed(self) -> Sequence[str]:
        """Every id that a command named and that is not listed any more, and every one that vanished."""
        return self._gone

    async def read_cluster_state(self) -> ClusterState:
        status = await self._lab.status()
        members = [Listed(member.id, member.name, member.learner) for member in status.members]
        now = {member.id for member in members}
        self._listed |= now
        self._gone = sorted((self._listed | set(self._sent)) - now)
        on_disk = [name for name in REPLICAS if await self._has_member(name)]
        return await user_cluster.read_cluster_state(
            self._client, NAMESPACE, node_of(FAILED), members, on_disk
        )

    async def writes(self) -> tuple[frozenset[str], dict[str, frozenset[str]]]:
        """The lab counts what is lost; the keys are given numbers of their own."""
        await self._lab.stop_traffic()
        report = await self._lab.report()
        await self._lab.start_traffic()
        keys = [str(number) for number in range(report.traffic.acknowledged)]
        lost = report.judgement.lost_by_member
        read = {name: frozenset(keys[count:]) for name, count in lost.items()}
        return frozenset(keys), read

    async def takes_writes(self) -> bool:
        """The lab's own writers never pause."""
        before = await self._acknowledged()
        with suppress(TimeoutError):
            async with asyncio.timeout(WRITTEN_WITHIN):
                while await self._acknowledged() <= before:  # noqa: ASYNC110 - the lab is asked
                    await asyncio.sleep(POLL)
                return True
        return False

    async def _acknowledged(self) -> int:
        traffic = (await self._lab.status()).traffic
        return traffic.acknowledged if traffic else 0

    async def keep_from_rejoining(self) -> None:
        """A pod that is re-created has a new link: each one is cut."""

        async def cut() -> None:
            while True:
                with suppress(LabError):  # there is no such pod at this moment
                    await self._lab.set_link(FAILED, up=False)
                await asyncio.sleep(POLL)

        self._cutting = asyncio.create_task(cut())

    async def let_rejoin(self) -> None:
        if self._cutting is not None:
            await cancelled(self._cutting)
            await self._lab.set_link(FAILED, up=True)
        await self._history.stop()

    def _see(self, call: Call) -> None:
        if call.is_exec and command_of(call)[-3:-1] == ["member", "remove"]:
            self._sent.append(command_of(call)[-1])

    async def _has_member(self, replica: str) -> bool:
        """A container that does not run cannot be asked: the failed one's, which the judge does not ask about."""
        command = ("test", "-d", f"{DATA_DIRECTORY}/member")
        try:
            answer = await execute(self._client, NAMESPACE, replica, *command, container=CONTAINER)
        except (OSError, aiohttp.ClientError):
            return replica == FAILED
        return answer.status is not None and answer.exit_code == 0


class LabPool:
    """Provides the lab's user cluster, for one scenario at a time."""

    def __init__(self, product: ProductHarness[LabBackend]) -> None:
        self._proxy = product.proxy
        self._temporal = product.client
        self._lab = product.lab
        self._client = product.kube
        self._proxy.tenants[node_of(FAILED)] = NAMESPACE

    async def failed_cluster(
        self, pod_management: str, *, alarm: bool = False, dead: bool = False, lost_disk: bool = False
    ) -> LabCluster:
        """Finish what the previous cell has left; then make the member fail, unless it still fails."""
        del pod_management, alarm, dead, lost_disk
        self._proxy.rules.clear()
        async with asyncio.timeout(WITHIN):
            while await self._client.find("configmaps", user_cluster.RECORD, NAMESPACE) is not None:
                await self._finish()
        status = await self._lab.status()
        if all(member.healthy for member in status.members):
            await self._lab.start_traffic()
            await self._lab.destroy(FAILED, "corrupt-wal")
        async with asyncio.timeout(WITHIN):
            await user_cluster.until_counted(self._client, NAMESPACE, healthy=2)
        return LabCluster(self._lab, self._client, self._proxy)

    async def _finish(self) -> None:
        """Finish the replacement; it may be refused at first, while a member that was cut off comes back."""
        handle = await start(self._temporal, "ReplaceEtcdReplica", "replace-etcd", NAMESPACE, STEADY)
        with suppress(WorkflowFailureError):
            await handle.result()

    def give_back(self, cluster: FailedCluster, pod_management: str) -> None:
        """Do nothing: there is only one user cluster."""

    async def retire(self, cluster: FailedCluster) -> None:
        """Keep the only user cluster: its replacement is finished before the next cell, or the lab is recreated."""
