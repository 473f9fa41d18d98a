"""The manual's parent workflow against the lab."""

import asyncio

import pytest

from lab.options import LabOptions
from replace_etcd.client import Outcome, find_run, result_of
from replace_etcd.kubernetes.cluster import NODE
from tests.support.clients.python_examples import team_worker
from tests.support.product import NAMESPACE, WITHIN, as_before, nothing_lost, product_in_lab
from tests.support.replacements.afterwards import nothing_left_behind
from tests.support.replacements.meddling import let_it_drain
from tests.support.replacements.shared_lab import block_the_drain
from tests.support.waiting import until


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
async def test_a_run_rolls_back_when_its_parent_is_terminated_in_the_drain(tmp_path):
    async with (
        product_in_lab(LabOptions(), tmp_path) as product,
        product.running("team", *team_worker(tmp_path, product.temporal.address, "incidents")),
    ):
        client = product.client
        await product.destroy()
        await block_the_drain(product)
        parent = await client.start_workflow("EtcdIncident", NAMESPACE, id="INC-1", task_queue="incidents")
        child = await until(lambda: find_run(client, NAMESPACE))
        await product.reach(child, "drain_node")
        assert any(node["spec"].get("unschedulable") for node in await product.cluster.find(NODE))
        await parent.terminate()
        assert (await asyncio.wait_for(result_of(child), WITHIN)).outcome is Outcome.CANCELLED
        await nothing_left_behind(product)
        report = await product.judgement()
        nothing_lost(report)
        as_before(report)

        await let_it_drain(product)
        again = await client.start_workflow("EtcdIncident", NAMESPACE, id="INC-2", task_queue="incidents")
        assert await asyncio.wait_for(again.result(), WITHIN) == "kube-etcd-1 is replaced"
