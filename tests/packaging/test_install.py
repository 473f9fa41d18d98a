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
from typer.testing import CliRunner

from lab.fixture.names import NAMESPACE
from lab.options import LabOptions
from lab.processes import Component
from lab.runner import running_lab
from lab.temporal_server import running_temporal
from replace_etcd.cli import app
from tests.support.demo_report import holds

ROOT = Path(__file__).parents[2]
PRODUCT = ("activities", "replace_etcd", "worker.py", "workflows")
SOURCES = (*PRODUCT, "lab", "README.md", "pyproject.toml")
LAB = "replace_etcd/extras/lab"
COMPILED = "__pycache__"
WHERE = "from importlib.util import find_spec; print(find_spec('worker').origin)"
# A commit of one's own needs no settings of whoever runs this.
COMMIT = ("-c", "user.name=test", "-c", "user.email=test@localhost", "commit", "--quiet", "--message", "x")


def run(*command: str | Path, folder: Path, **environment: str) -> str:
    """Run a command, which has to succeed, with no import path and no settings of ours."""
    ours = ("PYTHONPATH", "REPLACE_ETCD_")
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    done = subprocess.run(
        command, cwd=folder, env=inherited | environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def wheel_of(source: Path, folder: Path) -> Path:
    run(sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", folder, folder=source)
    (wheel,) = folder.glob("*.whl")
    return wheel


def files_of(name: str) -> set[str]:
    """A file or a folder of the checkout."""
    found = [ROOT / name, *(ROOT / name).rglob("*")]
    return {str(file.relative_to(ROOT)) for file in found if file.is_file() and COMPILED not in file.parts}


def test_the_wheel_holds_the_product_and_the_lab_apart_from_it(tmp_path: Path) -> None:
    with ZipFile(wheel_of(ROOT, tmp_path)) as wheel:
        held = {name for name in wheel.namelist() if ".dist-info/" not in name}
    product = set().union(*map(files_of, PRODUCT))
    assert held == product | {name.replace("lab", LAB, 1) for name in files_of("lab")}


@pytest.mark.parametrize("words", [["demo"], ["lab", "status", "--dir", "x"]])
def test_without_the_extra_the_lab_says_what_to_install(
    words: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "trustme", None)
    answer = CliRunner().invoke(app, words)
    assert (answer.exit_code, answer.stdout) == (2, "")
    assert answer.stderr == "replace-etcd: the lab needs trustme: install replace-etcd[lab]\n"


def repository(folder: Path) -> Path:
    """A git repository with the checkout as it is now, also where that is none."""
    for name in SOURCES:
        copy = shutil.copytree if (ROOT / name).is_dir() else shutil.copy
        copy(ROOT / name, folder / name)
    for words in (["init", "--quiet"], ["add", "."], COMMIT):
        run("git", *words, folder=folder)
    return folder


def installed(requirement: str, folder: Path) -> Path:
    """A new virtual environment with it; its dependencies are those of this one, and nothing is downloaded."""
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
def ways(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with a virtual environment for each way to install it."""
    folder = tmp_path_factory.mktemp("ways")
    source, elsewhere = folder / "source", folder / "elsewhere"
    source.mkdir()
    elsewhere.mkdir()
    git = f"git+file://localhost{repository(source)}"  # before 24.1, pip refuses a URL without a host after an @
    requirements = {
        "file": f"replace-etcd[api,lab] @ {wheel_of(source, folder).as_uri()}",
        "egg": f"{git}#egg=replace-etcd",
        "git": f"replace-etcd[api,lab] @ {git}",
    }
    for way, requirement in requirements.items():
        packages = installed(requirement, folder / way)
        found = run(folder / way / "bin" / "python", "-c", WHERE, folder=elsewhere)
        assert found.strip() == str(packages / "worker.py")
    return folder


@pytest.mark.needs("git", "namespaces", "minutes")
def test_installed_from_git_it_replaces_a_member_outside_the_checkout(ways: Path, tmp_path: Path) -> None:
    programs = os.pathsep.join((os.environ["PATH"], str(Path(sys.executable).parent)))  # Temporal's CLI
    script, report = ways / "git" / "bin" / "replace-etcd", tmp_path / "report.json"
    said = run(script, "demo", "--json", report, folder=tmp_path, PATH=programs)
    assert "Replaced; no write lost" in said
    assert "Web UI: http://127.0.0.1:" in said
    holds(json.loads(report.read_text()))


@pytest.mark.needs("git", "namespaces", "time")
async def test_installed_in_another_way_it_plans_a_replacement_outside_the_checkout(
    ways: Path, tmp_path: Path
) -> None:
    """Worker and command line are those of the same installation."""
    async with running_temporal(tmp_path) as temporal, running_lab(LabOptions()) as lab:
        await lab.destroy("kube-etcd-1", "corrupt-wal")
        settings = {
            "KUBECONFIG": str(lab.kubeconfig),
            "PYTHONPATH": "",
            "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "0",
            "TEMPORAL_ADDRESS": temporal.address,
        }
        for way in ("file", "egg"):
            programs = ways / way / "bin"
            command = (programs / "python", "-m", "worker")
            worker = Component(f"worker-{way}", command, directory=tmp_path, environment=settings)
            await worker.start()
            try:
                plan = (programs / "replace-etcd", "plan", "--user-cluster", NAMESPACE, "--json")
                found = json.loads(await asyncio.to_thread(run, *plan, folder=tmp_path, **settings))
            finally:
                await worker.stop(grace=30)
            assert (found["outcome"], found["replica"]) == ("planned", "kube-etcd-1")
