"""The backend with a model of etcd: the simulated control plane, modelled nodes, and the proxy in front of them.

The proxy forwards requests to the control plane, and the nodes answer the commands that are run in pods. A user
cluster costs so little here that each replacement can have its own. The state of one backend can be saved
(`read_state`) and loaded into another.
"""

import asyncio
import base64
import itertools
import json
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

from lab.control_plane.simulated import SimulatedControlPlane
from lab.fixture.names import REPLICAS, SECRET
from lab.judge import Sighting
from lab.kube_client import KubeClient
from lab.kubeconfig import read_kubeconfig
from lab.pki import AdminPki, EtcdPki
from tests.support.backends import Backend, proxy_kubeconfig
from tests.support.faults import user_cluster
from tests.support.faults.cluster_pool import FailedCluster
from tests.support.faults.judge import ClusterState
from tests.support.faults.membership import Directory, Member
from tests.support.faults.nodes import Cluster, Disks, Nodes, all_ready
from tests.support.faults.proxy import Call, Proxy
from tests.support.faults.user_cluster import FAILED

WITHIN = 180.0
MADE_AT_ONCE = 4
POLL = 0.05
NEVER = 1e12
NOT_KEPT = {"events", "secrets"}
CONTROL_PLANE = "control-plane"
State = dict[str, Any]


class FailedModelCluster:
    """A `FailedCluster` of the model backend; it reports only what has happened since its member failed."""

    def __init__(self, client: KubeClient, cluster: Cluster, node: str) -> None:
        self.namespace = cluster.namespace
        self._client = client
        self._cluster = cluster
        self._node = node
        self._removals = len(cluster.removed)
        self._sightings = len(cluster.sightings)
        self._known = [running.seen for running in cluster.pods.values() if running.name in REPLICAS]

    @property
    def removed(self) -> Sequence[str]:
        return self._cluster.removed[self._removals :]

    @property
    def sightings(self) -> Sequence[Sighting]:
        return [*self._known, *self._cluster.sightings[self._sightings :]]

    async def read_cluster_state(self) -> ClusterState:
        members = await self._cluster.members()
        return await user_cluster.read_cluster_state(
            self._client, self.namespace, self._node, members, list(self._cluster.disks)
        )

    async def writes(self) -> tuple[frozenset[str], dict[str, frozenset[str]]]:
        return frozenset(self._cluster.acknowledged), await self._cluster.read()

    async def takes_writes(self) -> bool:
        return await self._cluster.takes_writes()

    async def keep_from_rejoining(self) -> None:
        self._cluster.never_rejoins = True

    async def let_rejoin(self) -> None:
        self._cluster.never_rejoins = False


class ModelBackend[C: Cluster](Backend):
    """An admin cluster with any number of user clusters. It is also the `ClusterPool` of the fault matrix."""

    def __init__(
        self, kube: KubeClient, nodes: Nodes[C], proxy: Proxy, certificates: dict[str, bytes], directory: Path
    ) -> None:
        super().__init__(kube, proxy_kubeconfig(proxy, directory), proxy)
        self.nodes = nodes
        self.certificates = certificates
        self.directory = directory
        self._numbers = itertools.count()
        self._shared_node: asyncio.Task[object] | None = None
        self._with_traffic: set[str] = set()
        self._free: dict[str, list[C]] = defaultdict(list)
        self._made_at_once = asyncio.Semaphore(MADE_AT_ONCE)
        proxy.watchers.append(self._write_key)

    async def make(self, pod_management: str) -> C:
        """Create a healthy user cluster, to which a key is written with each request of a worker."""
        if self._shared_node is None:
            self._shared_node = asyncio.create_task(
                user_cluster.make_node(self.kube, user_cluster.SHARED_NODE)
            )
        await self._shared_node
        namespace = f"uc-{next(self._numbers):03d}"
        cluster = self.nodes.add(namespace)
        self._with_traffic.add(namespace)
        await user_cluster.create(
            self.kube, namespace, self.certificates, pod_management, cluster.initial_cluster
        )
        await _until(lambda: all_ready(cluster))
        await cluster.until_whole()
        await user_cluster.until_counted(self.kube, namespace, healthy=3)
        return cluster

    async def fail(self, cluster: C) -> None:
        """Kill the second member of a user cluster and damage its data."""
        await self.nodes.destroy(cluster.namespace)
        await user_cluster.until_counted(self.kube, cluster.namespace, healthy=2)

    def _write_key(self, call: Call) -> None:
        if call.namespace in self._with_traffic and call.namespace in self.nodes.clusters:
            self.nodes.clusters[call.namespace].write()

    async def failed_cluster(
        self, pod_management: str, *, alarm: bool = False, dead: bool = False, lost_disk: bool = False
    ) -> FailedModelCluster:
        """Return a user cluster whose second member has failed; see `ClusterPool` for the options."""
        async with self._made_at_once:
            # After a rollback the member is still down, so it cannot raise an alarm.
            free = [one for one in self._free[pod_management] if not dead and (one.runs(FAILED) or not alarm)]
            cluster = free[-1] if free else await self.make(pod_management)
            if free:
                self._free[pod_management].remove(cluster)
            if cluster.runs(FAILED):
                cluster.write()
                if alarm:
                    await cluster.raise_alarm(FAILED)
                await self.fail(cluster)
            node = user_cluster.node_of(cluster.namespace, FAILED)
            if lost_disk:
                del cluster.disks[FAILED]
            if dead:
                node = await user_cluster.let_node_die(self.kube, cluster.namespace, lost_disk=lost_disk)
        return FailedModelCluster(self.kube, cluster, node)

    async def cluster_with_spare_disk(self, pod_management: str) -> FailedModelCluster:
        """Return a healthy user cluster whose second member is the leader, and could move to a free volume."""
        async with self._made_at_once:
            cluster = await self.make(pod_management)
            node = await user_cluster.add_spare_disk(self.kube, cluster.namespace)
            (mover,) = (member.id for member in await cluster.members() if member.name == FAILED)
            answers = [
                await cluster.ctl(name, ["move-leader", mover]) for name in REPLICAS
            ]  # only the leader can
            assert any(answer.exit_code == 0 for answer in answers), answers
        return FailedModelCluster(self.kube, cluster, node)

    def give_back(self, cluster: FailedCluster, pod_management: str) -> None:
        """Keep a user cluster for the next scenario."""
        self._free[pod_management].append(self.nodes.clusters[cluster.namespace])

    async def retire(self, cluster: FailedCluster) -> None:
        """Stop the processes of a user cluster, so that a member that cannot start is not restarted forever."""
        await self.nodes.retire(cluster.namespace)


