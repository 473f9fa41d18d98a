"""The wheel holds the product, installs from a file and from a git URL, and works outside the checkout."""

import asyncio
import json
import os
import re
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

pytestmark = pytest.mark.tier("ci")

ROOT = Path(__file__).parents[3]
MOVED = ("activities", "worker.py", "workflows")
SOURCES = (*MOVED, "replace_etcd", "lab", "scripts", "README.md", "pyproject.toml")
LAB = "replace_etcd/extras/lab"
COMPILED = "__pycache__"
WHERE = "from importlib.util import find_spec; print(find_spec('replace_etcd.worker').origin)"
TOP_LEVEL_NAME = re.compile(
    rb"""^ *(from|import) (activities|worker|workflows)\b|import_module\("worker|\("workflows\.""",
    re.MULTILINE,
)
TEAM_WORKS = (
    "import activities, worker, workflows; assert activities.OWNER == worker.OWNER == workflows.OWNER"
)
OURS_WORKS = "from replace_etcd.worker import WORKFLOWS, main, run"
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


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel is built from the source archive, so that archive is complete, too."""
    return build_packages(tmp_path_factory.mktemp("packages"))[1]


def test_the_wheel_has_the_product_and_the_lab_in_one_package(wheel: Path) -> None:
    with ZipFile(wheel) as opened:
        held = {name: opened.read(name) for name in opened.namelist() if ".dist-info/" not in name}
    moved = {f"replace_etcd/{name}" for top in MOVED for name in files_of(top)}
    lab = {name.replace("lab", LAB, 1) for name in files_of("lab")}
    assert set(held) == files_of("replace_etcd") | moved | lab
    assert "replace_etcd/py.typed" in held
    assert [name for name in held if name.endswith(".py") and TOP_LEVEL_NAME.search(held[name])] == []


def team_wheel(folder: Path) -> Path:
    """Build the wheel of a Temporal project that has the usual names; each module knows its owner."""
    path = folder / "team-1-py3-none-any.whl"
    files = dict.fromkeys(("workflows/__init__.py", "activities/__init__.py", "worker.py"), "OWNER = 'team'")
    files["team-1.dist-info/METADATA"] = "Metadata-Version: 2.1\nName: team\nVersion: 1\n"
    files["team-1.dist-info/WHEEL"] = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    files["team-1.dist-info/RECORD"] = "".join(f"{name},,\n" for name in [*files, "team-1.dist-info/RECORD"])
    with ZipFile(path, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return path


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("order", "removed"),
    [
        (("team", "replace-etcd"), "replace-etcd"),
        pytest.param(("team", "replace-etcd"), "team", marks=pytest.mark.tier("all")),
        pytest.param(("replace-etcd", "team"), "replace-etcd", marks=pytest.mark.tier("all")),
        pytest.param(("replace-etcd", "team"), "team", marks=pytest.mark.tier("all")),
    ],
)
def test_a_project_with_the_usual_names_works_beside_ours(
    order, removed, wheel: Path, tmp_path: Path
) -> None:
    """The working directory has such modules, too. Both programs are also imported by one process."""
    wheels = {"team": team_wheel(tmp_path), "replace-etcd": wheel}
    environment, project = tmp_path / "environment", tmp_path / "project"
    python = environment / "bin" / "python"
    with ZipFile(wheels["team"]) as archive:
        archive.extractall(project)
    new_environment(environment)
    for name in order:
        pip(environment, "install", "--no-index", "--no-deps", "--no-compile", wheels[name])
    run(python, "-c", f"{TEAM_WORKS}; {OURS_WORKS}; {TEAM_WORKS}", folder=tmp_path)
    command = [python, "-m", "replace_etcd.cli", "worker"]
    refused = subprocess.run(
        command, cwd=project, env={"REPLACE_ETCD_API_BURST": "0"}, capture_output=True, text=True, check=False
    )
    assert "REPLACE_ETCD_API_BURST" in refused.stdout + refused.stderr, "our worker has read its settings"
    pip(environment, "uninstall", "--yes", removed)
    run(python, "-c", OURS_WORKS if removed == "team" else TEAM_WORKS, folder=tmp_path)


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


def new_environment(folder: Path) -> Path:
    """Create a virtual environment with the current environment's dependencies; return its site-packages."""
    venv.create(folder, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    dependencies = folder / "dependencies"
    dependencies.mkdir()
    for entry in Path(sysconfig.get_path("purelib")).iterdir():
        if not entry.name.startswith(("replace_etcd", COMPILED)):
            (dependencies / entry.name).symlink_to(entry)
    (packages / "dependencies.pth").write_text(str(dependencies))
    return packages


def pip(environment: Path, *words: str | Path) -> None:
    options = ("--python", environment / "bin" / "python", "--disable-pip-version-check")
    run(sys.executable, "-m", "pip", *options, *words, folder=environment)


@pytest.fixture(scope="module")
def installations(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with one virtual environment for each installation method."""
    folder = tmp_path_factory.mktemp("ways")
    source, elsewhere = folder / "source", folder / "elsewhere"
    source.mkdir()
    elsewhere.mkdir()
    git = f"git+file://localhost{repository(source)}"  # before 24.1, pip refuses a URL without a host after an @
    requirements = {
        "file": f"replace-etcd[api,lab] @ {wheel.as_uri()}",
        "egg": f"{git}#egg=replace-etcd",
        "git": f"replace-etcd[api,lab] @ {git}",
    }
    for method, requirement in requirements.items():
        packages = new_environment(folder / method)
        pip(folder / method, "install", "--no-index", "--no-build-isolation", requirement)
        found = run(folder / method / "bin" / "python", "-c", WHERE, folder=elsewhere)
        assert found.strip() == str(packages / "replace_etcd" / "worker.py")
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
            command = (programs / "python", "-m", "replace_etcd.worker")
            worker = Component(f"worker-{method}", command, directory=tmp_path, environment=settings)
            await worker.start()
            try:
                await until(lambda: has_worker(client, "replace-etcd"))
                plan = (programs / "replace-etcd", "plan", "--user-cluster", NAMESPACE, "--json")
                found = json.loads(await asyncio.to_thread(run, *plan, folder=tmp_path, **settings))
            finally:
                await worker.stop(grace=30)
            assert (found["outcome"], found["replica"]) == ("planned", "kube-etcd-1")
