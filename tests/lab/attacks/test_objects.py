"""Objects that a replacement depends on are deleted during the run, before the removal and after it.

Each run ends with a reason: rolled back, held and left incomplete, or replaced all the same.
"""

from pathlib import Path

import pytest

from lab.models import LabReport
from replace_etcd.kubernetes.cluster import CLAIM, CONFIG_MAP, NODE, PDB, POD
from replace_etcd.kubernetes.cluster import NAMESPACE as NAMESPACES
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from tests.lab.attacks.labs import simulated
from tests.support.product import (
    NAMESPACE,
    SURVIVORS,
    ProductHarness,
    as_before,
    nothing_lost,
    product_in_lab,
    replaced,
    until,
)
from tests.support.replacements.meddling import (
    NODE_OF_FAILED,
    RECORD,
    asked,
    flag_of,
    into_the_drain,
    into_the_window,
    let_it_drain,
    let_it_start,
    nothing_left,
    stateful_set,
)

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces", "etcd-3.5"), pytest.mark.timeout(600)]

OBJECTS = {
    "budget": (PDB, "kube-etcd-pdb", NAMESPACE),
    "record": (CONFIG_MAP, RECORD, NAMESPACE),
    "claim": (CLAIM, "data-kube-etcd-1", NAMESPACE),
    "node": (NODE, NODE_OF_FAILED, None),
    "namespace": (NAMESPACES, NAMESPACE, None),
}


async def delete(product: ProductHarness, what: str) -> None:
    """Delete the object without waiting for its finalizers."""
    kind, name, namespace = OBJECTS[what]
    found = await product.cluster.get(kind, name, namespace)
    assert found is not None
    await product.cluster.delete(kind, name, namespace, uid=found["metadata"]["uid"])


async def test_deleted_record_and_deleted_budget_do_not_cost_the_original_budget(tmp_path: Path) -> None:
    """Without its record a run rolls back before the removal. After the removal the run recreates its own objects."""
    async with product_in_lab(simulated(), tmp_path) as product:
        await product.destroy()
        await _rolls_back_without(product, "deleted the record", "budget", "record")

        await product.lab.start_traffic()
        handle = await into_the_window(product)
        await delete(product, "budget")
        await delete(product, "record")
        await let_it_start(product)
        result = await product.result(handle)
        await nothing_left(product)
        report = await product.judgement()
    replaced(result, report)


@pytest.mark.parametrize(("what", "why"), [("claim", "claim data-kube-etcd-1"), ("node", "node node-2")])
async def test_run_rolls_back_if_a_required_object_is_deleted_before_the_removal(
    tmp_path: Path, what: str, why: str
) -> None:
    async with product_in_lab(simulated(), tmp_path) as product:
        await product.destroy()
        await _rolls_back_without(product, why, what)


async def _rolls_back_without(product: ProductHarness, why: str, *objects: str) -> None:
    handle = await into_the_drain(product)
    for what in objects:
        await delete(product, what)
    await let_it_drain(product)
    result = await product.result(handle)
    assert result.outcome is Outcome.ROLLED_BACK, result.reason
    assert why in result.reason
    await nothing_left(product)
    report = await product.judgement()
    nothing_lost(report)
    as_before(report)
    assert result.plan is not None
    assert {member.id for member in report.members} == {member.id for member in result.plan.members}


@pytest.mark.parametrize("what", ["claim", "node"])
async def test_run_holds_if_a_required_object_is_deleted_after_the_removal(tmp_path: Path, what: str) -> None:
    """The run cannot continue; the survivors keep serving, protected, with a flag that is harmless to them."""
    async with product_in_lab(simulated(), tmp_path) as product:
        await product.destroy()
        handle = await into_the_window(product, limits={"rejoin": "PT5S"})
        await delete(product, what)
        if what != "node":
            await let_it_start(product)
        question = await asked(product, handle)
        assert question.phase is Phase.HELD
        await handle.execute_update("resolve", {"choice": "abandon", "by": "ann", "reason": f"no {what}"})
        result = await product.result(handle)
        assert result.outcome is Outcome.LEFT_INCOMPLETE, result.reason
        assert f"abandoned by ann: no {what}" in result.reason
        assert flag_of(await stateful_set(product)) == "existing"
        report = await product.judgement()
    rests(report)


def rests(report: LabReport) -> None:
    """Assert the safe state: no survivor can be evicted while the new member has no vote."""
    nothing_lost(report)
    assert report.after.pdb_spec is not None
    assert report.after.pdb_spec["maxUnavailable"] == 0
    assert report.after.update_strategy == {"type": "OnDelete"}
    assert len([member for member in report.members if member.healthy]) == 2


@pytest.mark.parametrize("moment", ["before", "after"])
async def test_namespace_deletion_ends_the_run_and_the_node_is_restored(tmp_path: Path, moment: str) -> None:
    """The user cluster is being deleted: only objects outside its namespace need to be restored.

    Even before the removal the outcome is not `rolled_back`, because the members that served are gone.
    """
    async with product_in_lab(simulated(), tmp_path) as product:

        async def has_no_survivors():
            return not any([await product.cluster.get(POD, name, NAMESPACE) for name in SURVIVORS])

        await product.destroy()
        if moment == "before":
            handle = await into_the_drain(product)
            await delete(product, "namespace")
            await until(has_no_survivors)
            await let_it_drain(product)
        else:
            handle = await into_the_window(product, limits={"rejoin": "PT5S", "hold": "PT5S"})
            await delete(product, "namespace")
            await let_it_start(product)
        result = await product.result(handle)
        node = await product.cluster.get(NODE, NODE_OF_FAILED)
    assert result.outcome is Outcome.LEFT_INCOMPLETE, result.reason
    if moment == "before":
        assert (result.etcd.missing, result.left) == (list(SURVIVORS), [])
        assert "the changes of this run are rolled back" in result.reason
    assert node is not None
    assert not node["spec"].get("unschedulable")
    assert not [k for k in node["metadata"].get("annotations") or {} if k.startswith("replace-etcd/")]
