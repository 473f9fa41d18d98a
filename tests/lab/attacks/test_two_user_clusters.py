"""Two user clusters on the same nodes, each with a failed member on the same one: two replacements at once."""

from pathlib import Path
from typing import Any

import pytest

from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.lab.attacks.labs import simulated
from tests.support.faults.proxy import Held, Rule, on
from tests.support.product import (
    FAILED,
    NAMESPACE,
    Handle,
    ProductHarness,
    product_behind_proxy,
    replaced,
    until,
)
from tests.support.replacements.another_user_cluster import AnotherUserCluster
from tests.support.replacements.stale_attempts import UTILITY, arrived

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces", "etcd-3.5"), pytest.mark.timeout(600)]


async def test_of_two_replacements_on_one_node_the_second_waits_and_both_end_well(tmp_path: Path) -> None:
    """The second replacement reports its wait, and waits before it changes anything in its own user cluster."""
    wipe = Held()
    async with product_behind_proxy(tmp_path, simulated()) as product:
        other = Other(product)
        await other.set_up()
        product.set_proxy_rules(Rule(on(path=f"{UTILITY}/exec.*command=wipe&"), wipe))
        await product.destroy()
        await other.destroy(FAILED)
        first = await product.start(drain="replica")
        await arrived(wipe)

        before = await other.cluster_state()
        second = await other.start(drain="replica")
        await other.says(second, f"which the replacement of {NAMESPACE} has")
        assert (await product.progress(second)).phase is Phase.WAITING_FOR_NODE
        assert await other.cluster_state() == before
        wipe.release()

        result, others = await product.result(first), await product.result(second)
        assert others.outcome is Outcome.REPLACED, others.reason
        assert others.left == []
        await other.lost_nothing(before, FAILED)
        report = await product.judgement()
    replaced(result, report)


class Other(AnotherUserCluster):
    """The second user cluster, with a replacement of its own."""

    def __init__(self, product: ProductHarness) -> None:
        super().__init__(product.cluster)
        self._product = product

    async def start(self, **fields: Any) -> Handle:
        """Start its replacement."""
        return await self._product.client.start_workflow(
            "ReplaceEtcdReplica",
            {"user_cluster": self.namespace, **fields},
            id=f"replace-etcd.{self.namespace}",
            task_queue="replace-etcd",
            result_type=ReplacementResult,
        )

    async def says(self, handle: Handle, words: str) -> None:
        """Wait until the current step reports this text in its heartbeat; a run that has ended never will."""

        async def said() -> bool:
            progress = await self._product.progress(handle)
            assert progress.outcome is None, progress.verdicts
            pending = (await handle.describe()).raw_description.pending_activities
            return any(words in str(activity.heartbeat_details) for activity in pending)

        await until(said)
