"""Temporal, the lab's simulated control plane and the product's programs, all as real processes.

User clusters have the model of etcd that the fault matrix uses. What replacements have left in one system can be read
and started again in another.
"""

import asyncio
import base64
import json
import os
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

import yaml
from temporalio.client import Client

from lab.control_plane.simulated import SimulatedControlPlane
from lab.fixture.names import REPLICAS, SECRET
from lab.kube_client import KubeClient
from lab.kubeconfig import read_kubeconfig
from lab.pki import AdminPki, EtcdPki
from lab.processes import Component
from lab.temporal_server import running_temporal
from tests.support.faults.membership import Directory, Member
from tests.support.faults.nodes import ModelCluster, Nodes
from tests.support.faults.proxy import Proxy

WITHIN = 180.0
POLL = 0.05
OF_THE_CALLER = ("TEMPORAL_", "REPLACE_ETCD_", "KUBE")
NEVER = 1e12
NOT_KEPT = {"events", "secrets"}


@dataclass(frozen=True)
class System:
    """The running servers, and how a program of the product is started."""

    directory: Path
    environment: dict
    client: Client
    kubernetes: KubeClient
    nodes: Nodes
    proxy: Proxy
    certificates: dict

    @asynccontextmanager
    async def running(self, name, *command, **environment):
        """Run a program while the block runs."""
        chosen = {**self.environment, **environment}
        program = Component(name, command, directory=self.directory, environment=chosen)
        await program.start()
        try:
            yield program
        finally:
            await program.stop(grace=WITHIN)

    async def run(self, *words, **environment):
        """Run `replace-etcd` to its end: exit code, output, errors."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(OF_THE_CALLER)}
        process = await asyncio.create_subprocess_exec(
            Path(sys.executable).with_name("replace-etcd"),
            *words,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={**inherited, **self.environment, **environment},
        )
        async with asyncio.timeout(WITHIN):
            out, errors = await process.communicate()
        return process.returncode, out.decode(), errors.decode()


async def until(condition):
    """Ask again until the answer is true, and return it."""
    async with asyncio.timeout(WITHIN):
        while True:
            if answer := await condition():
                return answer
            await asyncio.sleep(POLL)


@asynccontextmanager
async def running_system(directory, state=None, temporal=None):
    """Start everything but a worker; `state` is what `read_state` has returned, `temporal` a server that runs."""
    state = state or {"objects": [], "etcd": {}}
    certificates = EtcdPki(directory / "etcd-pki", REPLICAS).files
    control_plane = SimulatedControlPlane(directory, AdminPki(directory / "pki"), node_grace=NEVER)
    (directory / "journal").write_text("".join(f"{json.dumps(entry)}\n" for entry in state["objects"]))
    async with AsyncExitStack() as stack:
        stack.push_async_callback(control_plane.stop)
        await control_plane.start()
        temporal = temporal or await stack.enter_async_context(running_temporal(directory))
        kubernetes = await stack.enter_async_context(KubeClient.from_kubeconfig(control_plane.kubeconfig))
        nodes = Nodes(kubernetes, certificates, directory / "nodes", ModelCluster)
        for namespace, etcd in state["etcd"].items():
            _restore(nodes.add(namespace), etcd)
            await kubernetes.create("secrets", _secret(certificates), namespace)
        await stack.enter_async_context(nodes)
        access = read_kubeconfig(control_plane.kubeconfig)
        proxy = await stack.enter_async_context(Proxy(access, nodes.execute))
        environment = _environment(directory, temporal, proxy)
        client = await Client.connect(temporal.address)
        yield System(directory, environment, client, kubernetes, nodes, proxy, certificates)


def _environment(directory, temporal, proxy):
    """The proxy passes requests on to the control plane, and answers the commands that are run in pods."""
    access = {
        "clusters": [{"name": "lab", "cluster": {"server": proxy.address("worker")}}],
        "users": [{"name": "lab", "user": {}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}],
        "current-context": "lab",
    }
    kubeconfig = directory / "kubeconfig"
    kubeconfig.write_text(yaml.safe_dump(access))
    return {
        "TEMPORAL_ADDRESS": temporal.address,
        "TEMPORAL_CONFIG_FILE": os.devnull,
        "KUBECONFIG": str(kubeconfig),
        "REPLACE_ETCD_AUDIT": f"sqlite:///{directory / 'audit.db'}",
        "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "0",
        "REPLACE_ETCD_LOG_FORMAT": "json",
        "REPLACE_ETCD_SNAPSHOT_DIR": str(directory),
    }


def _secret(certificates):
    data = {name: base64.b64encode(content).decode() for name, content in certificates.items()}
    return {"metadata": {"name": SECRET}, "data": data}


def read_state(system):
    """Every object but events and certificates, which expire; the members and data directories of each etcd."""
    newest = {}
    for line in (system.directory / "journal").read_text().splitlines():
        entry = json.loads(line)
        metadata = entry["object"]["metadata"]
        newest[*entry["resource"], metadata.get("namespace"), metadata["name"]] = entry
    return {
        "objects": [e for e in newest.values() if not e["gone"] and e["resource"][1] not in NOT_KEPT],
        "etcd": {namespace: _etcd(cluster) for namespace, cluster in system.nodes.clusters.items()},
    }


def _etcd(cluster):
    group = cluster.etcd.view(REPLICAS[0])
    disks = {
        name: {"member_id": disk.member_id, "broken": disk.broken} for name, disk in cluster.disks.items()
    }
    return {
        "members": [asdict(member) for member in group.members],
        "removed": [*group.removed],
        "disks": disks,
    }


def _restore(cluster, etcd):
    """Its members are started from these data directories when the nodes find their pods."""
    cluster.etcd.start(REPLICAS[0], "new", REPLICAS)
    group = cluster.etcd.view(REPLICAS[0])
    cluster.etcd.stop(REPLICAS[0])
    group.members, group.removed = [Member(**member) for member in etcd["members"]], set(etcd["removed"])
    for name, disk in etcd["disks"].items():
        cluster.disks[name] = Directory(group, **disk)
