"""The scripts that write and check the settings of `docker-compose.yml`."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from lab.binaries import control_plane_folder

pytestmark = pytest.mark.tier("ci")

ROOT = Path(__file__).parents[3]
FILES = [ROOT / "docker-compose.yml", *ROOT.glob("deploy/compose/*.env")]
USED = {name for file in FILES for name in re.findall(r"\$\{(\w+)", file.read_text())}
EXAMPLE = (ROOT / ".env.example").read_text()


def run(script: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["sh", script, *arguments], capture_output=True, text=True, check=False)


def write_program(file: Path, script: str) -> None:
    file.write_text(f"#!/bin/sh\n{script}\n")
    file.chmod(0o755)


@pytest.fixture
def create(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of create-env.sh, beside copies of the files that it needs. No real engine is asked."""
    write_program(tmp_path / "docker", "exit 1")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    shutil.copytree(ROOT / "deploy" / "compose", tmp_path / "deploy" / "compose")
    shutil.copy(ROOT / ".env.example", tmp_path)
    return tmp_path / "deploy" / "compose" / "create-env.sh"


def test_the_example_has_every_variable_and_no_password() -> None:
    assert set(re.findall(r"^#?([A-Z_]+)=", EXAMPLE, re.MULTILINE)) == USED - {"KUBECONFIG"}
    assert re.findall(r"PASSWORD=.+", EXAMPLE) == []


def test_no_password_has_a_default() -> None:
    passwords = re.findall(r"\$\{\w+_PASSWORD(.*?)\}", (ROOT / "docker-compose.yml").read_text())
    assert passwords
    assert all(rest.startswith(":?") for rest in passwords)


def test_create_env_fills_in_the_kubeconfig_the_user_and_new_passwords(create: Path, tmp_path: Path) -> None:
    kubeconfig = tmp_path / "admin cluster"
    kubeconfig.write_text("clusters: []")
    assert run(create, kubeconfig).returncode == 0
    written = tmp_path / ".env"
    values = dict(re.findall(r"^([A-Z_]+)=(.*)$", written.read_text(), re.MULTILINE))
    assert values["WORKER_KUBECONFIG"] == f"'{kubeconfig}'"
    assert values["WORKER_USER"] == values["API_USER"] == f"{os.getuid()}:{os.getgid()}"
    assert (tmp_path / "tokens").is_dir()
    passwords = [value for name, value in values.items() if name.endswith("_PASSWORD")]
    assert len(set(passwords)) == 5
    assert all(re.fullmatch("[0-9a-f]{32}", password) for password in passwords)
    assert written.stat().st_mode & 0o077 == 0

    credentials = [tmp_path / "credentials", *(tmp_path / "credentials").iterdir()]
    assert {file.stat().st_mode & 0o777 for file in credentials} == {0o700, 0o600}
    before = {file: file.read_text() for file in (written, *credentials[1:])}
    assert {file.name for file in before if file.suffix == ".key"} == {"client.key", "server.key"}

    again = run(create, kubeconfig)
    assert (again.returncode, {file: file.read_text() for file in before}) == (0, before)
    assert "export TEMPORAL_TLS_CLIENT_KEY_PATH=" in again.stdout
    assert not [password for password in passwords if password in again.stdout]


@pytest.mark.parametrize(
    ("earlier", "arguments", "namespace"),
    [
        ("WORKER_KUBECONFIG='/admin'\nTEMPORAL_DATABASE_PASSWORD=kept\n", ["/admin"], "default"),
        ("KUBECONFIG=/admin\r\nTEMPORAL_NAMESPACE=etcd # ours", ["/admin"], "etcd"),
        ('WEB_UI_PASSWORD=\n#TEMPORAL_NAMESPACE=old\nexport TEMPORAL_NAMESPACE="etcd"\n', [], "etcd"),
    ],
)
def test_an_earlier_env_keeps_its_lines_and_gets_the_credentials(
    create: Path, tmp_path: Path, earlier: str, arguments: list[str], namespace: str
) -> None:
    (tmp_path / ".env").write_text(earlier)
    done = run(create, *arguments)
    assert (done.returncode, done.stderr) == (0, "")
    upgraded = (tmp_path / ".env").read_bytes().decode()
    assert re.fullmatch(re.escape(earlier) + "\nWEB_UI_PASSWORD=[0-9a-f]{32}\n", upgraded)
    assert (tmp_path / ".env").stat().st_mode & 0o077 == 0
    assert (tmp_path / "credentials/client.key").exists()
    assert f" TEMPORAL_NAMESPACE='{namespace}'\n" in done.stdout


