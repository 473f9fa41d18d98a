"""The files of `make dist`, and the guards of the scripts that GitHub runs for a release."""

import os
import re
import shutil
import subprocess
import tarfile

import pytest

from replace_etcd import __version__
from scripts.release import dist
from tests.support.repository.documents import ROOT

pytestmark = pytest.mark.tier("ci")

SCRIPTS = ROOT / "scripts/release"
IMAGE = "registry.example/team/replace-etcd"


def run(*command, **variables):
    environment = {"PATH": os.environ["PATH"], "GITHUB_REPOSITORY": "Some-Team/Replace-Etcd", **variables}
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.fixture
def stubs(tmp_path, monkeypatch):
    """Replace the programs that reach a cluster or publish. Each appends its command line to the returned file."""
    folder, calls = tmp_path / "stubs", tmp_path / "calls"
    folder.mkdir()
    calls.touch()
    for name in ("docker", "gh", "helm", "kubectl", "skopeo"):
        (folder / name).write_text(
            f'#!/bin/sh\necho {name} "$@" >>{calls}\necho "$ANSWER"\nexit "${{CODE:-0}}"\n'
        )
        (folder / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
    return calls


@pytest.mark.needs("helm")
def test_the_files_have_checksums_and_the_chart_names_the_image(tmp_path):
    dist.main([str(tmp_path), "--image", IMAGE])
    chart = f"replace-etcd-{__version__.replace('.dev', '-dev')}.tgz"
    source, wheel = f"replace_etcd-{__version__}.tar.gz", f"replace_etcd-{__version__}-py3-none-any.whl"
    assert {file.name for file in tmp_path.iterdir()} == {chart, source, wheel, "SHA256SUMS"}
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=tmp_path, text=True)
    assert checked.splitlines() == [f"{name}: OK" for name in (chart, source, wheel)]

    rendered = run("helm", "template", tmp_path / chart, "--set", "namespaces={my-etcd},api=true")
    assert re.findall(r"image: (\S+)", rendered.stdout) == [f"{IMAGE}:{__version__}"] * 2, rendered.stderr
    with tarfile.open(tmp_path / source) as archive:
        assert f"replace_etcd-{__version__}/deploy/restore/restore.sh" in archive.getnames()


@pytest.mark.parametrize("image", [f"{IMAGE}:1.0", f"{IMAGE}@sha256:0", "registry.example/Team/etcd", ""])
def test_an_image_with_a_tag_or_a_capital_letter_is_refused(image, tmp_path, capsys):
    with pytest.raises(SystemExit):
        dist.main([str(tmp_path), "--image", image])
    assert "in lower case, and without a tag" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_a_chart_of_another_version_is_not_packaged(tmp_path, monkeypatch):
    monkeypatch.setattr(dist, "__version__", "99.0.0")
    with pytest.raises(SystemExit, match=r"worker\.yaml does not name the image of version 99"):
        dist.package_chart(tmp_path, IMAGE)


@pytest.mark.parametrize(
    ("version", "event", "ref", "is_accepted"),
    [
        ("1.2.0", "push", "refs/tags/v1.2.0", True),
        ("1.2.0.dev0", "push", "refs/tags/v1.2.0.dev0", True),
        ("1.2.0.dev0", "workflow_dispatch", "refs/heads/main", True),
        ("1.2.0.dev0", "push", "refs/tags/v1.2.0", False),
        ("1.2.0", "push", "refs/tags/v1.2", False),
        ("1.2.0", "push", "refs/heads/v1.2.0", False),
    ],
)
def test_a_pushed_tag_must_be_the_version(version, event, ref, is_accepted, tmp_path):
    scripts = shutil.copytree(SCRIPTS, tmp_path / "scripts/release")
    (tmp_path / "replace_etcd").mkdir()
    original = (ROOT / "replace_etcd/version.py").read_text()
    (tmp_path / "replace_etcd/version.py").write_text(original.replace(__version__, version))
    done = run(scripts / "names.sh", GITHUB_EVENT_NAME=event, GITHUB_REF=ref)
    outputs = f"version={version}\nimage=ghcr.io/some-team/replace-etcd\n"
    assert (done.returncode, done.stdout) == ((0, outputs) if is_accepted else (1, ""))


def test_the_test_of_a_release_never_uses_the_default_kubeconfig(stubs, tmp_path):
    assert run(SCRIPTS / "replace-member.sh", "", stubs, IMAGE).returncode == 2
    assert stubs.read_text() == ""


def test_the_test_of_a_release_stops_if_it_cannot_create_its_namespace(stubs):
    assert run(SCRIPTS / "replace-member.sh", stubs, stubs, IMAGE, CODE="1").returncode == 1
    assert stubs.read_text() == "kubectl create namespace release-test\n"


def test_no_image_is_pushed_if_an_archive_has_another_architecture(stubs, tmp_path):
    done = run(SCRIPTS / "push-image.sh", tmp_path, f"{IMAGE}:1.2.0", ANSWER="amd64")
    assert (done.returncode, done.stderr) == (1, f"{tmp_path}/arm64.tar is an image for amd64\n")
    assert {line.split()[1] for line in stubs.read_text().splitlines()} == {"inspect"}


def create_release(folder, version):
    script = SCRIPTS / "create-release.sh"
    return run(script, folder, version, IMAGE, GITHUB_SERVER_URL="https://github.example")


@pytest.fixture
def wheel(tmp_path):
    file = tmp_path / "a.whl"
    file.write_text("tested")
    dist.write_checksums(tmp_path, [file])
    return file


@pytest.mark.parametrize(("version", "is_prerelease"), [("1.2.0", "false"), ("1.2.0.dev0", "true")])
def test_a_release_has_only_the_files_with_a_checksum(stubs, wheel, version, is_prerelease):
    assert create_release(wheel.parent, version).returncode == 0
    assert stubs.read_text().startswith(f"gh release create v{version} a.whl SHA256SUMS --repo ")
    assert f"--prerelease={is_prerelease}" in stubs.read_text()


def test_a_changed_file_is_not_released(stubs, wheel):
    wheel.write_text("changed")
    assert create_release(wheel.parent, "1.2.0").returncode == 1
    assert stubs.read_text() == ""
