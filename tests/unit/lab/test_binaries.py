"""Tests how the lab finds its programs, and that the error for a missing program says where to get it."""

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
from tests.support.repository.documents import page

DOWNLOAD_URL = "https://dl.k8s.io/RELEASE/bin/linux/ARCH/NAME"


def folder_with(directory: Path, *programs: str) -> Path:
    for program in programs:
        (directory / program).touch(mode=0o755)
    return directory


def error_message() -> str:
    with pytest.raises(MissingBinary) as caught:
        control_plane_folder()
    return str(caught.value)


def test_error_names_the_programs_that_envtest_lacks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(folder_with(tmp_path, "kube-apiserver", "kubectl", "etcd")))
    message = error_message()
    lacks = (
        f"KUBEBUILDER_ASSETS: {tmp_path} holds no kube-controller-manager and no kube-scheduler; take all of"
    )
    assert message.startswith(lacks)
    assert DOWNLOAD_URL in message
    assert "\n" not in message


def test_missing_assets_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(tmp_path / "none"))
    assert error_message().startswith(
        f"KUBEBUILDER_ASSETS: there is no folder {tmp_path / 'none'}; take all of"
    )
    monkeypatch.setenv("ETCD_ASSETS", str(tmp_path / "none"))
    assert etcd_assets() == []


def test_error_says_how_to_install_kubernetes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.delenv("KUBEBUILDER_ASSETS", raising=False)
    assert error_message().startswith("Kubernetes is not installed: ")
    assert (
        "fetch --retry kubernetes`, or set KUBEBUILDER_ASSETS to a folder with kube-apiserver, "
        in error_message()
    )


def test_complete_folder_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(folder_with(tmp_path, *CONTROL_PLANE_PROGRAMS)))
    assert control_plane_folder() == tmp_path


def test_page_of_the_lab_names_the_programs_and_their_url() -> None:
    text = page("contributors/lab")
    assert DOWNLOAD_URL in text
    assert all(program in text for program in CONTROL_PLANE_PROGRAMS)


def test_default_etcd_is_the_newest_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ETCD_ASSETS", str(tmp_path))
    chosen = []
    for release in ("3.4.23", "3.10.0", "3.7.4"):
        (tmp_path / release).mkdir()
        folder_with(tmp_path / release, "etcd", "etcdctl")
        chosen.append(etcd_folder())
    assert chosen == [distributed_etcd_folder(), tmp_path / "3.10.0", tmp_path / "3.10.0"]


def test_real_control_plane_is_the_default_if_installed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KUBEBUILDER_ASSETS", str(tmp_path))
    assert LabOptions().kubernetes == "simulated"
    folder_with(tmp_path, *CONTROL_PLANE_PROGRAMS)
    assert LabOptions().kubernetes == "real"
