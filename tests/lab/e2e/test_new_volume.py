"""A replica whose local disk is lost with its node, on a real API server and real etcd."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from temporalio.client import WorkflowHandle

from lab.fixture.names import claim_of, volume_of
from lab.models import LabStatus
from lab.options import LabOptions
from replace_etcd.cli.commands.lab import ROOM_ELSEWHERE
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.kubernetes.cluster import CLAIM, POD, STATEFUL_SET, VOLUME
from replace_etcd.kubernetes.placement.binding import KEPT_FOR
from replace_etcd.models.result import ReplacementResult
from replace_etcd.replacement.preflight.rights import new_volume_rights, volume_trial_rights
from tests.support.kubernetes.deleted_node import delete_node
from tests.support.product import (
    NAMESPACE,
    WITHIN,
    ProductHarness,
    as_before,
    nothing_lost,
    product_in_lab,
)
from tests.support.replacements.meddling import asked
from tests.support.rights.worker_account import identity, product_with_account
from tests.support.temporal.janitor import restore

pytestmark = pytest.mark.timeout(600)
NODE, ELSEWHERE = "node-2", "node-3"
Run = WorkflowHandle[Any, ReplacementResult]
READ_A_CLASS = Right("get", "storage.k8s.io", "storageclasses")
"""The lab's volumes have none."""


async def let_the_old_disk_go_with_its_claim(product: ProductHarness) -> None:
    """Have the old volume deleted with its claim, unless the replacement retains the volume."""
    policy = {"op": "replace", "path": "/spec/persistentVolumeReclaimPolicy", "value": "Delete"}
    await product.cluster.patch(VOLUME, volume_of("kube-etcd-1"), None, [policy])


async def until(product: ProductHarness, holds: Callable[[LabStatus], bool]) -> None:
    """Wait until the condition holds in the lab."""
    async with asyncio.timeout(WITHIN):
        while not holds(await product.lab.status()):  # noqa: ASYNC110 - only the lab tells
            await asyncio.sleep(0.2)


async def until_node_is_back(product: ProductHarness) -> None:
    """Wait until the node's kubelet has ended the old pod; until then the lab queries that pod, not the new member."""
    await product.lab.set_agent(NODE, running=True)
    await until(product, lambda lab: lab.nodes[NODE] and all(member.healthy for member in lab.members))


async def lose_for_good(product: ProductHarness, node: str) -> None:
    """The machine is gone, and its Node was deleted."""
    await product.lab.power_off(node)
    await delete_node(product.cluster, node)


async def elsewhere(product: ProductHarness, **fields: Any) -> Run:
    """A replacement for which a person has confirmed that the node is off."""
    run = await product.start(new_volume=True, **fields)
    await asked(product, run)
    await run.execute_update("confirm_node_down", {"by": "ann", "reason": "no power"})
    return run


async def node_of(product: ProductHarness, pod: str) -> str:
    found = await product.cluster.get(POD, pod, NAMESPACE)
    assert found is not None
    return str(found["spec"]["nodeName"])


async def revert_the_edit(product: ProductHarness) -> None:
    """Revert the template edit, as somebody else might; a survivor's next restart could then cost the quorum."""
    found = await product.cluster.get(STATEFUL_SET, "kube-etcd", NAMESPACE)
    assert found is not None
    arguments = found["spec"]["template"]["spec"]["containers"][0]["args"]
    flag = arguments.index("--initial-cluster-state=existing")
    pointer = f"/spec/template/spec/containers/0/args/{flag}"
    reverted = [
        {"op": "replace", "path": pointer, "value": "--initial-cluster-state=new"},
        {"op": "replace", "path": "/spec/updateStrategy", "value": {"type": "RollingUpdate"}},
    ]
    await product.cluster.patch(STATEFUL_SET, "kube-etcd", NAMESPACE, reverted)


async def until_joining(product: ProductHarness) -> None:
    """Until new pods join the members that are there, and no rollout restarts the others."""
    async with asyncio.timeout(WITHIN):
        while True:
            now = (await product.lab.report()).after
            if (now.initial_cluster_state, now.update_strategy) == ("existing", {"type": "OnDelete"}):
                return
            await asyncio.sleep(0.2)