@asynccontextmanager
async def model_backend[C: Cluster](
    directory: Path, etcd: Callable[[str, Disks], C], state: State | None = None
) -> AsyncIterator[ModelBackend[C]]:
    """Start the backend. `etcd` creates the etcd of a user cluster; `state` is a result of `read_state`."""
    state = state or {"objects": [], "etcd": {}}
    certificates = EtcdPki(directory / "etcd-pki", REPLICAS).files
    folder = directory / CONTROL_PLANE
    folder.mkdir(exist_ok=True)
    control_plane = SimulatedControlPlane(folder, AdminPki(directory / "pki"), node_grace=NEVER)
    (folder / "journal").write_text("".join(f"{json.dumps(entry)}\n" for entry in state["objects"]))
    async with AsyncExitStack() as stack:
        stack.push_async_callback(control_plane.stop)
        await control_plane.start()
        kube = await stack.enter_async_context(KubeClient.from_kubeconfig(control_plane.kubeconfig))
        nodes = Nodes(kube, certificates, directory / "nodes", etcd)
        for namespace, saved in state["etcd"].items():
            _restore(nodes.add(namespace), saved)
            await kube.create("secrets", _secret(certificates), namespace)
        await stack.enter_async_context(nodes)
        proxy = await stack.enter_async_context(
            Proxy(read_kubeconfig(control_plane.kubeconfig), nodes.execute)
        )
        yield ModelBackend(kube, nodes, proxy, certificates, directory)


def _secret(certificates: dict[str, bytes]) -> dict[str, Any]:
    data = {name: base64.b64encode(content).decode() for name, content in certificates.items()}
    return {"metadata": {"name": SECRET}, "data": data}


def read_state(backend: ModelBackend[Any]) -> State:
    """Return the members and data directories of each etcd, and all objects but events and Secrets, which expire."""
    newest = {}
    for line in (backend.directory / CONTROL_PLANE / "journal").read_text().splitlines():
        entry = json.loads(line)
        metadata = entry["object"]["metadata"]
        newest[*entry["resource"], metadata.get("namespace"), metadata["name"]] = entry
    return {
        "objects": [e for e in newest.values() if not e["gone"] and e["resource"][1] not in NOT_KEPT],
        "etcd": {namespace: _etcd(cluster) for namespace, cluster in backend.nodes.clusters.items()},
    }


def _etcd(cluster: Any) -> State:
    group = cluster.etcd.view(REPLICAS[0])
    disks = {
        name: {"member_id": disk.member_id, "broken": disk.broken} for name, disk in cluster.disks.items()
    }
    return {
        "members": [asdict(member) for member in group.members],
        "removed": [*group.removed],
        "disks": disks,
    }


def _restore(cluster: Any, etcd: State) -> None:
    """Load saved members and data directories; the nodes start the members when they see the pods."""
    cluster.etcd.start(REPLICAS[0], "new", REPLICAS)
    group = cluster.etcd.view(REPLICAS[0])
    cluster.etcd.stop(REPLICAS[0])
    group.members, group.removed = [Member(**member) for member in etcd["members"]], set(etcd["removed"])
    for name, disk in etcd["disks"].items():
        cluster.disks[name] = Directory(group, **disk)


async def _until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(WITHIN):
        while not holds():  # noqa: ASYNC110 - the nodes send no notifications
            await asyncio.sleep(POLL)
