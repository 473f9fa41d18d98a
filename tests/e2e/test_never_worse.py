"""Steps that fail, workers that die, people who stop it: the user cluster is never worse off than before."""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest
from temporalio.client import WorkflowFailureError
from temporalio.exceptions import CancelledError

from lab.client import LabError
from lab.options import LabOptions
from replace_etcd.cluster import CONFIG_MAP, PDB
from replace_etcd.models.record import Record
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.support.afterwards import BLOCKING, nothing_left_behind
from tests.support.product import NAMESPACE, ProductHarness, as_before, nothing_lost, product_in_lab, replaced
from tests.support.resets import reset_to, tasks_that_scheduled

BACK_UP = "back_up_pod_disruption_budget"


@pytest.mark.tier("ci")
async def test_a_drain_that_is_blocked_is_rolled_back(tmp_path: Path) -> None:
    async with product_in_lab(LabOptions(), tmp_path) as product:
        await product.cluster.create(PDB, BLOCKING, "user-cluster-2")
        await product.destroy()
        result = await product.result(await product.start(limits={"drain": "PT8S"}))
        await nothing_left_behind(product)
        report = await product.judgement()
    assert result.outcome is Outcome.ROLLED_BACK, result.reason
    assert "drain_node" in result.reason
    assert BLOCKING["metadata"]["name"] in result.reason
    nothing_lost(report)
    as_before(report)
    assert {member.id for member in report.members} == {member.id for member in result.plan.members}  # type: ignore[union-attr]


@pytest.mark.tier("all")
async def test_cancel_during_the_drain_rolls_everything_back(tmp_path: Path) -> None:
    async with product_in_lab(LabOptions(), tmp_path) as product:
        await product.cluster.create(PDB, BLOCKING, "user-cluster-2")
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, "drain_node")
        await handle.cancel()
        with pytest.raises(WorkflowFailureError) as caught:
            await handle.result()
        assert isinstance(caught.value.cause, CancelledError)
        assert (await product.progress(handle)).outcome is Outcome.CANCELLED
        await nothing_left_behind(product)
        report = await product.judgement()
    nothing_lost(report)
    as_before(report)


@pytest.mark.tier("all")
async def test_run_cancelled_right_after_a_reset_rolls_everything_back(
    tmp_path: Path,
) -> None:
    """The run is cancelled before its next task: its history has the record, but none of the later steps."""
    async with product_in_lab(LabOptions(), tmp_path) as product:
        await product.cluster.create(PDB, BLOCKING, "user-cluster-2")
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, "drain_node")
        await product.worker.stop(grace=5.0)
        (point,) = await tasks_that_scheduled(handle, BACK_UP)
        run_id = await reset_to(product.client, handle.id, point)
        again = product.client.get_workflow_handle(handle.id, run_id=run_id, result_type=ReplacementResult)
        await again.cancel()
        await product.worker.start()
        with pytest.raises(WorkflowFailureError) as caught:
            await again.result()
        assert isinstance(caught.value.cause, CancelledError)
        assert await tasks_that_scheduled(again, BACK_UP) == [], "it was to be stopped before"
        await nothing_left_behind(product)
        report = await product.judgement()
    nothing_lost(report)
    as_before(report)


@pytest.mark.tier("all")
async def test_second_worker_continues_after_the_first_is_killed_past_the_removal(tmp_path: Path) -> None:
    async with product_in_lab(LabOptions(), tmp_path) as product:
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, "restart_replaced_pod")
        await product.worker.kill()
        await product.worker.start()
        result = await product.result(handle)
        report = await product.judgement()
    replaced(result, report)


@pytest.mark.tier("all")
async def test_flag_stays_existing_and_reason_is_recorded_if_the_new_member_cannot_join(
    tmp_path: Path,
) -> None:
    """After the removal the flag must not be restored; the node is restored, and no survivor can be evicted."""
    async with product_in_lab(LabOptions(), tmp_path) as product:
        await product.destroy()
        handle = await product.start(limits={"rejoin": "PT15S", "hold": "PT5S"})
        await product.reach(handle, "delete_utility_pod")  # once it is added it joins within a second
        cut = asyncio.create_task(_keep_cut_off(product, "kube-etcd-1"))
        result = await product.result(handle)
        cut.cancel()
        config_map = await product.cluster.get(CONFIG_MAP, "kube-etcd-replacement", NAMESPACE)
        assert config_map is not None
        record = Record.from_data(config_map["data"])
        report = await product.judgement()
    assert result.outcome is Outcome.LEFT_INCOMPLETE, result.reason
    assert record.outcome is Outcome.LEFT_INCOMPLETE
    assert "existing" in record.reason
    nothing_lost(report)
    assert (report.after.pdb_spec or {}).get("maxUnavailable") == 0
    assert report.nodes_restored
    assert report.after.initial_cluster_state == "existing"
    assert report.after.update_strategy == {"type": "OnDelete"}


async def _keep_cut_off(product: ProductHarness, pod: str) -> None:
    """A pod that is re-created has a new link: cut each one."""
    while True:
        with suppress(LabError):  # there is no such pod at this moment
            await product.lab.set_link(pod, up=False)
        await asyncio.sleep(0.1)
