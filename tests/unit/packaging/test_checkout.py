"""The chart and the Compose file work from any copy of the repository: without symbolic links, and under any umask."""

import os
import re
import shutil
import subprocess

import pytest

from tests.support.repository.compose import SERVICES, environment_of
from tests.support.repository.documents import ROOT

CHART, MANIFESTS = ROOT / "deploy/helm", ROOT / "deploy/kubernetes"
COPIES = sorted(str(file.relative_to(CHART / "kubernetes")) for file in CHART.glob("kubernetes/**/*.*"))
SETUP = "setup:/setup:ro"


def test_nothing_that_is_deployed_or_built_is_a_symbolic_link():
    """Flux drops links from an artifact, and git writes them as text where a file system has none."""
    folders = ("activities", "deploy", "lab", "replace_etcd", "scripts", "workflows")
    files = [*ROOT.glob("[!.]*"), *(file for folder in folders for file in (ROOT / folder).rglob("*"))]
    assert [file for file in files if file.is_symlink()] == []


@pytest.mark.parametrize("name", COPIES)
def test_the_charts_copy_equals_the_manifest(name):
    assert (CHART / "kubernetes" / name).read_text() == (MANIFESTS / name).read_text(), "run make chart"


def test_the_chart_has_exactly_the_files_that_its_templates_read():
    """Helm reads a missing file as an empty file."""
    templates = "".join(file.read_text() for file in (CHART / "templates").iterdir())
    assert sorted(set(re.findall(r'"(?:kubernetes/)?([\w/]+\.(?:yaml|env))"', templates))) == COPIES


def waits_for(name):
    direct = SERVICES[name].get("depends_on", {})
    return set(direct).union(*map(waits_for, direct))


def test_only_a_container_of_root_mounts_a_file_of_the_repository():
    mounting = {
        name: service.get("user")
        for name, service in SERVICES.items()
        for volume in service.get("volumes", [])
        if isinstance(volume, str) and volume.startswith(".")
    }
    assert mounting == {"setup": "0:0"}


def test_every_user_can_read_what_the_services_take_from_a_private_checkout(tmp_path):
    originals, volume = tmp_path / "originals", tmp_path / "setup"
    shutil.copytree(ROOT / "deploy/compose", originals)
    subprocess.run(["chmod", "-R", "go=", originals], check=True)
    for folder in (volume, tmp_path / "credentials"):
        folder.mkdir()
    for name in ("caddy", "credentials/client.crt", "credentials/client.key"):
        (tmp_path / name).write_text("any")
        (tmp_path / name).chmod(0o700)
    shell, *paths = SERVICES["setup"]["entrypoint"]
    users = dict.fromkeys(environment_of("setup"), f"{os.getuid()}:{os.getgid()}")
    environment = users | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    for _each_start in range(2):
        command = [shell, *(f".{path}" for path in paths)]
        subprocess.run(command, cwd=tmp_path, env=environment, umask=0o077, check=True)

    for name, service in SERVICES.items():
        words = [*service.get("entrypoint", []), *environment_of(name).values()]
        files = [volume / word.removeprefix("/setup/") for word in words if word.startswith("/setup/")]
        assert bool(files) == (SETUP in service.get("volumes", [])), name
        assert not files or "setup" in waits_for(name)
        assert all(file.stat().st_mode & 0o777 == 0o644 for file in files if file.parent == volume)


def test_the_files_are_checked_with_the_workers_rights():
    """With its default capabilities, user 0 can read every file."""
    for field in ("user", "cap_drop"):
        assert SERVICES["files"][field] == SERVICES["worker"][field]
