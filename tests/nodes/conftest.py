"""One lab for all tests of a file: a lab with real nodes keeps part of a core busy for as long as it runs."""

import pytest_asyncio

from tests.support.backends.real_nodes import product_on_real_nodes


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def product(tmp_path_factory):
    async with product_on_real_nodes(tmp_path_factory.mktemp("product")) as running:
        yield running
