"""An admin cluster behind `ssh -D`: requests and commands go by a SOCKS5 proxy, which alone knows the server's name."""

import json
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import trustme
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from lab.control_plane import ControlPlane
from replace_etcd.kubernetes.client.admin_cluster import ConfigException, connect
from replace_etcd.models.errors import OutcomeUnknown, Unreachable
from tests.support.kubernetes.exec_node import node
from tests.support.lab.kubectl import Kubectl
from tests.support.lab.scratch_namespace import ScratchNamespace
from tests.support.network.socks_server import SocksServer

__all__ = ["node"]

HIDDEN = "api.admin.example"  # only the proxy knows it
IN_CERTIFICATE = "kubernetes.default.svc"
OTHER = "other.invalid"


async def answer(request: web.BaseRequest) -> web.StreamResponse:
    """As an API server, to a request and to an exec."""
    if "/exec" not in request.path:
        return web.json_response({"gitVersion": "v1.34.4"})
    socket = web.WebSocketResponse(protocols=["v4.channel.k8s.io"])
    await socket.prepare(request)
    await socket.send_bytes(b"\x01hello")
    await socket.send_bytes(b"\x03" + json.dumps({"status": "Success"}).encode())
    await socket.close()
    return socket


@pytest.fixture
async def port(tmp_path: Path) -> AsyncIterator[int]:
    """A TLS server, whose authority is in `ca.crt`."""
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(HIDDEN).configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.crt")
    server = RawTestServer(answer)
    await server.start_server(ssl=context)
    yield server.port
    await server.close()


def kubeconfig(directory: Path, proxy: str, user: Any = None, **cluster: Any) -> Path:
    cluster = {"server": f"https://{HIDDEN}:6443", "proxy-url": proxy, **cluster}
    content = {
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "u", "user": user or {"token": "t"}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "x",
    }
    file = directory / "by-socks"
    file.write_text(yaml.safe_dump(content))
    return file


async def said(file: Path, namespace: str = "n") -> str:
    """The output of a command in a pod, after a request."""
    cluster = await connect(str(file), None)
    try:
        await cluster.version()
        return (await cluster.execute(namespace, "p", "main", ["echo", "hello"], seconds=10)).stdout
    finally:
        await cluster.close()


async def test_requests_and_commands_go_by_the_proxy_and_the_certificate_is_checked(
    port: int, tmp_path: Path
) -> None:
    options = {"certificate-authority": "ca.crt"}
    async with SocksServer({HIDDEN: port, OTHER: port}, login=("ann", "p@ss")).running() as socks:
        proxy = f"socks5://ann:p%40ss@{socks.address}"
        assert await said(kubeconfig(tmp_path, proxy, **options)) == "hello"
        assert socks.asked == [HIDDEN, HIDDEN]
        cluster = await connect(
            str(kubeconfig(tmp_path, proxy, server=f"https://{OTHER}:6443", **options)), None
        )
        with pytest.raises(Unreachable, match=f"not valid for '{OTHER}'"):
            await cluster.version()
        with pytest.raises(OutcomeUnknown, match=f"not valid for '{OTHER}'"):
            await cluster.execute("n", "p", "main", ["true"], seconds=10)
        await cluster.close()


@pytest.mark.parametrize(
    ("login", "ports", "why"),
    [
        (("ann", "secret"), {}, "Username and password authentication failure"),
        (None, {}, "Connection refused by destination host"),
    ],
)
async def test_error_of_the_proxy_is_reported(
    tmp_path: Path, login: tuple[str, str] | None, ports: dict[str, int], why: str
) -> None:
    async with SocksServer(ports, login).running() as socks:
        file = kubeconfig(tmp_path, f"socks5://ann:wrong@{socks.address}")
        with pytest.raises(Unreachable, match=f"{HIDDEN}.*SOCKS proxy: {why}"):
            await said(file)


async def test_server_name_that_the_proxy_would_ignore_is_refused(tmp_path: Path) -> None:
    async with SocksServer({}).running() as socks:
        file = kubeconfig(tmp_path, f"socks5://{socks.address}", **{"tls-server-name": OTHER})
        with pytest.raises(ConfigException, match=r"tls-server-name cannot be checked .* `ssh -L`"):
            await said(file)
        assert socks.asked == []


async def test_another_kind_of_proxy_is_refused_at_the_start(tmp_path: Path) -> None:
    with pytest.raises(ConfigException, match=r"\(ftp://x\): it has to begin with http://, .* or socks5://"):
        await connect(str(kubeconfig(tmp_path, "ftp://x")), None)


@pytest.mark.tier("ci")
@pytest.mark.needs("kubectl")
async def test_kubectl_and_the_product_reach_the_same_pod(
    control_plane: ControlPlane, scratch: ScratchNamespace, node: str, tmp_path: Path
) -> None:
    await scratch.pod(nodeName=node)
    found = yaml.safe_load(control_plane.kubeconfig.read_text())
    cluster, user = found["clusters"][0]["cluster"], found["users"][0]["user"]
    port = int(cluster["server"].rpartition(":")[2])
    async with SocksServer({IN_CERTIFICATE: port}).running() as socks:
        options = {"certificate-authority-data": cluster["certificate-authority-data"]}
        options["server"] = f"https://{IN_CERTIFICATE}:6443"
        file = kubeconfig(tmp_path, f"socks5://{socks.address}", user, **options)
        kubectl = Kubectl(file, scratch.namespace, tmp_path)
        assert await kubectl("exec", "p", "--", "echo", "hello") == "hello\n"
        assert set(socks.asked) == {IN_CERTIFICATE}
        socks.asked.clear()
        assert await said(file, scratch.namespace) == "hello\n"
        assert set(socks.asked) == {IN_CERTIFICATE}
