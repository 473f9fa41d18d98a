"""A folder that lacks a program of the control plane is one plain sentence: what is missing, and where to get it."""

from pathlib import Path

import pytest

from lab.binaries import (
    CONTROL_PLANE_PROGRAMS,
    MissingBinary,
    control_plane_folder,
    distributed_etcd_folder,
    etcd_assets,
    etcd_folder,
)
from lab.options import LabOptions
from tests.support.documents import ROOT

GET = "https://dl.k8s.io/RELEASE/bin/linux/ARCH/NAME"


def folder_with(directory: Path, *programs: str) -> Path:
    for program in programs:
        (directory / program).touch(mode=0o755)
    return directory


def sentence() -> str:
    with pytest.raises(MissingBinary) as caught:
        control_plane_folder()
    return str(caught.value)


def test_an_archive_of_envtest_lacks_two(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(folder_with(tmp_path, "kube-apiserver", "kubectl", "etcd")))
    said = sentence()
    lacks = (
        f"KUBEBUILDER_ASSETS: {tmp_path} holds no kube-controller-manager and no kube-scheduler; take all of"
    )
    assert said.startswith(lacks)
    assert GET in said
    assert "\n" not in said


def test_a_folder_that_is_not_there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(tmp_path / "none"))
    assert sentence().startswith(f"KUBEBUILDER_ASSETS: there is no folder {tmp_path / 'none'}; take all of")
    monkeypatch.setenv("ETCD_ASSETS", str(tmp_path / "none"))
    assert etcd_assets() == []


def test_none_is_named_or_fetched(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.delenv("KUBEBUILDER_ASSETS", raising=False)
    assert sentence().startswith("Kubernetes is not installed: ")
    assert (
        "fetch --retry kubernetes`, or set KUBEBUILDER_ASSETS to a folder with kube-apiserver, " in sentence()
    )


def test_a_whole_one_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(folder_with(tmp_path, *CONTROL_PLANE_PROGRAMS)))
    assert control_plane_folder() == tmp_path


def test_the_document_says_the_same() -> None:
    text = (ROOT / "CONTRIBUTING.md").read_text()
    assert GET in text
    assert all(program in text for program in CONTROL_PLANE_PROGRAMS)


def test_the_default_etcd_is_the_newest_there_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ETCD_ASSETS", str(tmp_path))
    chosen = []
    for release in ("3.4.23", "3.10.0", "3.7.4"):
        (tmp_path / release).mkdir()
        folder_with(tmp_path / release, "etcd", "etcdctl")
        chosen.append(etcd_folder())
    assert chosen == [distributed_etcd_folder(), tmp_path / "3.10.0", tmp_path / "3.10.0"]


def test_a_lab_has_the_real_control_plane_wherever_there_is_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(tmp_path))
    assert LabOptions().kubernetes == "simulated"
    folder_with(tmp_path, *CONTROL_PLANE_PROGRAMS)
    assert LabOptions().kubernetes == "real"
