"""The fixtures of this folder."""

from collections.abc import Iterator

import pytest

from lab.control_plane import ControlPlane
from lab.pki import AdminPki
from tests.support.lab.control_plane import COMPARED, client, kubelet, pki, run_control_plane, scratch

__all__ = ["client", "kubelet", "pki", "scratch"]


@pytest.fixture(scope="package", params=COMPARED)
def control_plane(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, pki: AdminPki
) -> Iterator[ControlPlane]:
    """A running control plane: in `make test-full`, the simulated one and the real one to compare it with."""
    with run_control_plane(request.param, tmp_path_factory.mktemp(request.param), pki) as started:
        yield started
