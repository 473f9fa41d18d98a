"""The output of a command is streamed, and counts as complete only if a Status has ended it."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from kubernetes.aio.client import Configuration

from replace_etcd.kubernetes.client.admin_cluster import KubernetesCluster
from replace_etcd.kubernetes.cluster import AdminCluster, CommandResult, Sink
from replace_etcd.models.errors import NotStarted, OutcomeUnknown
from tests.support.kubernetes.exec_node import node
from tests.support.lab.scratch_namespace import ScratchNamespace

__all__ = ["node"]

pytestmark = pytest.mark.tier("ci")


class Got:
    """A sink that keeps what it is given."""

    def __init__(self) -> None:
        self.chunks: list[bytes] = []

    async def take(self, chunk: bytes) -> None:
        self.chunks.append(chunk)

    @property
    def output(self) -> bytes:
        return b"".join(self.chunks)


async def stream(
    cluster: AdminCluster,
    scratch: ScratchNamespace,
    sink: Sink,
    *command: str,
    pod: str = "p",
    silence: float = 30,
) -> CommandResult:
    return await cluster.stream(
        scratch.namespace, pod, "main", list(command), sink, seconds=60, silence=silence
    )


async def test_stdout_goes_to_the_sink_and_stderr_to_the_result(
    cluster: AdminCluster, scratch: ScratchNamespace, node: str
) -> None:
    await scratch.pod(nodeName=node)
    got = Got()
    script = "printf '\\377\\000\\001'; echo oh >&2; exit 4"
    ended = await stream(cluster, scratch, got.take, "sh", "-c", script)
    assert got.output == b"\xff\x00\x01"
    assert (ended.stdout, ended.stderr, ended.exit_code) == ("", "oh\n", 4)


async def test_broken_connection_is_not_taken_for_the_end_of_the_output(
    cluster: AdminCluster, scratch: ScratchNamespace, node: str
) -> None:
    await scratch.pod("cut", nodeName=node)
    got = Got()
    with pytest.raises(OutcomeUnknown):
        await stream(cluster, scratch, got.take, "true", pod="cut")
    assert got.output == b"so far"


async def test_silent_command_has_its_own_timeout(
    cluster: AdminCluster, scratch: ScratchNamespace, node: str
) -> None:
    await scratch.pod("silent", nodeName=node)
    got = Got()
    with pytest.raises(OutcomeUnknown, match="no answer in time"):
        await stream(cluster, scratch, got.take, "true", pod="silent", silence=0.5)
    assert got.output == b"so far"


async def test_a_command_that_goes_on_for_too_long_is_not_waited_for(
    cluster: AdminCluster, scratch: ScratchNamespace, node: str
) -> None:
    """The sink takes its time, so that there is always something to read: the limit holds all the same."""
    await scratch.pod(nodeName=node)

    async def slowly(chunk: bytes) -> None:
        await asyncio.sleep(0.6)

    with pytest.raises(OutcomeUnknown, match="no answer in time"):
        await cluster.stream(
            scratch.namespace,
            "p",
            "main",
            ["sh", "-c", "echo a; echo b >&2"],
            slowly,
            seconds=0.5,
            silence=30,
        )


async def test_an_error_of_the_sink_arrives_as_it_is(
    cluster: AdminCluster, scratch: ScratchNamespace, node: str
) -> None:
    """A full disk and a broken connection both raise OSError, and must not be confused."""
    await scratch.pod(nodeName=node)

    async def full(chunk: bytes) -> None:
        raise OSError(28, "No space left on device")

    with pytest.raises(OSError, match="No space left"):
        await stream(cluster, scratch, full, "echo", "x")


async def test_a_command_is_sent_once_though_its_connection_breaks_before_an_answer() -> None:
    """The command may have started: if aiohttp sent it again, it would run twice."""
    sent: list[str] = []

    async def break_it(request: web.BaseRequest) -> web.Response:
        sent.append(request.path)
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    async with RawTestServer(break_it) as server:
        cluster = KubernetesCluster(Configuration(host=f"http://{server.host}:{server.port}"))
        try:
            with pytest.raises(OutcomeUnknown):
                await cluster.execute("n", "p", "main", ["true"], seconds=10)
        finally:
            await cluster.close()
    assert sent == ["/api/v1/namespaces/n/pods/p/exec"]


async def test_exec_in_a_missing_pod_counts_as_not_started(
    cluster: AdminCluster, scratch: ScratchNamespace
) -> None:
    with pytest.raises(NotStarted):
        await stream(cluster, scratch, Got().take, "true", pod="none")
