"""A whole lab for the folder; the tests here meet real processes behind the API."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from lab.client import LabClient
from lab.kube_client import KubeClient
from lab.layout import Layout
from lab.options import LabOptions
from lab.runner import running_lab


@pytest.fixture(scope="package", params=[pytest.param("simulated", marks=pytest.mark.tier("all"))])
def lab_directory(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The directory of a running lab that tests share; what breaks its etcd takes a lab of its own."""
    directory = tmp_path_factory.mktemp(f"lab-{request.param}")
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        options = LabOptions(kubernetes=request.param)
        runner.run(stack.enter_async_context(running_lab(options, directory)))
        yield directory
        runner.run(stack.aclose())


@pytest.fixture
async def lab(lab_directory: Path) -> AsyncIterator[LabClient]:
    """The control socket of the shared lab."""
    async with LabClient(lab_directory) as connected:
        yield connected


@pytest.fixture
async def client(lab_directory: Path) -> AsyncIterator[KubeClient]:
    """The administrator's connection; it replaces that of the folder above, so `scratch` lives in the lab."""
    async with KubeClient.from_kubeconfig(Layout(lab_directory).kubeconfig) as connected:
        yield connected
