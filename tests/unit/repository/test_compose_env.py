"""The scripts that write and check the settings of `docker-compose.yml`."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
USED = set(re.findall(r"\$\{(\w+)", (ROOT / "docker-compose.yml").read_text()))
EXAMPLE = (ROOT / ".env.example").read_text()


def run(script: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["sh", script, *arguments], capture_output=True, text=True, check=False)


@pytest.fixture
def create(tmp_path: Path) -> Path:
    """Return a copy of create-env.sh, beside copies of the files that it needs."""
    shutil.copytree(ROOT / "deploy" / "compose", tmp_path / "deploy" / "compose")
    shutil.copy(ROOT / ".env.example", tmp_path)
    return tmp_path / "deploy" / "compose" / "create-env.sh"


def test_the_example_has_every_variable_and_no_password() -> None:
    assert set(re.findall(r"^#?([A-Z_]+)=", EXAMPLE, re.MULTILINE)) == USED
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
    assert values["KUBECONFIG"] == f"'{kubeconfig}'"
    assert values["WORKER_USER"] == values["API_USER"] == f"{os.getuid()}:{os.getgid()}"
    assert (tmp_path / "tokens").is_dir()
    passwords = [value for name, value in values.items() if name.endswith("_PASSWORD")]
    assert len(set(passwords)) == 4
    assert all(re.fullmatch("[0-9a-f]{32}", password) for password in passwords)
    assert written.stat().st_mode & 0o077 == 0

    before = written.read_text()
    again = run(create, kubeconfig)
    assert (again.returncode, written.read_text()) == (1, before)
    assert "the databases have its passwords" in again.stderr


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
