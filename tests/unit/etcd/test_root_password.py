"""`etcdctl` logs in as root with a password that only the container has. Tested against a real etcd."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.binaries import etcd_folder
from replace_etcd.diagnosis.advice.outside_template import remedy_to_ask
from replace_etcd.etcd.etcdctl import USER_LIST, error_message, etcdctl
from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.shapes.etcdctl_access import accesses
from replace_etcd.models.request import JoinAs
from replace_etcd.replacement.preflight.facts import Manifest, RootClient
from replace_etcd.replacement.preflight.new_member import joins_as_learner
from replace_etcd.replacement.preflight.procedures.runbook import PlannedRunbook
from replace_etcd.settings import Settings
from tests.support.doubles.stateful_sets import stateful_set

ENDPOINT = "unix://etcd.sock:0"
PASSWORD = "it's $HOME: 'root'"
LISTENS = {"name": "ETCD_LISTEN_CLIENT_URLS", "value": "http://0.0.0.0:2379"}


def run(folder: Path, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a command as in etcd's container: nothing on its input, and etcd's programs on its PATH."""
    environment = {"PATH": f"{etcd_folder()}:{os.environ['PATH']}", **variables}
    return subprocess.run(
        command,
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Path]:
    """The folder with the socket of an etcd whose authentication is on."""
    flags = {"listen-client-urls": ENDPOINT, "listen-peer-urls": "unix://peer.sock:0", "bcrypt-cost": "4"}
    words = [f"--{name}={value}" for name, value in flags.items()]
    with (tmp_path / "log").open("w") as log:
        process = subprocess.Popen(
            [etcd_folder() / "etcd", "--advertise-client-urls=http://localhost:2379", *words],
            cwd=tmp_path,
            stdout=log,
            stderr=log,
        )
    try:
        for command in (
            ["user", "add", f"root:{PASSWORD}"],
            ["user", "grant-role", "root", "root"],
            ["auth", "enable"],
        ):
            done = run(tmp_path, "etcdctl", f"--endpoints={ENDPOINT}", "--command-timeout=30s", *command)
            assert done.returncode == 0, done.stderr
        yield tmp_path
    finally:
        process.kill()
        process.wait()


def container(**variables: str) -> Container:
    """An etcd without TLS, as bitnami's chart starts it by default."""
    made = [LISTENS, *({"name": name, "value": value} for name, value in variables.items())]
    return Container({"name": "etcd", "env": made})


@pytest.mark.server
def test_the_containers_own_password_is_used(etcd: Path) -> None:
    (etcd / "secret").write_text(PASSWORD)
    cases = [
        ({"ETCD_ROOT_PASSWORD": PASSWORD}, "root"),
        ({"ETCD_ROOT_PASSWORD_FILE": "secret"}, "root"),
        ({"ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": PASSWORD, "ETCD_ROOT_PASSWORD": "old"}, "root"),
        ({"ETCD_ROOT_PASSWORD": ""}, "user name is empty"),
        ({"ETCD_ROOT_PASSWORD": "wrong"}, "authentication failed, invalid user ID or password"),
    ]
    for variables, expected in cases:
        access, *_ = accesses(container(**variables), Settings(), "space")
        answer = run(etcd, *etcdctl(USER_LIST, access, endpoint=ENDPOINT, seconds=30), **variables)
        said = answer.stdout.strip() or error_message(answer.stderr)
        assert expected in said, (variables, said)
    assert "Set root's password from the Secret" in remedy_to_ask([said]).sentence, (
        "a wrong password is reported with its remedy"
    )


def test_new_member_joins_as_a_voter_if_etcdctl_logs_in() -> None:
    """A learner answers a login with `rpc not supported for learner` (seen on 3.5.35 and 3.6.16)."""
    joins = []
    for variables in ([], [{"name": "ETCD_ROOT_PASSWORD"}]):
        manifest = Manifest(stateful_set(env=variables), "etcd")
        joins.append(joins_as_learner(manifest, PlannedRunbook(), RootClient(), "3.6.16", JoinAs.AUTO))
    assert joins == [True, False]
