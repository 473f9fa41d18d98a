"""The wheel holds the product, installs from a file and from a git URL, and works outside the checkout."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path
from zipfile import ZipFile

import pytest
from temporalio.client import Client
from typer.testing import CliRunner

from lab.fixture.names import NAMESPACE
from lab.options import LabOptions
from lab.processes import Component
from lab.runner import running_lab
from lab.temporal_server import running_temporal
from replace_etcd.cli import app
from replace_etcd.temporal.replacements import has_worker
from scripts.release.dist import build_packages
from tests.support.clients.demo_report import holds
from tests.support.waiting import until

ROOT = Path(__file__).parents[3]
PRODUCT = ("activities", "replace_etcd", "worker.py", "workflows")
SOURCES = (*PRODUCT, "lab", "README.md", "pyproject.toml")
LAB = "replace_etcd/extras/lab"
COMPILED = "__pycache__"
WHERE = "from importlib.util import find_spec; print(find_spec('worker').origin)"
# The commit must not depend on the user's git configuration.
COMMIT = ("-c", "user.name=test", "-c", "user.email=test@localhost", "commit", "--quiet", "--message", "x")


def run(*command: str | Path, folder: Path, **environment: str) -> str:
    """Run a command, which must succeed, without inheriting PYTHONPATH or any REPLACE_ETCD_* variable."""
    ours = ("PYTHONPATH", "REPLACE_ETCD_")
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    done = subprocess.run(
        command,
        cwd=folder,
        env=inherited | environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=480,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def files_of(name: str) -> set[str]:
    """Return the paths of the files in a file or folder of the checkout, without bytecode."""
    found = [ROOT / name, *(ROOT / name).rglob("*")]
    return {str(file.relative_to(ROOT)) for file in found if file.is_file() and COMPILED not in file.parts}


def test_the_wheel_contains_the_product_and_the_lab_as_an_extra(tmp_path: Path) -> None:
    """The wheel is built from the source archive, so that archive is complete, too."""
    _, built = build_packages(tmp_path)
    with ZipFile(built) as wheel:
        held = {name for name in wheel.namelist() if ".dist-info/" not in name}
    product = set().union(*map(files_of, PRODUCT))
    assert held == product | {name.replace("lab", LAB, 1) for name in files_of("lab")}
    assert {f"{package}/py.typed" for package in PRODUCT if (ROOT / package).is_dir()} <= held


@pytest.mark.parametrize("words", [["demo"], ["lab", "status", "--dir", "x"]])
def test_without_the_extra_the_lab_says_what_to_install(
    words: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "trustme", None)
    answer = CliRunner().invoke(app, words)
    assert (answer.exit_code, answer.stdout) == (2, "")
    assert (
        answer.stderr
        == "replace-etcd: the lab needs trustme: install replace-etcd again, with the extra lab\n"
    )


def repository(folder: Path) -> Path:
    """Create a git repository with the current sources; this also works if the checkout is not a repository."""
    for name in SOURCES:
        copy = shutil.copytree if (ROOT / name).is_dir() else shutil.copy
        copy(ROOT / name, folder / name)
    for words in (["init", "--quiet"], ["add", "."], COMMIT):
        run("git", *words, folder=folder)
    return folder


def installed(requirement: str, folder: Path) -> Path:
    """Install the requirement in a new virtual environment, offline, with the current environment's dependencies."""
    venv.create(folder, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    dependencies = folder / "dependencies"
    dependencies.mkdir()
    for entry in Path(sysconfig.get_path("purelib")).iterdir():
        if not entry.name.startswith(("replace_etcd", "worker", COMPILED)):
            (dependencies / entry.name).symlink_to(entry)
    (packages / "dependencies.pth").write_text(str(dependencies))
    python = folder / "bin" / "python"
    pip = (sys.executable, "-m", "pip", "--python", python, "--disable-pip-version-check", "install")
    run(*pip, "--no-index", "--no-build-isolation", requirement, folder=folder)
    return packages


@pytest.fixture(scope="module")
def installations(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with one virtual environment for each installation method."""
    folder = tmp_path_factory.mktemp("ways")
    source, elsewhere = folder / "source", folder / "elsewhere"
    source.mkdir()
    elsewhere.mkdir()
    git = f"git+file://localhost{repository(source)}"  # before 24.1, pip refuses a URL without a host after an @
    _, wheel = build_packages(folder)
    requirements = {
        "file": f"replace-etcd[api,lab] @ {wheel.as_uri()}",
        "egg": f"{git}#egg=replace-etcd",
        "git": f"replace-etcd[api,lab] @ {git}",
    }
    for method, requirement in requirements.items():
        packages = installed(requirement, folder / method)
        found = run(folder / method / "bin" / "python", "-c", WHERE, folder=elsewhere)
        assert found.strip() == str(packages / "worker.py")
    return folder


@pytest.mark.tier("all")
@pytest.mark.timeout(900)
@pytest.mark.needs("git", "namespaces")
def test_an_installation_from_git_replaces_a_member_outside_the_checkout(
    installations: Path, tmp_path: Path
) -> None:
    programs = os.pathsep.join((os.environ["PATH"], str(Path(sys.executable).parent)))  # Temporal's CLI
    script, report = installations / "git" / "bin" / "replace-etcd", tmp_path / "report.json"
    output = run(script, "demo", "--json", report, folder=tmp_path, PATH=programs)
    assert "Replaced; no write lost" in output
    assert "Web UI: http://127.0.0.1:" in output
    holds(json.loads(report.read_text()))


@pytest.mark.tier("all")
@pytest.mark.timeout(900)
@pytest.mark.needs("git", "namespaces")
async def test_installations_from_a_wheel_and_an_egg_url_plan_a_replacement(
    installations: Path, tmp_path: Path
) -> None:
    """The worker and the command line come from the same installation."""
    async with running_temporal(tmp_path) as temporal, running_lab(LabOptions(kubernetes="simulated")) as lab:
        await lab.destroy("kube-etcd-1", "corrupt-wal")
        settings = {
            "KUBECONFIG": str(lab.kubeconfig),
            "PYTHONPATH": "",
            "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "0",
            "TEMPORAL_ADDRESS": temporal.address,
        }
        client = await Client.connect(temporal.address)
        for method in ("file", "egg"):
            programs = installations / method / "bin"
            command = (programs / "python", "-m", "worker")
            worker = Component(f"worker-{method}", command, directory=tmp_path, environment=settings)
            await worker.start()
            try:
                await until(lambda: has_worker(client, "replace-etcd"))
                plan = (programs / "replace-etcd", "plan", "--user-cluster", NAMESPACE, "--json")
                found = json.loads(await asyncio.to_thread(run, *plan, folder=tmp_path, **settings))
            finally:
                await worker.stop(grace=30)
            assert (found["outcome"], found["replica"]) == ("planned", "kube-etcd-1")
