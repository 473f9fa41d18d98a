"""A waiting step blocks no other step: a dead node breaks members of many user clusters, which take turns.

The worker has one activity slot here, so a single step that waited in that slot would block all others.
"""

import asyncio
from pathlib import Path

import pytest

from lab.kube_client import KubeClient
from replace_etcd.kubernetes.edits.cordon import NODE_LOCK
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Outcome
from replace_etcd.temporal import replacements
from tests.support.backends.model import ModelBackend
from tests.support.faults.nodes import ModelCluster
from tests.support.faults.user_cluster import FAILED, node_of
from tests.support.faults.workers import matrix_worker
from tests.support.product import ProductHarness, product_on_model

QUEUE = "one-at-a-time"
WITHIN = 480.0
POLL = 0.05


@pytest.mark.tier("ci")
@pytest.mark.timeout(600)
async def test_replacement_waiting_for_its_node_does_not_block_other_replacements(tmp_path: Path) -> None:
    async with product_on_model(tmp_path, ModelCluster) as product:
        one_at_a_time = matrix_worker(
            tmp_path, QUEUE, product.proxy, product.temporal, hurry=True, max_concurrent_activities=1
        )
        await one_at_a_time.start()
        try:
            async with asyncio.timeout(WITHIN):
                second = await _failed(product)
                await _give_node(
                    product.kube, second, to="default"
                )  # a lock ends if its namespace does not exist
                waiting = await _start(product, second)
                await _until_it_waits(waiting)

                first = await _start(product, await _failed(product))
                ended = await replacements.ending(first)
                assert ended.outcome is Outcome.REPLACED, ended.reason

                await _give_node(product.kube, second, to=None)
                ended = await replacements.ending(waiting)
                assert ended.outcome is Outcome.REPLACED, ended.reason
        finally:
            await one_at_a_time.kill()


async def _failed(product: ProductHarness[ModelBackend[ModelCluster]]) -> str:
    cluster = await product.backend.make("OrderedReady")
    await product.backend.fail(cluster)
    return cluster.namespace


async def _start(
    product: ProductHarness[ModelBackend[ModelCluster]], user_cluster: str
) -> replacements.Handle:
    return await replacements.start(product.client, ReplacementRequest(user_cluster=user_cluster), QUEUE)


async def _until_it_waits(run: replacements.Handle) -> None:
    while True:
        seen = await replacements.progress(run)
        if seen is not None and seen.phase is Phase.WAITING_FOR_NODE and seen.current == "take_node":
            return
        await asyncio.sleep(POLL)


async def _give_node(client: KubeClient, user_cluster: str, *, to: str | None) -> None:
    annotations = {"metadata": {"annotations": {NODE_LOCK: to}}}
    await client.patch("nodes", node_of(user_cluster, FAILED), annotations)
