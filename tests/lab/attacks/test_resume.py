"""A replacement that was held or abandoned is retried or started again, and finishes the work.

Flag, update strategy and PDB are restored to their original values, which only the record still has.
"""

from pathlib import Path

import pytest

from replace_etcd.kubernetes.cluster import NODE, PDB, POD
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from tests.lab.attacks.labs import simulated
from tests.support.product import NAMESPACE, ProductHarness, product_in_lab, replaced
from tests.support.replacements.meddling import (
    ANOTHER,
    NODE_OF_FAILED,
    ROLLING,
    a_learner_serves,
    asked,
    etcd_35,
    into_the_window,
    let_it_start,
    nothing_left,
    record_of,
    stateful_set,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces", "etcd-3.5"), pytest.mark.timeout(600)]
SOON = {"rejoin": "PT5S"}


async def rests_safely(product: ProductHarness) -> None:
    """Assert that the PDB allows no eviction, `existing` and `OnDelete` stay, and nothing of ours is on the node."""
    budget = await product.cluster.get(PDB, "kube-etcd-pdb", NAMESPACE)
    assert budget is not None
    assert budget["spec"]["maxUnavailable"] == 0
    spec = (await stateful_set(product))["spec"]
    assert spec["updateStrategy"] == {"type": "OnDelete"}
    assert "--initial-cluster-state=existing" in spec["template"]["spec"]["containers"][0]["args"]
    assert await product.cluster.get(POD, "etcd-utility-1", NAMESPACE) is None
    node = await product.cluster.get(NODE, NODE_OF_FAILED)
    assert node is not None
    assert {k for k in node["metadata"]["annotations"] if k.startswith("replace-etcd/")} == {ANOTHER}


async def no_survivor_may_go(product: ProductHarness) -> None:
    """Two voters are left: without either of them there is no quorum."""
    for survivor in ("kube-etcd-0", "kube-etcd-2"):
        pod = await product.cluster.get(POD, survivor, NAMESPACE)
        assert pod is not None
        eviction = await product.cluster.evict(NAMESPACE, survivor, uid=pod["metadata"]["uid"], dry_run=True)
        assert eviction.status == 429, eviction


async def test_abandoned_run_is_finished_by_the_next_run(tmp_path: Path) -> None:
    async with product_in_lab(etcd_35(), tmp_path) as product:
        await product.destroy()
        handle = await into_the_window(product, limits=SOON)
        question = await asked(product, handle)
        assert (question.phase, question.choices) == (Phase.HELD, ["resolve retry", "resolve abandon"])
        await rests_safely(product)
        await handle.execute_update("resolve", {"choice": "abandon", "by": "ann", "reason": "tomorrow"})
        left = await product.result(handle)
        assert left.outcome is Outcome.LEFT_INCOMPLETE, left.reason
        assert "abandoned by ann: tomorrow" in left.reason
        await rests_safely(product)
        record = await record_of(product)
        assert (record.outcome, record.new_member_id) == (Outcome.LEFT_INCOMPLETE, left.new_member_id)
        await let_it_start(product)
        await until(lambda: a_learner_serves(product), within=240)
        await no_survivor_may_go(product)
        result = await product.result(await product.start())
        await nothing_left(product)
        report = await product.judgement()
    replaced(result, report)
    assert result.resumed_from is Phase.ADDING
    assert result.new_member_id == left.new_member_id, "nothing that joined is wiped"
    assert report.after.update_strategy == ROLLING


async def test_held_run_continues_on_retry(tmp_path: Path) -> None:
    """The learner is not promoted during the hold; it reports its status, and refuses to list the members."""
    async with product_in_lab(simulated(), tmp_path) as product:
        await product.destroy()
        handle = await into_the_window(product, limits=SOON)
        await asked(product, handle)
        await let_it_start(product)
        await until(lambda: a_learner_serves(product), within=240)
        await no_survivor_may_go(product)
        await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
        result = await product.result(handle)
        await nothing_left(product)
        report = await product.judgement()
    replaced(result, report)


@pytest.mark.needs("kubernetes")
async def test_retry_continues_with_a_stateful_set_that_was_created_again(tmp_path: Path) -> None:
    """Only the real controller adopts the orphaned pods."""
    async with product_in_lab(etcd_35("real"), tmp_path) as product:
        await product.destroy()
        handle = await into_the_window(product, limits=SOON)
        await asked(product, handle)
        kube, place = product.kube, ("statefulsets", "kube-etcd", NAMESPACE)
        etcd = await kube.get(*place)
        await kube.delete(*place, {"propagationPolicy": "Orphan"})

        async def is_gone() -> bool:
            return await kube.find(*place) is None

        await until(is_gone)
        await kube.create("statefulsets", etcd | {"metadata": {"name": "kube-etcd"}}, NAMESPACE)
        await let_it_start(product)
        await until(lambda: a_learner_serves(product), within=240)
        await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
        result = await product.result(handle)
        await nothing_left(product)
        report = await product.judgement()
    replaced(result, report)
    assert report.after.update_strategy == ROLLING