def test_another_kubeconfig_than_that_of_the_env_is_refused(create: Path, tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("WORKER_KUBECONFIG='/admin'\n")
    done = run(create, "/another")
    assert (done.returncode, (tmp_path / ".env").read_text()) == (1, "WORKER_KUBECONFIG='/admin'\n")
    assert "does not name the kubeconfig /another" in done.stderr


def test_a_folder_with_other_credentials_is_not_overwritten(create: Path, tmp_path: Path) -> None:
    (tmp_path / ".env").touch()
    (tmp_path / "credentials").mkdir()
    (tmp_path / "credentials/client.key").write_text("kept")
    done = run(create)
    assert (done.returncode, (tmp_path / "credentials/client.key").read_text()) == (1, "kept")
    assert "lacks a certificate or a key" in done.stderr


def test_a_failure_of_openssl_is_shown_and_leaves_no_key(create: Path, tmp_path: Path) -> None:
    (tmp_path / ".env").touch()
    write_program(tmp_path / "openssl", "touch ca.key; echo 'unknown option' >&2; exit 1")
    done = run(create)
    assert (done.returncode, done.stderr) == (1, "Cannot create Temporal's certificates:\nunknown option\n")
    assert list(tmp_path.glob("credentials*")) == []


@pytest.mark.parametrize(
    ("make", "problem"),
    [
        (Path.mkdir, "is an empty folder: delete it, and name a file that exists"),
        (Path.touch, "is empty"),
        (str, "does not exist"),
    ],
)
def test_an_unusable_kubeconfig_is_reported_in_one_sentence(
    create: Path, tmp_path: Path, make, problem: str
) -> None:
    make(tmp_path / "kubeconfig")
    done = run(create, tmp_path / "kubeconfig")
    assert (done.returncode, done.stderr) == (1, f"The kubeconfig {tmp_path}/kubeconfig {problem}.\n")
    assert not (tmp_path / ".env").exists()


DOCKER, PODMAN = "{{.SecurityOptions}}", "{{.Host.Security.Rootless}}"
TOOLS = "awk basename cat dirname grep mkdir mktemp mv od openssl rm sed sh tr"


@pytest.mark.parametrize(
    ("client", "template", "answer", "user"),
    [
        ("docker", DOCKER, "[name=seccomp,profile=builtin name=rootless name=cgroupns]", "0:0"),
        ("docker", DOCKER, "[name=apparmor name=seccomp,profile=builtin name=cgroupns]", "1234:1234"),
        ("docker", PODMAN, "true", "0:0"),
        ("podman", PODMAN, "true", "0:0"),
        ("podman", PODMAN, "false", "1234:1234"),
        ("docker", "unreachable", "", "1234:1234"),
        ("neither", "", "", "1234:1234"),
    ],
)
def test_a_rootless_engine_gets_user_0(create, tmp_path, monkeypatch, client, template, answer, user) -> None:
    programs = tmp_path / "bin"
    programs.mkdir()
    for tool in TOOLS.split():
        (programs / tool).symlink_to(shutil.which(tool))
    write_program(programs / "id", "echo 1234")
    write_program(programs / client, f"[ \"$*\" = 'info --format {template}' ] && echo '{answer}'")
    monkeypatch.setenv("PATH", str(programs))
    (tmp_path / "admin").write_text("clusters: []")
    done = run(create, tmp_path / "admin")
    assert (done.returncode, done.stderr) == (0, "")
    assert re.findall(r"^\w+_USER=(.*)$", (tmp_path / ".env").read_text(), re.MULTILINE) == [user, user]


@pytest.mark.needs("mounts")
@pytest.mark.parametrize(
    ("owner", "mode", "remedy"),
    [
        (0, 0o600, "set WORKER_USER=0:0 in .env, which is its owner in the container"),
        (1234, 0o640, "set WORKER_USER=1234:1234 in .env, which is its owner in the container"),
        (65534, 0o600, "name a copy that you own"),
        (10001, 0o200, "let its owner read it, with chmod u+r"),
    ],
)
def test_the_remedy_for_an_unreadable_file_names_its_owner(tmp_path, owner, mode, remedy) -> None:
    file = tmp_path / "admin"
    file.write_text("clusters: []")
    os.chown(file, owner, owner)
    file.chmod(mode)
    tmp_path.chmod(0o755)
    script = (ROOT / "deploy/compose/check-files.sh").read_text()
    command = ["sh", "-c", script, "check-files.sh", "kubeconfig", "admin", "/home/ann/admin"]
    as_worker = {"user": 10001, "group": 10001, "extra_groups": []}
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, **as_worker)
    assert done.stderr == f"The kubeconfig /home/ann/admin is not readable by user 10001: {remedy}.\n"


def kubeconfig_with(**clusters: dict[str, str]) -> dict[str, object]:
    """Return a kubeconfig whose current context has the cluster `current`."""
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": cluster} for name, cluster in clusters.items()],
        "contexts": [{"name": name, "context": {"cluster": name}} for name in clusters],
        "current-context": "current",
    }


