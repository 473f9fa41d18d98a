"""One stage for all tests of a file: a lab with real nodes keeps part of a core busy for as long as it runs."""

import pytest_asyncio

from tests.nodes.stage import running_stage


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def stage(tmp_path_factory):
    async with running_stage(tmp_path_factory.mktemp("stage")) as running:
        yield running
