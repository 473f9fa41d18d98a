"""Who the worker is, as an API server behind a proxy sees it: for requests and commands, today and after a renewal.

A small server stands for the API server: it notes who asks, and refuses whom it does not know.
"""

import json
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trustme
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from kubernetes.aio.config import incluster_config

from replace_etcd.kubernetes.client import credentials
from replace_etcd.kubernetes.client.admin_cluster import ConfigException, connect
from replace_etcd.kubernetes.client.kubeconfig import read_kubeconfig
from replace_etcd.models.errors import NotStarted, OutcomeUnknown, Unauthenticated, Unreachable

NAME = "kube.proxy.example"  # in the certificate only
PLUGIN = """#!/bin/sh
n=$(cat count 2>/dev/null || echo 0); n=$((n + 1)); echo $n >count
test -e closed && { echo "please log in again" >&2; exit 3; }
echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "'$WHO-$n'"}}'
"""


class Server:
    """A server that answers below a path prefix, to known clients only."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.url = ""
        self.authority = ""
        self.known: Callable[[str], bool] = lambda _: True
        self.asked: list[tuple[str, str]] = []
        self.issued = 0

    async def answer(self, request: web.BaseRequest) -> web.Response:
        who = request.headers.get("Authorization", "").removeprefix("Bearer ")
        if "openid" in request.path:
            return web.json_response({"token_endpoint": f"{self.url}/token"})
        if request.path.endswith("/token"):
            old = (await request.post())["refresh_token"]
            assert old == f"refresh-{self.issued}", "each refresh token is accepted once"
            self.issued += 1
            return web.json_response(
                {"id_token": f"id-{self.issued}", "refresh_token": f"refresh-{self.issued}"}
            )
        self.asked.append((who, request.path))
        if not self.known(who):
            return web.json_response({"message": "Unauthorized"}, status=401)
        if "/exec" in request.path:
            return web.json_response({"message": "no pod p"}, status=404)
        return web.json_response({"gitVersion": "v1.34.4"})

    def kubeconfig(self, user: dict[str, Any], **cluster: Any) -> str:
        """A kubeconfig for this server, in a directory that is not the working directory."""
        content = {
            "clusters": [
                {"name": "c", "cluster": {"server": self.url, "certificate-authority": "ca.crt", **cluster}}
            ],
            "users": [{"name": "ann", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "ann"}}],
            "current-context": "x",
        }
        file = self.directory / "kubeconfig"
        file.write_text(yaml.safe_dump(content))
        return str(file)

    async def seen(self, kubeconfig: str, *steps: Callable[[], object]) -> list[str]:
        """Who a command and a request came from, before and after each step."""
        cluster = await connect(kubeconfig, None)
        self.asked.clear()
        try:
            for step in (lambda: None, *steps):
                step()
                with pytest.raises(NotStarted, match="refused with 404: no pod p"):
                    await cluster.execute("n", "p", "main", ["true"], seconds=10)
                await cluster.version()
        finally:
            await cluster.close()
        return [who for who, _ in self.asked]


@asynccontextmanager
async def serving(directory: Path, answer: Any) -> AsyncIterator[str]:
    """Serve with TLS, and yield the URL; the authority is in `ca.crt`."""
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(NAME, "127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(directory / "ca.crt")
    running = RawTestServer(answer)
    await running.start_server(ssl=context)
    try:
        yield f"https://127.0.0.1:{running.port}"
    finally:
        await running.close()


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    made = Server(tmp_path)
    async with serving(tmp_path, made.answer) as made.url:
        yield made


async def test_no_credentials_are_sent_over_plain_http_and_the_refusal_says_so(server: Server) -> None:
    async with RawTestServer(server.answer) as plain:
        server.url = f"http://{plain.host}:{plain.port}"
        kubeconfig = server.kubeconfig({"token": "secret"})
        assert await server.seen(kubeconfig) == ["", ""]
        server.known = bool
        cluster = await connect(kubeconfig, None)
        with pytest.raises(Unauthenticated, match=r"no credentials are sent over plain HTTP; .* https://"):
            await cluster.version()
        await cluster.close()


async def test_the_name_in_the_certificate_and_the_path_hold_for_commands_too(server: Server) -> None:
    server.url += "/v1/cluster/"
    options = {"certificate-authority": "ca.crt", "tls-server-name": NAME}
    await server.seen(server.kubeconfig({"token": "t"}, **options))
    paths = ["/v1/cluster/api/v1/namespaces/n/pods/p/exec", "/v1/cluster/version"]
    assert [path for _, path in server.asked] == paths
    cluster = await connect(
        server.kubeconfig({"token": "t"}, **options | {"tls-server-name": "x.example"}), None
    )
    with pytest.raises(Unreachable, match=r"x\.example"):
        await cluster.version()
    with pytest.raises(OutcomeUnknown, match=r"x\.example"):
        await cluster.execute("n", "p", "main", ["true"], seconds=10)
    await cluster.close()


async def test_the_token_of_the_pod_is_read_again(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kubelet replaces it every hour or so."""
    host, port = server.url.removeprefix("https://").split(":")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", host)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", port)
    token = server.directory / "token"
    monkeypatch.setattr(incluster_config, "SERVICE_TOKEN_FILENAME", str(token))
    monkeypatch.setattr(incluster_config, "SERVICE_CERT_FILENAME", str(server.directory / "ca.crt"))
    token.write_text("one")

    def renewed() -> None:
        token.write_text("two")
        server.known = lambda who: who == "two"

    assert await server.seen("", renewed) == ["one", "one", "one", "two", "two"]


