"""In Docker Compose, only a holder of the credentials reads, starts or answers a run.

Each port is tried at the container's address, which is also where an engine forwards a published port to.
"""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.support.repository.compose import environment_of
from tests.support.repository.compose_host import API_OWNER, CONTAINER, OWNER, STRANGER, Host, running_compose

pytestmark = [pytest.mark.tier("ci"), pytest.mark.needs("caddy", "curl", "mounts", "namespaces")]

RUN = "replace-etcd.user-cluster-1"
START = "temporal workflow start --fail-existing --type ReplaceEtcdReplica --task-queue replace-etcd --workflow-id"
WORKFLOWS = "api/v1/namespaces/default/workflows"
NEW_RUN = shlex.quote(json.dumps({"workflowType": {"name": "Any"}, "taskQueue": {"name": "any"}}))
STATUS = "curl --silent --output /dev/null --write-out '%{http_code}'"
NO_ANSWER = "000"
WORKERS_CHECK = """
import asyncio
from replace_etcd.temporal import access_control, service

async def check():
    await access_control.require(await service.connect())

asyncio.run(check())
"""
OWN_CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -subj '/CN=replace-etcd client' -keyout ~/key -out ~/crt"
)


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    with running_compose() as running:
        started = running.as_service("temporal-namespace", *START.split(), RUN)
        subprocess.run(started, check=True)
        running.run(STRANGER, OWN_CERTIFICATE).check_returncode()
        yield running


def http_requests(url: str, options: str = "") -> str:
    """Return a script that reads, starts and answers a run, and prints the status of each request."""
    requests = (
        f"{url}/{WORKFLOWS}",
        f"{url}/{WORKFLOWS}/new --data {NEW_RUN}",
        f"{url}/{WORKFLOWS}/new/signal/approve --data {{}}",
    )
    return "\n".join(f"{STATUS} {options} {request} || true; echo" for request in requests)


def password(host: Host) -> str:
    return host.run(OWNER, host.lines_for("Web UI")).stdout.strip().removeprefix("WEB_UI_PASSWORD=")


def test_only_the_proxies_listen_beyond_the_loopback(host: Host) -> None:
    assert host.ports() == {7233, 7243, 8080}
    assert 2019 not in host.ports(with_loopback=True), "Caddy's own API is off"


def test_a_stranger_can_read_no_copy_of_a_credential(host: Host) -> None:
    secrets = [*host.folder.glob("*/*credentials/*.key"), host.checkout / ".env"]
    assert {file.name for file in secrets} == {".env", "client.key", "server.key"}
    for file in secrets:
        assert "Permission denied" in host.run(STRANGER, f"cat {shlex.quote(str(file))}").stderr


@pytest.mark.parametrize(
    "options",
    [
        pytest.param("", id="plain text"),
        pytest.param("--tls --tls-disable-host-verification", id="no certificate"),
        pytest.param("--tls-disable-host-verification --tls-cert-path ~/crt --tls-key-path ~/key", id="own"),
    ],
)
def test_grpc_refuses_a_stranger(host: Host, options: str) -> None:
    for command in (
        "temporal workflow list",
        f"{START} new",
        f"temporal workflow signal -w {RUN} --name approve",
    ):
        done = host.run(STRANGER, f"{command} --address {CONTAINER}:7233 {options}")
        assert done.returncode == 1
        assert "failed reaching server" in done.stderr


@pytest.mark.parametrize(
    ("scheme", "options", "status"),
    [
        ("http", "", "400"),
        ("https", "--insecure", NO_ANSWER),
        ("https", "--insecure --cert ~/crt --key ~/key", NO_ANSWER),
    ],
)
def test_the_http_api_refuses_a_stranger(host: Host, scheme: str, options: str, status: str) -> None:
    done = host.run(STRANGER, http_requests(f"{scheme}://{CONTAINER}:7243", options))
    assert done.stdout.split() == [status] * 3


