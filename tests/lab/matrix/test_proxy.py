"""The proxy: each fault looks to the worker's own client like the thing it stands for, and takes effect or not."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from lab.control_plane import ControlPlane
from lab.kubeconfig import read_kubeconfig
from lab.pki import AdminPki
from replace_etcd.kubernetes.cluster import CONFIG_MAP, AdminCluster
from replace_etcd.models.errors import (
    ClusterError,
    Conflict,
    Forbidden,
    NotStarted,
    OutcomeUnknown,
    Unreachable,
)
from tests.support.faults.proxy import (
    Act,
    Held,
    Proxy,
    Rule,
    answers,
    drop_in_the_middle,
    lose_the_answer,
    namespace_of,
    on,
    reset,
)
from tests.support.faults.worker_process import connected
from tests.support.lab.control_plane import client, pki, run_control_plane, scratch
from tests.support.lab.node_agent import NodeAgent
from tests.support.lab.scratch_namespace import ScratchNamespace

pytestmark = pytest.mark.tier("ci")

__all__ = ["client", "pki", "scratch"]

WITHIN = 30.0


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory: pytest.TempPathFactory, pki: AdminPki) -> Iterator[ControlPlane]:
    """The proxy is the same for both control planes: one is enough."""
    with run_control_plane("simulated", tmp_path_factory.mktemp("proxied"), pki) as started:
        yield started


@pytest.fixture
async def proxy(control_plane: ControlPlane) -> AsyncIterator[Proxy]:
    async with Proxy(read_kubeconfig(control_plane.kubeconfig)) as running:
        yield running


@asynccontextmanager
async def through(proxy: Proxy, activity: str = "a_step") -> AsyncIterator[AdminCluster]:
    """The worker's own client, through the proxy."""
    cluster = connected(proxy.address(activity))
    try:
        yield cluster
    finally:
        await cluster.close()


def config_map(scratch: ScratchNamespace, name: str = "c") -> dict[str, object]:
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": scratch.namespace},
    }


def rule(
    proxy: Proxy, scratch: ScratchNamespace, act: Act, method: str = "POST", times: int | None = 1
) -> Rule:
    made = Rule(on(method=method), act, times)
    proxy.rules[scratch.namespace] = [made]
    return made


async def created(scratch: ScratchNamespace, name: str = "c") -> bool:
    return await scratch.client.find("configmaps", name, scratch.namespace) is not None


async def test_without_a_rule_everything_passes(proxy: Proxy, scratch: ScratchNamespace) -> None:
    async with through(proxy) as cluster:
        made = await cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace)
        assert await cluster.get(CONFIG_MAP, "c", scratch.namespace) == made
        found = await cluster.wait_for(
            CONFIG_MAP, "c", scratch.namespace, lambda o: o is not None, seconds=10
        )
        assert found == made
        assert [o["metadata"]["name"] for o in await cluster.find(CONFIG_MAP, scratch.namespace)] == ["c"]


@pytest.mark.parametrize(
    ("status", "error"), [(500, ClusterError), (409, Conflict), (403, Forbidden), (429, ClusterError)]
)
async def test_proxy_answers_instead_of_the_api_server(
    proxy: Proxy, scratch: ScratchNamespace, status: int, error: type[ClusterError]
) -> None:
    met = rule(proxy, scratch, answers(status))
    async with through(proxy) as cluster:
        with pytest.raises(error) as caught:
            await cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace)
        assert caught.value.status == status
        assert not await created(scratch)
        await cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace)
    assert met.met == 1


async def test_proxy_without_kubelets_answers_for_logs(control_plane, scratch):
    async def no_output(*_):
        return {}

    async with (
        Proxy(read_kubeconfig(control_plane.kubeconfig), no_output) as proxy,
        through(proxy) as cluster,
    ):
        with pytest.raises(ClusterError, match="keep no logs"):
            await cluster.read_log(scratch.namespace, "pod", "etcd", lines=1)


async def test_a_busy_server_says_when_to_ask_again(proxy: Proxy, scratch: ScratchNamespace) -> None:
    met = rule(proxy, scratch, answers(429, retry_after=1))
    async with through(proxy) as cluster:
        await cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace)
    assert met.met == 1
    assert await created(scratch)


async def test_reset_request_has_no_effect(proxy: Proxy, scratch: ScratchNamespace) -> None:
    rule(proxy, scratch, reset)
    async with through(proxy) as cluster:
        with pytest.raises(Unreachable):
            await cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace)
    assert not await created(scratch)


async def test_a_lost_answer_leaves_its_effect(proxy: Proxy, scratch: ScratchNamespace) -> None:
    rule(proxy, scratch, lose_the_answer)
    async with through(proxy) as cluster:
        with pytest.raises(Unreachable):
            await cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace)
    assert await created(scratch)


