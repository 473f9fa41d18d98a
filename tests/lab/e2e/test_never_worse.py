"""A replacement that fails or is stopped in its drain rolls back: the user cluster is never worse off than before."""

import asyncio

import pytest
import pytest_asyncio
from temporalio.client import WorkflowFailureError
from temporalio.exceptions import CancelledError

from lab.options import LabOptions
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.support.product import (
    WITHIN,
    ProductHarness,
    as_before,
    nothing_lost,
    product_in_lab,
)
from tests.support.replacements.afterwards import BLOCKING, nothing_left_behind
from tests.support.replacements.shared_lab import block_the_drain, with_failed_member
from tests.support.temporal.resets import reset_to, tasks_that_scheduled

pytestmark = pytest.mark.timeout(600)
BACK_UP = "back_up_pod_disruption_budget"


@pytest_asyncio.fixture(scope="class", loop_scope="class")
async def product(tmp_path_factory):
    async with product_in_lab(LabOptions(), tmp_path_factory.mktemp("product")) as started:
        await block_the_drain(started)
        yield started


@pytest.mark.asyncio(loop_scope="class")
class TestOnOneLab:
    @pytest.mark.tier("all")
    async def test_a_drain_that_is_blocked_is_rolled_back(self, product: ProductHarness) -> None:
        await with_failed_member(product)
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
    async def test_cancel_during_the_drain_rolls_everything_back(self, product: ProductHarness) -> None:
        await with_failed_member(product)
        handle = await product.start()
        await product.reach(handle, "drain_node")
        await handle.cancel()
        with pytest.raises(WorkflowFailureError) as caught:
            await asyncio.wait_for(handle.result(), WITHIN)
        assert isinstance(caught.value.cause, CancelledError)
        assert (await product.progress(handle)).outcome is Outcome.CANCELLED
        await nothing_left_behind(product)
        report = await product.judgement()
        nothing_lost(report)
        as_before(report)

    @pytest.mark.tier("all")
    async def test_run_cancelled_right_after_a_reset_rolls_everything_back(
        self,
        product: ProductHarness,
    ) -> None:
        """The run is cancelled before its next task: its history has the record, but none of the later steps."""
        await with_failed_member(product)
        handle = await product.start()
        await product.reach(handle, "drain_node")
        await product.worker.stop(grace=5.0)
        (point,) = await tasks_that_scheduled(handle, BACK_UP)
        run_id = await reset_to(product.client, handle.id, point)
        again = product.client.get_workflow_handle(handle.id, run_id=run_id, result_type=ReplacementResult)
        await again.cancel()
        await product.worker.start()
        with pytest.raises(WorkflowFailureError) as caught:
            await asyncio.wait_for(again.result(), WITHIN)
        assert isinstance(caught.value.cause, CancelledError)
        assert await tasks_that_scheduled(again, BACK_UP) == [], "it was to be stopped before"
        await nothing_left_behind(product)
        report = await product.judgement()
        nothing_lost(report)
        as_before(report)
