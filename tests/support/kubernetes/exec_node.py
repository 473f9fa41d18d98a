"""A Node whose exec requests the API server forwards to a minimal node agent."""

from collections.abc import AsyncIterator

import pytest

from lab.kube_client import KubeClient
from lab.pki import AdminPki
from tests.support.lab.node_agent import NodeAgent
from tests.support.lab.scratch_namespace import ScratchNamespace


@pytest.fixture
async def node(scratch: ScratchNamespace, client: KubeClient, pki: AdminPki) -> AsyncIterator[str]:
    """Provide a node whose kubelet endpoint is the minimal node agent of `lab.node_agent`."""
    name = await scratch.node()
    async with NodeAgent(pki) as agent:
        await point_to(client, name, agent.port)
        yield name


async def point_to(client: KubeClient, node: str, port: int) -> None:
    """Set the node's address and the port of its kubelet."""
    addresses = [{"type": "InternalIP", "address": "127.0.0.1"}]
    endpoints = {"kubeletEndpoint": {"Port": port}}
    body = {"status": {"addresses": addresses, "daemonEndpoints": endpoints}}
    await client.patch("nodes", node, body, subresource="status")
