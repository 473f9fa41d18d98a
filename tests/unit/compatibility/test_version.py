"""The version stands in `replace_etcd/version.py`. Files that cannot derive the version repeat it exactly."""

import re

import yaml
from packaging.version import Version

from replace_etcd import __version__
from tests.support.releases.kept import RELEASES
from tests.support.repository.documents import MANUAL, ROOT

IMAGE_TAG = re.compile(r"(?:replace-etcd:|newTag: )(\d[\w.-]*)")


def test_the_version_is_later_than_every_release():
    """Otherwise nobody can tell a worker of this code from a worker of that release."""
    assert Version(__version__) > max(map(Version, RELEASES))


def test_the_changelog_has_this_version_and_each_recorded_release():
    """A release is recorded by the first commit after it."""
    newest = "Unreleased" if Version(__version__).is_devrelease else __version__
    sections = re.findall(r"^## \[(.+)\]", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert sections == [newest, *reversed(RELEASES)]


def test_the_chart_has_the_version():
    chart = yaml.safe_load((ROOT / "deploy/helm/Chart.yaml").read_text())
    assert chart["appVersion"] == __version__
    assert chart["version"] == __version__.replace(".dev", "-dev")  # Helm requires Semantic Versioning


def test_every_image_tag_is_the_version():
    files = [*MANUAL, ROOT / "docker-compose.yml", *(ROOT / "deploy").rglob("*.yaml")]
    tags = {(path.name, tag) for path in files for tag in IMAGE_TAG.findall(path.read_text())}
    assert {name for name, _ in tags} >= {
        "helm.md",
        "docker-compose.yml",
        "worker.yaml",
        "api.yaml",
    }
    assert [(name, tag) for name, tag in tags if tag != __version__] == []