async def test_held_request_takes_effect_on_release_after_its_client_has_gone(
    proxy: Proxy, scratch: ScratchNamespace
) -> None:
    held = Held()
    rule(proxy, scratch, held)
    async with through(proxy) as cluster:
        create = asyncio.create_task(cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace))
        await asyncio.wait_for(held.arrived.wait(), WITHIN)
        create.cancel()
        await asyncio.gather(create, return_exceptions=True)
    assert not await created(scratch)
    held.release()
    await asyncio.wait_for(held.finished.wait(), WITHIN)
    assert await created(scratch)


async def test_a_held_request_can_be_lost(proxy: Proxy, scratch: ScratchNamespace) -> None:
    held = Held()
    rule(proxy, scratch, held)
    held.lose()
    async with through(proxy) as cluster:
        with pytest.raises(Unreachable):
            await cluster.create(CONFIG_MAP, config_map(scratch), scratch.namespace)
    assert not await created(scratch)


async def test_a_rule_is_for_one_namespace_one_activity_and_the_nth_request(
    proxy: Proxy, scratch: ScratchNamespace
) -> None:
    proxy.rules[scratch.namespace] = [Rule(on("a_step", "POST", r"/configmaps(\?|$)", nth=2), answers(500))]
    proxy.rules["elsewhere"] = [Rule(on(), answers(500), times=None)]
    async with through(proxy, "another_step") as other:
        await other.create(CONFIG_MAP, config_map(scratch, "c0"), scratch.namespace)
    async with through(proxy) as cluster:
        await cluster.create(CONFIG_MAP, config_map(scratch, "c1"), scratch.namespace)
        with pytest.raises(ClusterError):
            await cluster.create(CONFIG_MAP, config_map(scratch, "c2"), scratch.namespace)


@pytest.fixture
async def pod(scratch: ScratchNamespace, pki: AdminPki) -> AsyncIterator[str]:
    """A pod whose commands really run."""
    async with NodeAgent(pki) as agent:
        node = await scratch.node()
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": agent.port}},
        }
        await scratch.client.patch("nodes", node, {"status": status}, subresource="status")
        await scratch.pod(nodeName=node)
        yield "p"


async def test_exec_passes_through_the_proxy(proxy: Proxy, scratch: ScratchNamespace, pod: str) -> None:
    async with through(proxy) as cluster:
        command = ["sh", "-c", "echo a b; echo c >&2; exit 3"]
        answer = await cluster.execute(scratch.namespace, pod, "main", command, seconds=WITHIN)
        assert (answer.stdout, answer.stderr, answer.exit_code) == ("a b\n", "c\n", 3)
        with pytest.raises(NotStarted, match='pods "nobody" not found'):
            await cluster.execute(scratch.namespace, "nobody", "main", command, seconds=WITHIN)


@pytest.mark.parametrize("act", [lose_the_answer, drop_in_the_middle])
async def test_a_command_whose_connection_is_lost_acts_all_the_same(
    proxy: Proxy, scratch: ScratchNamespace, pod: str, tmp_path: Path, act: Act
) -> None:
    rule(proxy, scratch, act, "GET")
    mark = tmp_path / "mark"
    async with through(proxy) as cluster:
        with pytest.raises(OutcomeUnknown):
            await cluster.execute(scratch.namespace, pod, "main", ["touch", str(mark)], seconds=WITHIN)
        async with asyncio.timeout(WITHIN):
            while not mark.exists():  # noqa: ASYNC110 - only the file tells
                await asyncio.sleep(0.02)


async def test_a_command_that_is_refused_at_the_handshake_never_starts(
    proxy: Proxy, scratch: ScratchNamespace, pod: str, tmp_path: Path
) -> None:
    rule(proxy, scratch, answers(403), "GET")
    mark = tmp_path / "mark"
    async with through(proxy) as cluster:
        with pytest.raises(NotStarted):
            await cluster.execute(scratch.namespace, pod, "main", ["touch", str(mark)], seconds=WITHIN)
    assert not mark.exists()


@pytest.mark.parametrize(
    ("path", "namespace"),
    [
        ("/api/v1/namespaces/n/pods/p", "n"),
        ("/apis/onprem.cluster.gke.io/v1alpha1/namespaces/n-gke-onprem-mgmt/onpremuserclusters/n", "n"),
        ("/api/v1/nodes/n.node", "n"),
        ("/api/v1/pods?fieldSelector=spec.nodeName%3Dn.node", "n"),
        ("/version", ""),
    ],
)
def test_the_namespace_is_read_from_the_request(path: str, namespace: str) -> None:
    assert namespace_of(path) == namespace