@pytest.fixture
def without_kubectl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide any kubectl behind a program that exits like a missing one."""
    write_program(tmp_path / "kubectl", "exit 127")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)


@pytest.mark.usefixtures("without_kubectl")
@pytest.mark.parametrize("dump", [yaml.safe_dump, json.dumps])
@pytest.mark.parametrize(
    "address",
    [
        "127.0.0.1:6443",
        "127.8.9.10",
        "127.1:6443",
        "0.0.0.0:6443",
        "localhost:6443",
        "LocalHost.",
        "kind.localhost:6443",
        "localhost.localdomain:6443",
        "[::1]:6443",
        "[::]:6443",
        "[0:0:0:0:0:0:0:1]",
        "[::ffff:127.0.0.1]:6443",
    ],
)
def test_a_server_on_the_loopback_is_refused(create: Path, tmp_path: Path, address: str, dump) -> None:
    (tmp_path / "admin").write_text(dump(kubeconfig_with(current={"server": f"https://{address}/path"})))
    done = run(create, tmp_path / "admin")
    assert done.returncode == 1
    assert f"connects to {address}, which inside a container is the container itself" in done.stderr
    assert "tls-server-name" in done.stderr
    assert not (tmp_path / ".env").exists()


@pytest.mark.usefixtures("without_kubectl")
@pytest.mark.parametrize("host", ["127.example", "localhost.example", "192.0.2.127", "[2001:db8::1]"])
def test_another_server_is_accepted(create: Path, tmp_path: Path, host: str) -> None:
    cluster = {"server": f"https://{host}:6443", "tls-server-name": "localhost"}
    text = yaml.safe_dump(kubeconfig_with(current=cluster))
    (tmp_path / "admin").write_text(f"{text}# server: https://127.0.0.1:6443\n")
    assert run(create, tmp_path / "admin").returncode == 0


LOOPBACK, ELSEWHERE = {"server": "https://127.0.0.1:6443"}, {"server": "https://api.example"}


@pytest.mark.usefixtures("without_kubectl")
def test_without_kubectl_a_file_with_both_kinds_of_server_is_refused(create: Path, tmp_path: Path) -> None:
    (tmp_path / "admin").write_text(yaml.safe_dump(kubeconfig_with(current=ELSEWHERE, other=LOOPBACK)))
    done = run(create, tmp_path / "admin")
    assert done.returncode == 1
    assert "also names api.example. Install kubectl" in done.stderr


@pytest.mark.needs("kubectl")
@pytest.mark.parametrize(
    ("current", "other", "code"),
    [
        (LOOPBACK, ELSEWHERE, 1),
        (ELSEWHERE, LOOPBACK, 0),
        (ELSEWHERE | {"proxy-url": "socks5://ann:secret@localhost:1080"}, ELSEWHERE, 1),
        (LOOPBACK | {"proxy-url": "socks5://bastion.example:1080"}, LOOPBACK, 0),
    ],
)
def test_kubectl_finds_the_address_of_the_current_context(
    create: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, current, other, code: int
) -> None:
    monkeypatch.setenv("PATH", str(control_plane_folder()), prepend=os.pathsep)
    (tmp_path / "admin").write_text(yaml.safe_dump(kubeconfig_with(another=other, current=current)))
    done = run(create, tmp_path / "admin")
    assert done.returncode == code
    assert "secret" not in done.stderr


def test_each_file_is_checked_by_its_name_on_the_host(tmp_path: Path) -> None:
    script = ROOT / "deploy/compose/check-files.sh"
    kubeconfig = ("kubeconfig", __file__, "/home/ann/admin")
    (tmp_path / "keys").touch()
    done = run(script, *kubeconfig, "file of keys", tmp_path, "/home/ann/keys")
    assert done.stderr == "The file of keys /home/ann/keys is a folder: name the file in it.\n"
    done = run(script, *kubeconfig, "file of keys", os.devnull, "")
    assert (done.returncode, done.stdout) == (0, "The worker uses the kubeconfig /home/ann/admin.\n")


REFUSED = """WARN sql handle: did not refresh database connection pool
ERROR sql handle: unable to refresh database connection pool {"error": "unable to connect to DB, tried default DB \
names: postgres,defaultdb, errors: [pq: password authentication failed for user \\"temporal\\" (28P01)]"}"""


@pytest.mark.parametrize(
    ("said", "shown"),
    [
        (REFUSED, "PostgreSQL refuses TEMPORAL_DATABASE_PASSWORD of .env, .* --command '\\\\password'\n"),
        ("ERROR Unable to read config.", "ERROR Unable to read config.\n"),
    ],
)
def test_a_rejected_database_password_is_reported_in_one_sentence(
    tmp_path: Path, said: str, shown: str
) -> None:
    """The error messages are those of temporal-sql-tool 1.32.0."""
    (tmp_path / "said").write_text(said)
    tool = tmp_path / "temporal-sql-tool"
    tool.write_text(f"#!/bin/sh\ncat {tmp_path}/said\nexit 1\n")
    tool.chmod(0o755)
    names = ("POSTGRES_SEEDS", "DB_PORT", "POSTGRES_USER", "POSTGRES_PWD")
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", **dict.fromkeys(names, "given")}
    command = ["sh", ROOT / "deploy/compose/create-schema.sh"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (1, "")
    assert re.fullmatch(shown, done.stderr)