async def test_a_token_file_is_read_again_after_a_401(server: Server) -> None:
    token = server.directory / "token"
    token.write_text("one\n")
    kubeconfig = server.kubeconfig({"tokenFile": "token"})

    def renewed() -> None:
        token.write_text("two\n")
        server.known = lambda who: who == "two"

    assert await server.seen(kubeconfig, renewed) == ["one", "one", "one", "two", "two"]


async def test_a_token_that_a_login_writes_into_the_kubeconfig_is_found(server: Server) -> None:
    kubeconfig = server.kubeconfig({"token": "one"})

    def renewed() -> None:
        server.kubeconfig({"token": "two"})
        server.known = lambda who: who == "two"

    assert await server.seen(kubeconfig, renewed) == ["one", "one", "one", "two", "two"]


async def test_a_kubeconfig_that_is_being_written_does_not_make_it_anonymous(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An API server may answer a request without credentials with 403, which is final."""
    monkeypatch.setattr(credentials, "PAUSE_SECONDS", 0)
    kubeconfig = server.kubeconfig({"token": "one"})

    def emptied() -> None:
        (server.directory / "kubeconfig").write_text("")
        server.known = lambda _: False

    def written() -> None:
        server.kubeconfig({"token": "two"})
        server.known = lambda who: who == "two"

    cluster = await connect(kubeconfig, None)
    emptied()
    with pytest.raises(Unauthenticated, match=r"user ann has no credentials in .*/kubeconfig any more"):
        await cluster.version()
    written()
    await cluster.version()
    await cluster.close()
    assert [who for who, _ in server.asked] == ["one", "one", "two"]


def plugin(server: Server, **more: Any) -> dict[str, Any]:
    script = server.directory / "login.sh"
    script.write_text(f"#!/bin/sh\ncd {server.directory}\n" + PLUGIN)
    script.chmod(0o700)
    version = "client.authentication.k8s.io/v1"
    variables = [{"name": "WHO", "value": "ann"}]
    return {"exec": {"apiVersion": version, "command": "./login.sh", "env": variables, **more}}


async def test_plugin_is_run_again_after_a_401_and_its_error_is_reported(server: Server) -> None:
    kubeconfig = server.kubeconfig(plugin(server))

    def renewed() -> None:
        server.known = lambda who: who != "ann-1"

    assert await server.seen(kubeconfig, renewed) == ["ann-1", "ann-1", "ann-1", "ann-2", "ann-2"]
    cluster = await connect(kubeconfig, None)
    server.known = lambda _: False
    (server.directory / "closed").touch()
    try:
        with pytest.raises(Unauthenticated, match="of user ann failed: exit code 3: please log in again"):
            await cluster.version()
    finally:
        await cluster.close()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
async def test_oidc_tokens_are_renewed_and_written_back(server: Server, encoding: str) -> None:
    config = {
        "idp-issuer-url": server.url,
        "idp-certificate-authority": "ca.crt",
        "client-id": "k8s",
        "refresh-token": "refresh-0",
        "id-token": "id-0",
    }
    kubeconfig = server.kubeconfig({"auth-provider": {"name": "oidc", "config": config}})
    file = read_kubeconfig(kubeconfig).files[0]
    text = file.read_text()
    file.write_bytes(text.encode(encoding))

    def refused() -> None:
        server.known = lambda who: who == "id-1"

    assert await server.seen(kubeconfig, refused) == ["id-0", "id-0", "id-0", "id-1", "id-1"]
    kept = read_kubeconfig(kubeconfig).users["ann"].values["auth-provider"]
    assert kept["config"] == config | {"refresh-token": "refresh-1", "id-token": "id-1"}
    renewed = text.replace("refresh-0", "refresh-1").replace("id-0", "id-1")
    assert file.read_bytes() == renewed.encode(encoding)


@pytest.mark.parametrize(
    ("user", "sentence"),
    [
        (
            {"exec": {"command": "no-such-login", "installHint": "see example.com"}},
            "plugin no-such-login of user ann is not installed where replace-etcd runs: install it.*see example.com",
        ),
        ({"exec": {"command": "true", "interactiveMode": "Always"}}, "needs a terminal"),
        (
            {"exec": {"command": "true", "env": [{"key": "A"}]}},
            "not written as kubectl expects it .KeyError: 'name'",
        ),
        ({"exec": {"command": "true"}}, "did not print an ExecCredential"),
        ({"tokenFile": "none"}, "token file .*/none cannot be read"),
        ({"client-certificate": "none"}, "client-certificate of ann cannot be read"),
        ({"auth-provider": {"name": "oidc"}}, "there is no refresh-token: log in again"),
        ({"auth-provider": {"name": "azure"}}, "use its exec plugin"),
    ],
)
async def test_unusable_credentials_are_reported_at_startup(
    server: Server, user: dict[str, Any], sentence: str
) -> None:
    with pytest.raises(ConfigException, match=sentence):
        await connect(server.kubeconfig(user), None)


async def test_missing_credentials_are_reported_even_if_the_version_is_public(server: Server) -> None:
    what = (
        'selfsubjectaccessreviews.authorization.k8s.io is forbidden: User "system:anonymous" cannot create it'
    )

    async def answer(request: web.BaseRequest) -> web.Response:
        if request.path == "/version":
            return web.json_response({"gitVersion": "v1.34.4"})
        if "Authorization" in request.headers:
            return web.json_response({"status": {"allowed": False}})
        return web.json_response({"reason": "Forbidden", "message": what}, status=403)

    async with serving(server.directory, answer) as server.url:
        known = await connect(server.kubeconfig({"token": "known"}), None)
        assert await known.version_for_identity() == "v1.34.4"
        await known.close()
        nobody = await connect(server.kubeconfig({}), None)
        with pytest.raises(Unauthenticated, match="names no user with credentials; add one"):
            await nobody.version_for_identity()
        await nobody.close()


async def test_user_can_impersonate_another_user(server: Server) -> None:
    headers: dict[str, list[str]] = {}

    async def note(request: web.BaseRequest) -> web.Response:
        headers.update({key: request.headers.getall(key) for key in request.headers if "Impersonate" in key})
        return web.Response(text=json.dumps({"gitVersion": ""}))

    async with serving(server.directory, note) as server.url:
        cluster = await connect(server.kubeconfig({"as": "ops", "as-groups": ["a", "b"]}), None)
        await cluster.version()
        await cluster.close()
    assert headers == {"Impersonate-User": ["ops"], "Impersonate-Group": ["a", "b"]}
