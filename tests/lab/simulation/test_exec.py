"""Exec through the API server: output, exit codes, and every way in which the handshake fails."""

import json
from typing import Any

import aiohttp
import pytest

from lab.kube_client import KubeClient
from tests.support.kubernetes.exec_node import node, point_to
from tests.support.lab.scratch_namespace import ScratchNamespace

Json = dict[str, Any]
__all__ = ["node"]

PROTOCOLS = ("v5.channel.k8s.io", "v4.channel.k8s.io")


async def run(
    scratch: ScratchNamespace,
    *command: str,
    pod: str = "p",
    container: str = "main",
    protocol: str = PROTOCOLS[1],
) -> dict[int, bytes]:
    """Run a command in a pod; return what arrived, by channel."""
    path = f"/api/v1/namespaces/{scratch.namespace}/pods/{pod}/exec"
    query = [("command", word) for word in command]
    query += [("container", container), ("stdout", "true"), ("stderr", "true")]
    channels: dict[int, bytes] = {}
    async with scratch.client.session.ws_connect(
        scratch.client.server + path, params=query, protocols=[protocol]
    ) as socket:
        assert socket.protocol == protocol
        async for message in socket:
            channels[message.data[0]] = channels.get(message.data[0], b"") + message.data[1:]
    return channels


async def handshake_fails(scratch: ScratchNamespace, **where: str) -> int:
    with pytest.raises(aiohttp.WSServerHandshakeError) as failure:
        await run(scratch, "true", **where)
    return failure.value.status


@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_a_command_gives_its_output_and_success(
    scratch: ScratchNamespace, node: str, protocol: str
) -> None:
    await scratch.pod(nodeName=node)
    channels = await run(scratch, "sh", "-c", "echo out; echo err >&2", protocol=protocol)
    assert (channels[1], channels[2]) == (b"out\n", b"err\n")
    assert json.loads(channels[3])["status"] == "Success"


async def test_an_exit_code_arrives_as_a_cause(scratch: ScratchNamespace, node: str) -> None:
    await scratch.pod(nodeName=node)
    status = json.loads((await run(scratch, "sh", "-c", "exit 7"))[3])
    assert status["details"]["causes"] == [{"reason": "ExitCode", "message": "7"}]


async def test_a_stream_that_breaks_ends_without_a_status(scratch: ScratchNamespace, node: str) -> None:
    await scratch.pod("dying", nodeName=node)
    assert 3 not in await run(scratch, "true", pod="dying")


async def test_missing_pod_gives_404(scratch: ScratchNamespace, node: str) -> None:
    assert await handshake_fails(scratch, pod="none") == 404


async def test_missing_container_gives_400(scratch: ScratchNamespace, node: str) -> None:
    await scratch.pod(nodeName=node)
    assert await handshake_fails(scratch, container="none") == 400


async def test_unscheduled_pod_gives_400(scratch: ScratchNamespace) -> None:
    await scratch.pod(nodeSelector={"nowhere": "true"})
    assert await handshake_fails(scratch) == 400


async def test_restarting_container_gives_500(scratch: ScratchNamespace, node: str) -> None:
    await scratch.pod("restarting", nodeName=node)
    assert await handshake_fails(scratch, pod="restarting") == 500


async def test_unreachable_kubelet_gives_500(
    scratch: ScratchNamespace, client: KubeClient, unused_tcp_port: int
) -> None:
    name = await scratch.node()
    await point_to(client, name, unused_tcp_port)
    await scratch.pod(nodeName=name)
    assert await handshake_fails(scratch) == 500


async def test_a_log_is_read_through_the_api_server(
    scratch: ScratchNamespace, client: KubeClient, node: str
) -> None:
    await scratch.pod(nodeName=node)
    path = f"/api/v1/namespaces/{scratch.namespace}/pods/p/log"
    async with client.session.get(client.server + path) as response:
        assert await response.text() == "log of main\n"
