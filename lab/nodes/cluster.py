"""All nodes of the lab together, with their network and the cluster DNS."""

import asyncio
import itertools
import shutil
import signal
from collections.abc import Iterable

from lab.kube_client import KubeClient
from lab.nodes.agent import NodeAgent, NodeIdentity
from lab.nodes.dns import DnsServer, address_of_reverse_name
from lab.nodes.environment import CLUSTER_DOMAIN
from lab.nodes.isolation import Isolation
from lab.nodes.pace import Pace
from lab.nodes.records import Json, PodRecord
from lab.nodes.runtime import Folders, Runtime
from lab.nodes.tasks import cancelled
from lab.nodes.volumes import Volumes
from lab.observe import until
from lab.pki import AdminPki
from lab.real_nodes import cleanup
from lab.real_nodes.models import Image


class UnknownPod(Exception):
    """No node runs a pod of that name."""


class Nodes:
    """All node agents and their shared services; the supervisor, the faults and the workload look pods up here."""

    def __init__(
        self, names: Iterable[str], labels: dict[str, str], folders: Folders, isolation: Isolation
    ) -> None:
        self._names = tuple(names)
        self._labels = labels
        self._folders = folders
        self.isolation = isolation
        self._dns = DnsServer(self._addresses, self._pod_names)
        self._addresses_of_nodes: list[str] = []
        self._ready_only: set[tuple[str, str]] = set()
        """Headless Services that do not publish the addresses of pods that are not Ready."""
        self._selectors: dict[tuple[str, str], dict[str, str]] = {}
        """The Services that have a cluster IP, which stands for any of their Ready pods."""
        self._turns = itertools.count()
        self._following: list[asyncio.Task[None]] = []
        self.agents: dict[str, NodeAgent] = {}
        self.pace = Pace()

    async def prepare(self) -> None:
        """Set up the network and the DNS, for which no API is needed."""
        self._folders.container_root.mkdir(parents=True, exist_ok=True)
        self._addresses_of_nodes = await self.isolation.start(self._dns)

    async def start(self, client: KubeClient, pki: AdminPki) -> None:
        """Start an agent on each node; all nodes are registered when this returns."""
        for name, address in zip(self._names, self._addresses_of_nodes, strict=True):
            labels = {key: value.format(node=name) for key, value in self._labels.items()}
            identity = NodeIdentity(name, address, labels, pki.node(name, address), pki.ca)
            runtime = Runtime(self.isolation, address, self._folders, self.pace)
            volumes = Volumes(client, self._folders.root, name)
            self.agents[name] = NodeAgent(identity, runtime, client, volumes)
        self._following = [
            asyncio.create_task(client.follow("services", "", self._take_service)),
            asyncio.create_task(client.follow("pods", "", self._take_pod)),
        ]
        await asyncio.gather(*(agent.start() for agent in self.agents.values()))

    def _take_service(self, change: str, service: Json) -> None:
        key = (service["metadata"]["namespace"], service["metadata"]["name"])
        self._ready_only.discard(key)
        self._selectors.pop(key, None)
        if change != "DELETED" and not service["spec"].get("publishNotReadyAddresses"):
            self._ready_only.add(key)
        if change != "DELETED" and service["spec"].get("clusterIP") != "None":
            self._selectors[key] = service["spec"].get("selector") or {}

    def _take_pod(self, change: str, pod: Json) -> None:
        """Take a deleted pod out of DNS, even if its node is powered off."""
        if change == "DELETED":
            for agent in self.agents.values():
                agent.lost = [item for item in agent.lost if item.uid != pod["metadata"]["uid"]]

    async def stop(self) -> None:
        """Stop the agents; the pods end with the lab."""
        await cancelled(*self._following)
        await asyncio.gather(*(agent.stop() for agent in self.agents.values()))
        await self.isolation.stop()
        self._dns.close()

    async def clear(self, client: KubeClient, labels: dict[str, str]) -> None:
        """Remove every workload with its volumes; each node then runs, with these labels and no taints."""
        self.pace.without_delays()
        await asyncio.gather(*(agent.start() for agent in self.agents.values()))
        await cleanup.delete_workloads(client)
        await until(self._kill_workloads)
        root = self._folders.root
        for disk in (*root.glob("nodes/*/mnt/disks/*"), *root.glob("network-disks/*")):
            shutil.rmtree(disk)
        for name, agent in self.agents.items():
            agent.runtime.withdrawn_images.clear()
            own_labels = {key: value.format(node=name) for key, value in labels.items()}
            metadata = {"labels": own_labels, "annotations": None}
            await client.patch(
                "nodes", name, {"metadata": metadata, "spec": {"taints": None, "unschedulable": None}}
            )

    async def _kill_workloads(self) -> bool:
        """Kill the containers of deleted pods, which need no grace period; return whether no such pod was left."""
        left = [record for record in self.records if record.namespace not in cleanup.KEPT_NAMESPACES]
        for record in left:
            for process in record.processes:
                process.signal(signal.SIGKILL)
        return not left

    async def publish_image(self, image: Image) -> None:
        """Let the nodes pull an image again. Only its name decides what a simulated image contains."""
        for agent in self.agents.values():
            agent.runtime.withdrawn_images.discard(image.name)

    def withdraw_image(self, name: str) -> None:
        """Let every pull of an image fail."""
        for agent in self.agents.values():
            agent.runtime.withdrawn_images.add(name)

    @property
    def records(self) -> list[PodRecord]:
        """Every pod on every node."""
        return [item for agent in self.agents.values() for item in agent.runtime.records.values()]

    def agent(self, node: str) -> NodeAgent:
        """The agent of a node."""
        if node not in self.agents:
            raise LookupError(f"there is no node {node}; there are {', '.join(self.agents)}")
        return self.agents[node]

    def find(self, namespace: str, name: str) -> tuple[Runtime, PodRecord]:
        """The pod of this name and the runtime it lives in."""
        for agent in self.agents.values():
            if record := agent.runtime.find(namespace, name):
                return agent.runtime, record
        raise UnknownPod(f"no node runs a pod {namespace}/{name}")

    async def partition(self, namespace: str, one: str, other: str, *, cut: bool) -> None:
        """Block or unblock the traffic between two pods; both stay reachable from everywhere else."""
        (runtime, first), (_, second) = self.find(namespace, one), self.find(namespace, other)
        for record, peer in ((first, second), (second, first)):
            await runtime.set_route(record, peer.address, cut=cut)

    def _addresses(self, name: str, asker: str) -> list[str] | None:
        """Resolve a name to one or all pods of a headless Service; a pod resolves its own name without delay."""
        known: dict[str, list[str]] = {}
        namespace = name.removesuffix(f".svc.{CLUSTER_DOMAIN}").rpartition(".")[2]
        for record in self._lost_pods_in_dns(namespace):
            known[_pod_name(record)] = [record.address]
        for record in [item for item in self.records if item.namespace == namespace]:
            public = record.age >= self.pace.dns or record.address == asker
            if record.address and public and self._is_published(record):
                known.setdefault(_service(record), []).append(record.address)
                known[_pod_name(record)] = [record.address]
        return known.get(name) or self._any_ready(name)

    def _lost_pods_in_dns(self, namespace: str) -> list[PodRecord]:
        """Return a powered-off node's pods that are still in DNS, since no kubelet has reported that they ended."""
        lost = [item for agent in self.agents.values() for item in agent.lost if item.namespace == namespace]
        return [item for item in lost if item.address and (namespace, item.subdomain) not in self._ready_only]

    def _any_ready(self, name: str) -> list[str] | None:
        """Return the Ready pods behind a Service with a cluster IP, starting with a different pod each time."""
        service, _, namespace = name.removesuffix(f".svc.{CLUSTER_DOMAIN}").partition(".")
        selector = self._selectors.get((namespace, service))
        if not selector:
            return None
        ready = (item for item in self.records if item.namespace == namespace and item.is_ready)
        found = [item.address for item in ready if _matches(item, selector)]
        first = next(self._turns) % len(found) if found else 0
        return found[first:] + found[:first]

    def _pod_names(self, name: str, _: str) -> list[str] | None:
        address = address_of_reverse_name(name)
        found = [item for item in self.records if item.address == address and self._is_published(item)]
        return [_pod_name(item) for item in found] or None

    def _is_published(self, record: PodRecord) -> bool:
        """Whether the pod has a DNS name now; a pod whose Service object does not exist also has one."""
        if (record.namespace, record.subdomain) in self._ready_only:
            return record.is_ready and not record.ending
        return bool(record.subdomain)


def _matches(record: PodRecord, selector: dict[str, str]) -> bool:
    labels = record.pod["metadata"].get("labels") or {}
    return selector.items() <= labels.items()


def _service(record: PodRecord) -> str:
    return f"{record.subdomain}.{record.namespace}.svc.{CLUSTER_DOMAIN}"


def _pod_name(record: PodRecord) -> str:
    return f"{record.hostname}.{_service(record)}"
