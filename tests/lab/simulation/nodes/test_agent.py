"""A node whose agent dies: its pods run on, unseen."""

import asyncio
from collections.abc import AsyncIterator

import aiohttp
import pytest

from lab.client import LabClient
from tests.lab.simulation.nodes import pods
from tests.support.lab.remote_exec import execute
from tests.support.lab.scratch_namespace import ScratchNamespace
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]
NODE = "node-3"


@pytest.fixture
async def dead(lab: LabClient) -> AsyncIterator[LabClient]:
    """The agent of the node is started again, whatever the test did."""
    yield lab
    await lab.set_agent(NODE, running=True)


async def test_a_node_is_what_a_kubelet_makes_it(scratch: ScratchNamespace) -> None:
    """Address, exec port, a lease that moves, Ready, and no taint."""
    node = await scratch.client.get("nodes", NODE)
    assert node["metadata"]["labels"]["kubernetes.io/hostname"] == NODE
    assert node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"] > 0
    assert pods.ready(node)
    assert not node["spec"].get("taints")
    lease = await scratch.client.get("leases", NODE, "kube-node-lease")
    seen = lease["spec"]["renewTime"]
    await scratch.until(
        lambda obj: obj["spec"]["renewTime"] > seen, "leases", NODE, namespace="kube-node-lease"
    )


async def test_pods_outlive_their_agent_and_are_found_again(
    scratch: ScratchNamespace, dead: LabClient
) -> None:
    """The process goes on, a container that ends stays ended, and the restart count goes on where it was."""
    await pods.start(scratch, nodeName=NODE)
    await execute(scratch.client, scratch.namespace, "p", "sh", "-c", "kill -TERM 1")
    before = await scratch.until(lambda pod: pods.restarts(pod) == 1 and pods.ready(pod), "pods", "p")
    await dead.set_agent(NODE, running=False)
    with pytest.raises(aiohttp.WSServerHandshakeError) as refusal:
        await execute(scratch.client, scratch.namespace, "p", "true")
    assert refusal.value.status == 500
    await dead.set_agent(NODE, running=True)
    assert (await execute(scratch.client, scratch.namespace, "p", "true")).exit_code == 0
    after = await scratch.get("pods", "p")
    assert pods.container_status(after)["containerID"] == pods.container_status(before)["containerID"]


async def test_a_pod_of_a_lost_node_keeps_its_name_until_it_is_deleted(
    scratch: ScratchNamespace, dead: LabClient
) -> None:
    """etcd may count a peer as inactive for good if a connection to its old address fails late."""
    await pods.start(scratch, nodeName="node-1")
    lost = await pods.start(scratch, "lost", hostname="lost", subdomain="svc", nodeName=NODE)

    async def addresses() -> list[str]:
        found = await execute(scratch.client, scratch.namespace, "p", "getent", "hosts", "lost.svc")
        return found.stdout.split()[:1]

    async def is_unknown() -> bool:
        return not await addresses()

    await dead.power_off(NODE)
    assert await addresses() == [lost["status"]["podIP"]]
    await scratch.client.delete("pods", "lost", scratch.namespace, {"gracePeriodSeconds": 0})
    await until(is_unknown)


async def test_a_pod_that_is_made_unready_by_another_is_ready_again(scratch: ScratchNamespace) -> None:
    """The node lifecycle controller does that where it does not see the node's lease; a kubelet undoes it."""
    pod = await pods.start(scratch, nodeName=NODE)
    conditions = [
        item | {"status": "False"} if item["type"] == "Ready" else item
        for item in pod["status"]["conditions"]
    ]
    unready = {"status": {"conditions": conditions}}
    written = await scratch.client.patch("pods", "p", unready, scratch.namespace, subresource="status")
    assert not pods.ready(written)
    await scratch.until(pods.ready, "pods", "p")


async def test_a_node_that_is_called_silent_says_that_it_is_ready(scratch: ScratchNamespace) -> None:
    """The node lifecycle controller does that where it does not see the node's lease; a kubelet undoes it."""
    node = await scratch.client.get("nodes", NODE)
    conditions = [item | {"status": "Unknown"} for item in node["status"]["conditions"]]
    silent = {"status": {"conditions": conditions}}
    written = await scratch.client.patch("nodes", NODE, silent, subresource="status")
    assert not pods.ready(written)
    await scratch.until(pods.ready, "nodes", NODE, namespace="", within=60)


async def test_a_deletion_waits_for_the_agent(scratch: ScratchNamespace, dead: LabClient) -> None:
    """Nobody else ends the processes, so the object stays, Terminating."""
    pod = await pods.start(scratch, nodeName=NODE)
    await dead.set_agent(NODE, running=False)
    await scratch.client.delete("pods", "p", scratch.namespace)
    await scratch.until(lambda p: "deletionTimestamp" in p["metadata"], "pods", "p")
    assert not (await dead.status()).agents[NODE]
    await dead.set_agent(NODE, running=True)
    await scratch.until_gone("pods", "p", pod["metadata"]["uid"])


async def test_a_frozen_agent_answers_nothing_at_all(scratch: ScratchNamespace, dead: LabClient) -> None:
    """Not even the handshake: whoever calls needs a time limit."""
    await pods.start(scratch, nodeName=NODE)
    await dead.set_agent(NODE, running=False, frozen=True)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            await execute(scratch.client, scratch.namespace, "p", "true")
    await dead.set_agent(NODE, running=True)
    assert (await execute(scratch.client, scratch.namespace, "p", "true")).exit_code == 0