@pytest.mark.parametrize("options", ["", "--user admin:", "--user admin:guess", "--oauth2-bearer any"])
def test_the_web_ui_refuses_a_stranger(host: Host, options: str) -> None:
    assert (
        host.run(STRANGER, http_requests(f"http://{CONTAINER}:8080", options)).stdout.split() == ["401"] * 3
    )


@pytest.mark.parametrize("site", ["cross-site", "same-site"])
def test_another_page_cannot_use_the_password_that_a_browser_remembers(host: Host, site: str) -> None:
    browser = f"--user admin:{password(host)} -H 'Origin: http://127.0.0.1:9999' -H 'Sec-Fetch-Site: {site}'"
    _, start, answer = host.run(OWNER, http_requests("http://127.0.0.1:8080", browser)).stdout.split()
    assert {start, answer} <= {"400", "403"}


def test_the_web_ui_works_with_the_password(host: Host) -> None:
    browser = f"--user admin:{password(host)} --cookie _csrf=token -H 'X-CSRF-Token: token'"
    assert host.run(OWNER, http_requests("http://127.0.0.1:8080", browser)).stdout.split() == ["200"] * 3


def test_the_temporal_cli_works_with_the_printed_lines(host: Host) -> None:
    lines = host.lines_for("temporal CLI")
    answered = f"temporal workflow signal -w {RUN} --name approve; temporal workflow show -w {RUN}"
    assert "WorkflowExecutionSignaled" in host.run(OWNER, lines + answered).stdout
    assert "already running" in host.run(OWNER, f"{lines}{START} {RUN}").stderr, "the proxy passes errors on"


def test_our_command_line_works_with_the_printed_lines(host: Host) -> None:
    """Root runs it, because other users may be unable to reach this Python."""
    done = host.run(0, f"{host.lines_for('replace-etcd')}{sys.executable} -m replace_etcd.cli list")
    assert done.returncode == 0, done.stderr


def test_the_lines_for_tctl_name_a_credential_that_works(host: Host) -> None:
    """No registry has tctl, so the temporal CLI gets the values."""
    options = """--address "$TEMPORAL_CLI_ADDRESS" --namespace "$TEMPORAL_CLI_NAMESPACE" \
        --tls-ca-path "$TEMPORAL_CLI_TLS_CA" --tls-cert-path "$TEMPORAL_CLI_TLS_CERT" \
        --tls-key-path "$TEMPORAL_CLI_TLS_KEY" """
    assert (
        RUN
        in host.run(OWNER, f"{host.lines_for('tctl')}temporal workflow describe -w {RUN} {options}").stdout
    )


def test_the_http_api_works_with_the_printed_line(host: Host) -> None:
    done = host.run(OWNER, f"{host.lines_for('HTTP API').rstrip()}/{RUN}")
    assert json.loads(done.stdout)["workflowExecutionInfo"]["execution"]["workflowId"] == RUN


@pytest.mark.parametrize(("service", "user"), [("worker", OWNER), ("api", API_OWNER)])
def test_a_service_connects_as_its_own_user(host: Host, service: str, user: int) -> None:
    command = host.as_service(service, "sh", "-ec", f"id -u; temporal workflow describe -w {RUN}")
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout.split()[0]) == (0, str(user)), done.stderr


def test_the_worker_accepts_this_temporal_without_a_setting(host: Host) -> None:
    environment = environment_of("worker")
    assert "REPLACE_ETCD_TEMPORAL_IS_PROTECTED" not in environment
    names = [name for name in environment if re.match("TEMPORAL_(ADDRESS|TLS)", name)]
    settings = " ".join(f"{name}={host.mounted(environment[name])}" for name in names)
    done = host.run(0, f"{settings} {sys.executable} -c '{WORKERS_CHECK}'")
    assert done.returncode == 0, done.stderr


def test_the_server_stops_when_its_proxy_has_exited(host: Host) -> None:
    """A container that has lost its proxy would otherwise stay unreachable."""
    command = host.as_service("temporal", "sh", "/setup/behind-proxy.sh", "/missing", "sleep", "infinity")
    assert subprocess.run(command, capture_output=True, check=False, timeout=60).returncode != 0
