"""How the client handles an API server's 401 Unauthorized, 429 Too Many Requests and 410 Gone."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from lab.control_plane import ControlPlane
from lab.kube_client import KubeClient
from lab.kubeconfig import write_kubeconfig
from lab.pki import AdminPki
from replace_etcd.kubernetes.client import api_server
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.kubernetes.cluster import CONFIG_MAP, POD, AdminCluster
from replace_etcd.models.errors import ClusterError, NotStarted, Unauthenticated
from tests.support.kubernetes.busy_api_server import too_busy_for
from tests.support.lab.scratch_namespace import ScratchNamespace

pytestmark = pytest.mark.tier("ci")

RBAC = "rbac.authorization.k8s.io"
ONLY_REAL = pytest.mark.needs("kubernetes")


@asynccontextmanager
async def connected(
    control_plane: ControlPlane, pki: AdminPki, directory: Path, name: str, **certificate: Any
) -> AsyncIterator[AdminCluster]:
    """The product's own connection, as somebody with a certificate of this kind."""
    path = directory / name
    write_kubeconfig(path, server=control_plane.url, ca=pki.ca, client=pki.client(name, **certificate))
    made = await connect(str(path), None)
    try:
        yield made
    finally:
        await made.close()


async def test_expired_certificate_is_reported_in_one_sentence(
    control_plane: ControlPlane, pki: AdminPki, tmp_path: Path
) -> None:
    """The error is retryable, unlike a missing right: the certificate may be renewed."""
    late = connected(control_plane, pki, tmp_path, "late", lifetime=timedelta(seconds=-1))
    async with late as cluster:
        with pytest.raises(Unauthenticated) as caught:
            await cluster.get(POD, "p", "default")
        with pytest.raises(NotStarted, match=r"refused with 401.*certificate \(late\) expired"):
            await cluster.execute("default", "p", "main", ["true"], seconds=5)
    sentence = str(caught.value)
    assert "its client certificate (late) expired 20" in sentence
    assert sentence.endswith(f"renew it in {tmp_path / 'late'}")


@ONLY_REAL
@pytest.mark.tier("all")
async def test_busy_server_is_retried_after_its_retry_after(
    control_plane: ControlPlane,
    pki: AdminPki,
    client: KubeClient,
    scratch: ScratchNamespace,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """This 429 must not be mistaken for an eviction that a PDB denies."""
    monkeypatch.setattr(api_server, "REQUEST_SECONDS", 5.0 + api_server.ANSWER_SECONDS)
    user = scratch.unique("busy")
    await _may_do_everything(client, scratch, user)
    pod = await scratch.pod(nodeName="somewhere")
    async with connected(control_plane, pki, tmp_path, user) as cluster:
        async with asyncio.timeout(30):
            while not await cluster.permitted("create", "", "configmaps", scratch.namespace):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        async with too_busy_for(client, scratch.unique("no-seat"), user):
            await _until_busy(cluster, scratch)
            with pytest.raises(ClusterError, match="429 : Too many requests, please try again later"):
                await cluster.evict(scratch.namespace, "p", uid=pod["metadata"]["uid"], dry_run=True)
            manifest = {"metadata": {"name": "patient"}}
            asked = asyncio.create_task(cluster.create(CONFIG_MAP, manifest, scratch.namespace))
            done, _ = await asyncio.wait({asked}, timeout=1)
            assert not done
        assert (await asked)["metadata"]["name"] == "patient"


async def _may_do_everything(client: KubeClient, scratch: ScratchNamespace, user: str) -> None:
    scratch.own("clusterrolebindings", user)
    reference = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "cluster-admin"}
    subject = {"apiGroup": RBAC, "kind": "User", "name": user}
    body = {"metadata": {"name": user}, "roleRef": reference, "subjects": [subject]}
    await client.create("clusterrolebindings", body)


async def _until_busy(cluster: AdminCluster, scratch: ScratchNamespace) -> None:
    """Wait until the new rules are in effect: a request then gets no response within a second."""
    async with asyncio.timeout(60):
        while True:
            try:
                await asyncio.wait_for(cluster.find(POD, scratch.namespace), 0.7)
            except TimeoutError:
                return
            await asyncio.sleep(0.05)


async def test_expired_watch_is_restarted(
    control_plane: ControlPlane, scratch: ScratchNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On 410 Gone, as a status or as the first event, the object is read again and nothing fails."""
    cluster = await connect(str(control_plane.kubeconfig), None)
    send = cluster._server._send
    late: list[str] = []

    async def of_the_first_version(
        method: str, path: str, query: dict[str, str], *rest: Any, **options: Any
    ) -> Any:
        if "watch" in (query or {}) and not late:
            late.append(path)
            query = query | {"resourceVersion": "1"}
            await scratch.create("configmaps", {"metadata": {"name": "c"}, "data": {"a": "1"}})
        return await send(method, path, query, *rest, **options)

    monkeypatch.setattr(cluster._server, "_send", of_the_first_version)
    try:
        found = await cluster.wait_for(
            CONFIG_MAP, "c", scratch.namespace, lambda obj: obj is not None, seconds=20
        )
    finally:
        await cluster.close()
    assert late
    assert found is not None
    assert found["data"] == {"a": "1"}
