"""Temporal is down for a while, or the cluster changes before an approval arrives."""

from pathlib import Path

import pytest
from temporalio.service import RPCError

from replace_etcd.cluster import PDB, POD
from replace_etcd.models.result import Outcome
from tests.lab.attacks.labs import simulated
from tests.support.faults.proxy import Held, Rule, on
from tests.support.product import (
    FAILED,
    NAMESPACE,
    SETTINGS,
    SURVIVORS,
    Handle,
    ProductHarness,
    product_behind_proxy,
    replaced,
    until,
)
from tests.support.replacements.stale_attempts import UTILITY, arrived

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces", "etcd-3.5"), pytest.mark.timeout(600)]

WIPE = f"{UTILITY}/exec.*command=wipe&"


async def test_run_survives_two_temporal_restarts(tmp_path: Path) -> None:
    """Before the removal and after it; the second time the worker is gone with it, as when a machine goes down."""
    mount, wipe = Held(), Held()
    async with product_behind_proxy(tmp_path, simulated(), database=tmp_path / "temporal.db") as product:
        product.set_proxy_rules(
            Rule(on(method="POST", path=r"/pods(\?|$)"), mount), Rule(on(path=WIPE), wipe)
        )
        await product.destroy()
        handle = await product.start()

        await arrived(mount)
        await product.temporal.process.kill()
        mount.release()
        await product.temporal.process.start()

        await arrived(wipe)
        await product.temporal.process.kill()
        await product.worker.kill()
        wipe.release()
        await product.temporal.process.start()
        await until(lambda: _is_described(handle))  # a worker exits if Temporal does not answer at its start
        await product.worker.start()

        await product.until_step_done(handle, "clean_data_directory")
        result = await product.result(handle)
        report = await product.judgement()
    replaced(result, report)


async def _is_described(handle: Handle) -> bool:
    try:
        await handle.describe()
    except RPCError:
        return False
    return True


async def test_approval_is_refused_if_the_cluster_changed_since_the_plan(tmp_path: Path) -> None:
    """A plan names specific objects; hours later they may have been replaced, or another member may be down."""
    async with product_behind_proxy(tmp_path, simulated()) as product:
        await product.destroy()

        handle = await _waits_for_approval(product)
        budget = await product.cluster.get(PDB, SETTINGS.pdb, NAMESPACE)
        assert budget is not None
        await product.cluster.delete(PDB, SETTINGS.pdb, NAMESPACE, uid=budget["metadata"]["uid"])
        again = {key: budget["metadata"][key] for key in ("name", "namespace", "labels")}
        await product.cluster.create(PDB, budget | {"metadata": again}, NAMESPACE)
        await _approved_is_refused(product, handle, "has changed since the plan was approved")

        handle = await _waits_for_approval(product)
        await product.lab.signal_member(SURVIVORS[1], "stop")
        await _approved_is_refused(product, handle, "the quorum is lost")
        await product.lab.signal_member(SURVIVORS[1], "cont")

        handle = await _waits_for_approval(product)
        pod = await product.cluster.get(POD, FAILED, NAMESPACE)
        assert pod is not None
        uid = pod["metadata"]["uid"]
        await product.cluster.delete(POD, FAILED, NAMESPACE, uid=uid)
        await until(lambda: _is_another(product, uid))
        await _approved_is_refused(product, handle, "has changed since the plan was approved")


async def _waits_for_approval(product: ProductHarness) -> Handle:
    handle = await product.start(require_approval=True)

    async def asks() -> bool:
        progress = await product.progress(handle)
        assert progress.outcome is None, progress
        return progress.waiting_for == "approval"

    await until(asks)
    return handle


async def _approved_is_refused(product: ProductHarness, handle: Handle, why: str) -> None:
    before = await product.cluster_state()
    await handle.execute_update("approve", {"approver": "test"})
    result = await product.result(handle)
    assert result.outcome is Outcome.REFUSED, result.reason
    assert why in result.reason
    assert await product.cluster_state() == before


async def _is_another(product: ProductHarness, uid: str) -> bool:
    pod = await product.cluster.get(POD, FAILED, NAMESPACE)
    return pod is not None and bool(pod["metadata"]["uid"] != uid)
