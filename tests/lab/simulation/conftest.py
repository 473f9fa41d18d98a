"""The fixtures of this folder."""

from collections.abc import Iterator

import pytest

from lab.control_plane import ControlPlane
from lab.pki import AdminPki
from tests.support.lab.control_plane import SIMULATED, client, kubelet, pki, run_control_plane, scratch

__all__ = ["client", "kubelet", "pki", "scratch"]


@pytest.fixture(scope="package", params=SIMULATED)
def control_plane(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, pki: AdminPki
) -> Iterator[ControlPlane]:
    """The simulated control plane; test_side_by_side.py compares it with the real one."""
    with run_control_plane(request.param, tmp_path_factory.mktemp(request.param), pki) as started:
        yield started
