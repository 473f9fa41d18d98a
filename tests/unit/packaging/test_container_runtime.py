"""The lab refuses a kubelet and a containerd that have no version of the CRI in common."""

import pytest

from lab.real_nodes import requirements

DEBIAN = "containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u3"
DOCKER = "containerd containerd.io v2.2.0 1c4457e0"


@pytest.mark.parametrize(
    ("kubelet", "containerd", "remedy"),
    [
        ("v1.22.17", DOCKER, "put containerd 1.6 or 1.7 on PATH"),
        (
            "v1.22.17",
            "containerd github.com/containerd/containerd/v2 2.0.5",
            "put containerd 1.6 or 1.7 on PATH",
        ),
        ("v1.22.17", "containerd github.com/containerd/containerd v1.7.27 05044ec0", ""),
        ("v1.22.17", DEBIAN, ""),
        ("v1.23.0", DOCKER, ""),
        ("v1.25.4", "containerd github.com/containerd/containerd 1.5.9", ""),
        ("v1.26.0", "containerd github.com/containerd/containerd 1.5.9", "put a newer containerd on PATH"),
        ("v1.34.3", DEBIAN, ""),
        ("v0.0.0-master+$Format:%H$", DOCKER, ""),
    ],
)
def test_the_versions_of_the_programs_decide(kubelet, containerd, remedy, tmp_path):
    for name, version in {"kubelet": f"Kubernetes {kubelet}", "containerd": containerd}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho '{version}'\n")
        (tmp_path / name).chmod(0o755)
    said = requirements.cri_mismatch(tmp_path / "kubelet", tmp_path / "containerd")
    assert said.partition(": ")[2] == remedy


@pytest.mark.needs("real nodes")
def test_the_check_of_the_machine_compares_its_programs(monkeypatch):
    monkeypatch.setattr(requirements, "KUBELET_WITH_V1", (9, 0))
    monkeypatch.setattr(requirements, "CONTAINERD_WITHOUT_V1ALPHA2", (1, 0))
    assert "needs CRI v1alpha2" in requirements.what_is_missing()
