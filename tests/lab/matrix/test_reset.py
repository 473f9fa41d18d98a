"""A run that is reset to before the wipe, although its new member has joined, finds that out and ends by itself."""

import asyncio

import pytest
from temporalio.client import WorkflowFailureError

from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.temporal import replacements
from tests.support.faults.nodes import ModelCluster
from tests.support.faults.user_cluster import FAILED, node_of
from tests.support.faults.workers import matrix_worker
from tests.support.product import product_on_model
from tests.support.temporal.resets import reset_to, tasks_that_scheduled

QUEUE = "reset"
WITHIN = 480.0


@pytest.mark.tier("ci")
@pytest.mark.timeout(600)
async def test_the_new_member_is_kept_and_its_node_stays_schedulable(tmp_path):
    async with product_on_model(tmp_path, ModelCluster) as product:
        process = matrix_worker(tmp_path, QUEUE, product.proxy, product.temporal, hurry=True)
        await process.start()
        try:
            async with asyncio.timeout(WITHIN):
                cluster = await product.backend.make("OrderedReady")
                await product.backend.fail(cluster)
                request = ReplacementRequest(user_cluster=cluster.namespace)
                run = await replacements.start(product.client, request, QUEUE)
                first = await run.result()
                (point,) = await tasks_that_scheduled(run, "clean_data_directory")
                await reset_to(product.client, run.id, point)
                with pytest.raises(WorkflowFailureError) as ended:
                    await product.client.get_workflow_handle(run.id).result()
                again = ReplacementResult.model_validate(ended.value.cause.details[0])
        finally:
            await process.kill()
        node = await product.kube.get("nodes", node_of(cluster.namespace, FAILED))
    assert (first.outcome, again.outcome, again.left) == (Outcome.REPLACED, Outcome.REFUSED, [])
    assert "had ended before the reset" in again.reason
    assert not node["spec"].get("unschedulable")
