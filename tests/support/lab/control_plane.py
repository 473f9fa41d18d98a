"""Fixtures: one control plane for a whole test folder, and a namespace for each test.

The control plane is the real one, and the simulated one only on a machine without the real one. It runs on the host's
loopback. The only nodes are those that a test creates.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.binaries import default_control_plane
from lab.control_plane import ControlPlane
from lab.control_plane.real import RealControlPlane
from lab.control_plane.simulated import NODE_GRACE, SimulatedControlPlane
from lab.kube_client import KubeClient
from lab.pki import AdminPki
from tests.support.lab.kubelet import Kubelet
from tests.support.lab.scratch_namespace import ScratchNamespace

SIMULATED = [pytest.param("simulated", marks=pytest.mark.tier("all"))]
"""For tests of the simulated control plane itself, which run none of the product."""


@pytest.fixture(scope="session")
def pki(tmp_path_factory: pytest.TempPathFactory) -> AdminPki:
    """The certificates that both control planes trust."""
    return AdminPki(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="package", params=[default_control_plane()])
def control_plane(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, pki: AdminPki
) -> Iterator[ControlPlane]:
    """A running control plane. Its kind is part of the test's id, by which tests are scheduled."""
    with run_control_plane(request.param, tmp_path_factory.mktemp(request.param), pki) as started:
        yield started


def make_control_plane(
    kind: str,
    directory: Path,
    pki: AdminPki,
    *,
    node_grace: int | None = None,
    audit_log: Path | None = None,
) -> RealControlPlane | SimulatedControlPlane:
    """Create a control plane of either kind, not started; `node_grace` is the grace period for silent nodes."""
    if kind == "simulated":
        grace = node_grace or NODE_GRACE
        return SimulatedControlPlane(directory, pki, node_grace=grace, audit_log=audit_log)
    impatient = (f"--node-monitor-grace-period={node_grace}s", "--node-monitor-period=1s")
    options = impatient if node_grace else ()
    return RealControlPlane(directory, pki, controller_options=options, audit_log=audit_log)


@contextmanager
def run_control_plane(
    kind: str, directory: Path, pki: AdminPki, *, node_grace: int | None = None
) -> Iterator[ControlPlane]:
    """Run a control plane in its own event loop, since each test has a new loop."""
    made = make_control_plane(kind, directory, pki, node_grace=node_grace)
    with asyncio.Runner() as runner:
        runner.run(made.start())
        try:
            yield made
        finally:
            runner.run(made.stop())


@pytest.fixture
async def client(control_plane: ControlPlane) -> AsyncIterator[KubeClient]:
    """The administrator's connection."""
    async with KubeClient.from_kubeconfig(control_plane.kubeconfig) as connected:
        yield connected


@pytest.fixture
async def scratch(client: KubeClient, request: pytest.FixtureRequest) -> AsyncIterator[ScratchNamespace]:
    """A namespace for one test. It is deleted when the test ends, with the test's nodes and volumes."""
    name = re.sub(r"[^a-z0-9]+", "-", request.node.name.lower())[:40].strip("-")
    made = ScratchNamespace(client, await _free_namespace(client, name))
    yield made
    await made.remove()


async def _free_namespace(client: KubeClient, name: str) -> str:
    created = await client.create("namespaces", {"metadata": {"generateName": f"{name}-"}})
    namespace: str = created["metadata"]["name"]
    return namespace


@pytest.fixture
async def kubelet(scratch: ScratchNamespace) -> AsyncIterator[Kubelet]:
    """A fake kubelet that reports the pods of the test's namespace as running, and confirms their deletion."""
    async with Kubelet(scratch.client, scratch.namespace) as running:
        yield running
