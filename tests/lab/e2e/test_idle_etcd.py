"""A replacement in an etcd with a long history, to which nobody writes meanwhile."""

import asyncio

import pytest

from lab.fixture.names import REPLICAS
from lab.options import LabOptions
from tests.support.product import FAILED, product_in_lab

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]
WRITERS, WRITES = 40, 135
"""Together more than the 5,000 entries that a member may be behind, and that a leader keeps for a follower."""


async def test_new_member_serves_although_no_write_follows_its_snapshot(tmp_path):
    async with product_in_lab(
        LabOptions(kubernetes="simulated", pod_management="Parallel"), tmp_path
    ) as product:

        async def write():
            for _ in range(WRITES):
                await product.lab.call_etcd(REPLICAS[0], "kv/put", {"key": "YQ==", "value": ""})

        await asyncio.gather(*(write() for _ in range(WRITERS)))
        await product.lab.destroy(FAILED, "corrupt-db")
        result = await product.result(
            await product.start(procedure="in-place", limits={"rejoin": "60s", "hold": "1s"})
        )
        assert result.outcome == "replaced", result.reason
