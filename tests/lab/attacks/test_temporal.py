"""Temporal is down for a while, or the cluster changes before an approval arrives."""

import shlex
from pathlib import Path

import pytest
from temporalio.service import RPCError

from replace_etcd.kubernetes.cluster import JOB, POD
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.lab.attacks.labs import simulated
from tests.support.clients.binaries import beside_python
from tests.support.faults.proxy import Held, Rule, on
from tests.support.lab.scratch_namespace import pod_spec
from tests.support.product import (
    FAILED,
    NAMESPACE,
    SURVIVORS,
    Handle,
    ProductHarness,
    product_behind_proxy,
    replaced,
    until,
)
from tests.support.remedies.commands import carries_out
from tests.support.remedies.diagnosing import diagnosed_when, has_next_action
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


@carries_out("runs.approval.not_approved")
async def test_approval_covers_the_effects_of_its_plan(tmp_path: Path) -> None:
    """Hours after the plan, another member may be down, a further workload may have come, and the pod may be new."""
    async with product_behind_proxy(tmp_path, simulated()) as product:
        await product.destroy()

        handle = await _waits_for_approval(product)
        await product.lab.signal_member(SURVIVORS[1], "stop")
        await _approved_is_refused(product, handle, "the quorum is lost")
        await product.lab.signal_member(SURVIVORS[1], "cont")

        handle = await _waits_for_approval(product)
        pod = await product.cluster.get(POD, FAILED, NAMESPACE)
        job = await product.cluster.create(JOB, {"metadata": {"name": "import"}}, NAMESPACE)
        owner = {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "name": "import",
            "uid": job.uid,
            "controller": True,
        }
        newcomer = {"metadata": {"name": "import", "ownerReferences": [owner]}}
        await product.cluster.create(POD, newcomer | {"spec": pod_spec(nodeName=pod.node_name)}, NAMESPACE)
        result = await _approved_is_refused(product, handle, f"would now also evict pod {NAMESPACE}/import")

        _, *words = shlex.split(result.situation.remedy[0].commands[0])
        async with product.running("start", beside_python("replace-etcd"), *words):
            handle = product.client.get_workflow_handle(handle.id, result_type=ReplacementResult)

            async def asks_again() -> bool:
                return (await product.progress(handle)).waiting_for == "approval"

            await until(asks_again)
            await product.cluster.delete(POD, FAILED, NAMESPACE, uid=pod.uid)
            await until(lambda: _is_another(product, pod.uid))
            await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_next_action("replace"))
            await handle.execute_update("approve", {"approver": "test"})
            result = await product.result(handle)
        replaced(result, await product.judgement())


async def _waits_for_approval(product: ProductHarness) -> Handle:
    handle = await product.start(require_approval=True)

    async def asks() -> bool:
        progress = await product.progress(handle)
        assert progress.outcome is None, progress
        return progress.waiting_for == "approval"

    await until(asks)
    return handle


async def _approved_is_refused(product: ProductHarness, handle: Handle, why: str) -> ReplacementResult:
    before = await product.cluster_state()
    await handle.execute_update("approve", {"approver": "test"})
    result = await product.result(handle)
    assert result.outcome is Outcome.REFUSED, result.reason
    assert why in result.reason
    assert await product.cluster_state() == before
    return result


async def _is_another(product: ProductHarness, uid: str) -> bool:
    pod = await product.cluster.get(POD, FAILED, NAMESPACE)
    return pod is not None and bool(pod["metadata"]["uid"] != uid)
