"""One lab for all tests of this folder. It ends after the last of them, because it keeps part of a core busy."""

import os
from pathlib import Path

import pytest_asyncio

from tests.support.backends.real_nodes import product_on_real_nodes


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def product(tmp_path_factory):
    """The product on four nodes; the fourth has no member. The API server writes an audit log.

    REAL_NODES_ASSETS names a folder with another release of Kubernetes, as KUBEBUILDER_ASSETS does for all labs.
    """
    assets = Path(named) if (named := os.environ.get("REAL_NODES_ASSETS")) else None
    directory = tmp_path_factory.mktemp("product")
    async with product_on_real_nodes(
        directory, assets=assets, spare_nodes=1, audit_log=directory / "audit.log"
    ) as running:
        yield running