@pytest.mark.tier("all")
@pytest.mark.needs("kubectl")
async def test_replica_starts_elsewhere_on_a_new_volume_and_the_old_volume_is_kept(tmp_path: Path) -> None:
    """With the rights of `deploy/kubernetes/rbac.yaml`: no other is needed."""
    async with (
        identity("real", tmp_path, whole_node=True, **ROOM_ELSEWHERE) as who,
        product_with_account(who, tmp_path) as product,
    ):
        await let_the_old_disk_go_with_its_claim(product)
        failed = await product.destroy()
        await product.lab.set_agent(NODE, running=False)
        await until(product, lambda lab: not lab.nodes[NODE])
        run = await product.start(new_volume=True)
        assert "confirm_node_down" in (await asked(product, run)).choices
        await run.execute_update("confirm_node_down", {"by": "ann", "reason": "no power"})
        result = await product.result(run)
        await until_node_is_back(product)
        pod = await product.cluster.get(POD, failed, NAMESPACE)
        claim = await product.cluster.get(CLAIM, claim_of(failed), NAMESPACE)
        old = await product.cluster.get(VOLUME, volume_of(failed))
        report = await product.judgement()
        refused, unused = (
            who.refused(),
            who.unused([*new_volume_rights(NAMESPACE), *volume_trial_rights(NAMESPACE)]),
        )
    assert result.outcome == "replaced", result.reason
    assert (refused, unused) == (set(), {READ_A_CLASS})
    nothing_lost(report)
    as_before(report)
    assert [member.healthy and not member.learner for member in report.members] == [True] * 3
    assert (pod or {})["spec"]["nodeName"] == ELSEWHERE
    assert (claim or {})["spec"]["volumeName"] == volume_of("spare")
    assert old is not None, "the old volume is gone"
    assert (old["status"]["phase"], old["spec"]["persistentVolumeReclaimPolicy"]) == ("Released", "Retain")
    assert "its reclaim policy was Delete" in old["metadata"]["annotations"][KEPT_FOR]
    assert any(volume_of(failed) in left for left in result.left)


@pytest.mark.tier("all")
async def test_new_member_lost_with_its_node_is_replaced_too(tmp_path: Path) -> None:
    """The hold names the remedy, and the remedy completes the replacement."""
    options = LabOptions.model_validate(ROOM_ELSEWHERE)
    async with product_in_lab(options, tmp_path) as product:
        failed = await product.destroy()
        run = await product.start(limits={"rejoin": 5})
        await product.reach(run, "promote_member")
        await lose_for_good(product, NODE)
        await asked(product, run)
        await run.execute_update("resolve", {"choice": "retry", "by": "ann"})
        held = await asked(product, run)
        assert "resolve abandon and start again with --new-volume" in held.reason
        await run.execute_update("resolve", {"choice": "abandon", "by": "ann"})
        assert (await product.result(run)).outcome == "left_incomplete"
        run = await product.start(new_volume=True)
        assert "confirm_node_down" in (await asked(product, run)).choices
        await run.execute_update("confirm_node_down", {"by": "ann", "reason": "the machine is gone"})
        result = await product.result(run)
        pod = await product.cluster.get(POD, failed, NAMESPACE)
        report = await product.judgement()
    assert result.outcome == "replaced", result.reason
    nothing_lost(report)
    as_before(report)
    assert [member.healthy and not member.learner for member in report.members] == [True] * 3
    assert (pod or {})["spec"]["nodeName"] == ELSEWHERE


async def goes_on(product: ProductHarness, run: Run, end: str) -> Run:
    """Return the run that continues: this run, or the next run once this one has ended."""
    if end == "terminate":
        await run.terminate("by mistake")
        assert (await restore(product.client)).outcome == "interrupted"
        return await product.start(new_volume=True)
    await asked(product, run)
    await run.execute_update("resolve", {"choice": end, "by": "ann"})
    return run


@pytest.mark.tier("all")
@pytest.mark.parametrize("end", ["terminate", "retry"])
async def test_a_replica_whose_next_node_is_lost_too_moves_once_more(tmp_path: Path, end: str) -> None:
    """A member is already removed, so the flag is not restored to `new` during a question or after a failure."""
    snapshots = tmp_path / "snapshots"
    snapshots.mkdir()
    settings = {
        "REPLACE_ETCD_SNAPSHOT_DIR": str(snapshots),
        "REPLACE_ETCD_JANITOR_INTERVAL_SECONDS": "0",
    }
    async with product_in_lab(
        LabOptions(kubernetes="simulated", spare_nodes=2), tmp_path, **settings
    ) as product:
        failed = await product.destroy()
        await lose_for_good(product, NODE)
        run = await elsewhere(product, join_as="learner", limits={"rejoin": 5})
        await product.reach(run, "promote_member")
        second = await node_of(product, failed)
        await lose_for_good(product, second)
        run = await goes_on(product, run, end)
        assert "confirm_node_down" in (await asked(product, run)).choices
        await revert_the_edit(product)
        await until_joining(product)
        (snapshots / NAMESPACE).rename(tmp_path / "earlier")
        (snapshots / NAMESPACE).touch()  # the preflight does not notice that no snapshot can be kept
        await run.execute_update("confirm_node_down", {"by": "ann", "reason": "the machine is gone"})
        assert "the snapshot cannot be written" in (await asked(product, run)).reason
        await until_joining(product)
        (snapshots / NAMESPACE).unlink()
        await run.execute_update("resolve", {"choice": "retry", "by": "ann"})
        result = await product.result(run)
        report = await product.judgement()
    assert result.outcome == "replaced", result.reason
    nothing_lost(report)
    as_before(report)
    assert [member.healthy and not member.learner for member in report.members] == [True] * 3
    kept = [volume_of(failed)] if end == "retry" else []  # another run has reported it
    kept.append(volume_of(f"spare-{second}"))
    assert [left.split()[1] for left in result.left] == kept
