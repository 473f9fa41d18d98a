"""Nodes: an upgrade has cordoned the replica's node, a survivor's node reboots, the replica's node is dead."""

from pathlib import Path

import pytest

from replace_etcd.kubernetes.cluster import NODE, PDB, POD
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from tests.lab.attacks.labs import simulated
from tests.support.product import NAMESPACE, ProductHarness, nothing_lost, product_in_lab, replaced
from tests.support.replacements.meddling import (
    NODE_OF_FAILED,
    asked,
    flag_in,
    into_the_window,
    let_it_start,
    nothing_left,
    patch_node,
    pod_uids,
    record_of,
    replaced_though_survivors_restarted,
    stateful_set,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces", "etcd-3.5"), pytest.mark.timeout(600)]

SURVIVOR, NODE_OF_SURVIVOR = "kube-etcd-0", "node-1"
WITHIN = 480.0


async def test_a_node_that_an_upgrade_has_cordoned_is_refused_and_stays_cordoned(tmp_path: Path) -> None:
    async with product_in_lab(simulated(), tmp_path) as product:
        await product.destroy()
        await patch_node(
            product, lambda _: [{"op": "add", "path": "/spec/unschedulable", "value": True}], NODE_OF_FAILED
        )
        before, pods = await stateful_set(product), await pod_uids(product)
        result = await product.result(await product.start())
        assert result.outcome is Outcome.REFUSED, result.reason
        assert f"kubectl uncordon {NODE_OF_FAILED}" in result.reason
        node = await product.cluster.get(NODE, NODE_OF_FAILED)
        assert node is not None
        assert node["spec"]["unschedulable"] is True
        assert (await stateful_set(product))["spec"] == before["spec"]
        assert await pod_uids(product) == pods
        await nothing_left(product)
        report = await product.judgement()
    nothing_lost(report)
    assert report.judgement.seconds_without_pdb == 0


async def test_reboot_of_a_survivors_node_blocks_writes_only_while_it_boots(
    tmp_path: Path,
) -> None:
    """The survivor's pod restarts unchanged; if it is deleted, it is recreated with `existing`, which is harmless.

    The survivor has the lowest ordinal: under `OrderedReady` a higher one would wait for the new member to be Ready.
    """
    async with product_in_lab(simulated(), tmp_path) as product:
        await product.destroy()
        handle = await into_the_window(product)
        await product.lab.set_agent(NODE_OF_SURVIVOR, running=False)
        await product.lab.signal_member(SURVIVOR, "kill")
        await product.lab.set_agent(NODE_OF_SURVIVOR, running=True)
        await _serves(product, SURVIVOR)
        pod = await product.cluster.get(POD, SURVIVOR, NAMESPACE)
        assert pod is not None
        assert flag_in(pod) == "new"
        await product.cluster.delete(POD, SURVIVOR, NAMESPACE, uid=pod["metadata"]["uid"], grace=1)
        await until(lambda: _is_another(product, pod["metadata"]["uid"]), within=WITHIN)
        await _serves(product, SURVIVOR)
        again = await product.cluster.get(POD, SURVIVOR, NAMESPACE)
        assert again is not None
        assert flag_in(again) == "existing"
        assert (await product.progress(handle)).phase is Phase.REJOINING
        await let_it_start(product)
        result = await product.result(handle)
        await nothing_left(product)
        report = await product.judgement()
    replaced_though_survivors_restarted(result, report, restarted=[SURVIVOR])


async def _is_another(product: ProductHarness, uid: str) -> bool:
    pod = await product.cluster.get(POD, SURVIVOR, NAMESPACE)
    return pod is not None and pod["metadata"]["uid"] != uid


async def _serves(product: ProductHarness, name: str) -> None:
    """Until the member is healthy again, and with it the quorum."""

    async def healthy() -> bool:
        status = await product.lab.status()
        return status.leader is not None and any(m.name == name and m.healthy for m in status.members)

    await until(healthy, within=WITHIN)


async def test_run_asks_before_any_change_if_the_node_is_dead(tmp_path: Path) -> None:
    """The volume cannot move, so no confirmation helps; the run continues once the node is back."""
    async with product_in_lab(simulated(), tmp_path) as product:
        await product.destroy()
        await product.lab.set_agent(NODE_OF_FAILED, running=False)
        await until(lambda: _not_ready(product), within=WITHIN)
        before = await stateful_set(product)
        handle = await product.start()
        question = await asked(product, handle)
        assert question.phase is Phase.HELD
        assert question.choices == ["resolve retry", "resolve abandon", "abort"]
        assert NODE_OF_FAILED in (await record_of(product)).reason
        assert (await stateful_set(product))["spec"] == before["spec"]
        assert await product.cluster.get(PDB, "kube-etcd-pdb", NAMESPACE) is not None
        await product.lab.set_agent(NODE_OF_FAILED, running=True)
        await until(lambda: _ready(product), within=WITHIN)
        await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
        result = await product.result(handle)
        await nothing_left(product)
        report = await product.judgement()
    replaced(result, report)


async def _ready(product: ProductHarness) -> bool:
    return (await product.lab.status()).nodes[NODE_OF_FAILED]


async def _not_ready(product: ProductHarness) -> bool:
    return not await _ready(product)
