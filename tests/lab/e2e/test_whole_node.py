"""Every failed replica of a node, on real etcd: found, approved once, and replaced or moved."""

import asyncio
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from temporalio.client import WorkflowFailureError, WorkflowHandle

from lab.options import LabOptions
from replace_etcd.cli.commands.lab import ROOM_ELSEWHERE, break_lab
from replace_etcd.cli.exits import Exit
from replace_etcd.kubernetes.cluster import NODE as NODES
from replace_etcd.kubernetes.cluster import POD, STATEFUL_SET
from replace_etcd.models.failed_replicas import FailedReplicasResult
from replace_etcd.models.result import Progress
from replace_etcd.models.survey import WORKFLOW_TYPE, Survey
from replace_etcd.temporal import replacements
from tests.support.kubernetes.deleted_node import delete_node, delete_pods
from tests.support.product import (
    NAMESPACE,
    WITHIN,
    ProductHarness,
    as_before,
    nothing_lost,
    product_in_lab,
)
from tests.support.replacements.another_user_cluster import AnotherUserCluster
from tests.support.rights.worker_account import identity, product_with_account
from tests.support.scripted import holds

pytestmark = pytest.mark.timeout(600)
NODE = "node-2"
ON_THE_NETWORK = LabOptions(shapes=("network-disks", "soft-anti-affinity"))
WITH_A_SPARE_DISK = LabOptions.model_validate({"kubernetes": "simulated", **ROOM_ELSEWHERE})


async def start(product: ProductHarness, **fields: Any) -> WorkflowHandle[Any, FailedReplicasResult]:
    return await product.client.start_workflow(
        "ReplaceFailedReplicas",
        fields,
        id="replace-failed-etcd.all",
        task_queue="replace-etcd",
        result_type=FailedReplicasResult,
    )


async def waiting(run: WorkflowHandle[Any, FailedReplicasResult]) -> Progress:
    return await asyncio.wait_for(holds.waiting(run), WITHIN)


async def result_of(run: WorkflowHandle[Any, FailedReplicasResult]) -> FailedReplicasResult:
    return await asyncio.wait_for(run.result(), WITHIN)


async def survey(product: ProductHarness, **fields: Any) -> Survey:
    """What `replace-etcd survey` prints."""
    found: Survey = await product.client.execute_workflow(
        WORKFLOW_TYPE,
        fields,
        id="survey-etcd.a-test",
        task_queue="replace-etcd",
        result_type=Survey,
        execution_timeout=timedelta(seconds=WITHIN),
    )
    return found


async def lose(product: ProductHarness, node: str) -> None:
    """Lose the node, as people do in a drill."""
    async with asyncio.timeout(WITHIN):
        assert await break_lab(product.lab.layout.directory, None, node, "corrupt-wal") == Exit.OK


@pytest.mark.tier("ci")
async def test_the_replica_of_a_dead_node_serves_again_elsewhere_after_one_confirmation(
    tmp_path: Path,
) -> None:
    """The volume is network storage, so the replica keeps its data."""
    async with product_in_lab(ON_THE_NETWORK, tmp_path) as product:
        await product.lab.start_traffic()
        await lose(product, NODE)
        run = await start(product, node=NODE)
        assert "confirm_node_down" in (await waiting(run)).choices
        await run.execute_update(
            "confirm_node_down", {"by": "ann", "reason": "no power", "out_of_service": True}
        )
        await run.execute_update("approve", {"approver": "ann"})
        (one,) = (await result_of(run)).replicas
        assert "out-of-service" not in str((await product.cluster.get(NODES, NODE) or {})["spec"])
        pod = await product.cluster.get(POD, one.replica, NAMESPACE)
        report = await product.judgement()
    assert (one.node, one.state) == (NODE, "recovered")
    assert pod is not None
    assert pod["spec"]["nodeName"] != NODE
    assert report.judgement.lost_writes == 0
    as_before(report)


@pytest.mark.tier("all")
@pytest.mark.parametrize("procedure", ["runbook", "in-place"])
async def test_an_approval_holds_if_the_node_is_deleted_after_the_plan_was_made(
    tmp_path: Path, procedure: str
) -> None:
    """The replica, whose disk was on that node, starts elsewhere on a new volume."""
    async with product_in_lab(WITH_A_SPARE_DISK, tmp_path) as product:
        await product.lab.start_traffic()
        await lose(product, NODE)
        run = await start(product, node=NODE, new_volume=True, procedure=procedure)
        await waiting(run)
        await delete_node(product.cluster, NODE)
        await run.execute_update("confirm_node_down", {"by": "ann", "reason": "the machine is gone"})
        await run.execute_update("approve", {"approver": "ann"})
        (one,) = (await result_of(run)).replicas
        report = await product.judgement()
    assert (one.node, one.state) == (NODE, "replaced"), one.reason
    assert report.judgement.lost_writes == 0
    as_before(report)


@pytest.mark.tier("all")
@pytest.mark.parametrize(
    ("deleted", "scopes"), [("node", [{"node": NODE}, {}]), ("pods", [{"node": NODE}])], ids=["node", "pods"]
)
async def test_replica_of_a_lost_node_is_found_by_its_volume(
    tmp_path: Path, deleted: str, scopes: list[dict[str, str]]
) -> None:
    """No survey ran before the node's pods were deleted; a request without a new volume is advised to ask for one."""
    async with product_in_lab(WITH_A_SPARE_DISK, tmp_path) as product:
        await product.lab.start_traffic()
        if deleted == "node":
            await product.lab.power_off(NODE)
            await delete_node(product.cluster, NODE)
        else:
            await lose(product, NODE)
            await delete_pods(product.cluster, NODE)
        for where in scopes:
            ((lost,),) = [etcd.not_healthy for etcd in (await survey(product, **where)).etcds]
            assert (lost.pod, lost.node) == ("kube-etcd-1", NODE), where
            with pytest.raises(WorkflowFailureError) as refused:
                await result_of(await start(product, **where))
            assert "start again with --new-volume" in str(refused.value.cause), where
        run = await start(product, **scopes[-1], new_volume=True)
        assert "confirm_node_down" in (await waiting(run)).choices
        await run.execute_update("confirm_node_down", {"by": "ann", "reason": "the machine is gone"})
        await run.execute_update("approve", {"approver": "ann"})
        (one,) = (await result_of(run)).replicas
        report = await product.judgement()
    assert (one.node, one.state) == (NODE, "replaced"), one.reason
    assert report.judgement.lost_writes == 0
    as_before(report)


@pytest.mark.tier("all")
@pytest.mark.needs("namespaces")
async def test_all_user_clusters_of_a_dead_node_recover_except_the_refused_one(
    tmp_path: Path,
) -> None:
    """One confirmation and one approval; meanwhile the worker is killed, too."""
    async with product_in_lab(ON_THE_NETWORK, tmp_path) as product:
        others = [AnotherUserCluster(product.cluster, f"user-cluster-{number}") for number in (2, 3, 4)]
        for other in others:
            await other.set_up()
        *moving, without_quorum = others
        on_other_nodes = [pod for pod, node in (await without_quorum.places()).items() if node != NODE]
        await without_quorum.destroy(on_other_nodes[0])
        await product.lab.start_traffic()
        await lose(product, NODE)
        run = await start(product, node=NODE)
        await waiting(run)
        await run.execute_update("approve", {"approver": "ann"})
        await run.execute_update("confirm_node_down", {"by": "ann", "reason": "no power"})
        await product.worker.kill()
        await product.worker.start()
        with pytest.raises(WorkflowFailureError) as caught:
            await result_of(run)
        result = FailedReplicasResult.model_validate(caught.value.cause.details[0])  # type: ignore[attr-defined]
        states = {one.user_cluster: one.state for one in result.replicas}
        assert states.pop(without_quorum.namespace) == "refused"
        assert set(states.values()) == {"recovered"}, result.reason
        for other in moving:
            assert await other.serves()
            assert NODE not in (await other.places()).values()
        assert (await product.judgement()).judgement.lost_writes == 0


@pytest.mark.tier("all")
@pytest.mark.needs("kubectl")
async def test_plan_of_a_node_creates_nothing_and_a_start_replaces_the_failed_replica(tmp_path: Path) -> None:
    """With `imagePullPolicy: Always` a start needs a trial Pod. The API server's audit log shows every request."""
    async with (
        identity("real", tmp_path, whole_node=True) as who,
        product_with_account(who, tmp_path) as product,
    ):
        await product.destroy()
        always = [
            {"op": "replace", "path": "/spec/updateStrategy", "value": {"type": "OnDelete"}},
            {"op": "add", "path": "/spec/template/spec/containers/0/imagePullPolicy", "value": "Always"},
        ]
        await product.cluster.patch(STATEFUL_SET, "kube-etcd", NAMESPACE, always)

        def changes() -> set[str]:
            return {
                f"{entry['verb']} {entry['objectRef']['resource']}"
                for entry in who.entries()
                if entry["verb"] not in ("get", "list", "watch")
                and "dryRun=All" not in entry["requestURI"]
                and not entry["objectRef"]["resource"].startswith("selfsubject")
            }

        code, out, err = await product.run_cli("plan", "--node", NODE)
        assert (code, changes()) == (Exit.OK, set()), out + err
        run = await start(product)
        await waiting(run)
        assert "create pods" in changes()
        await run.execute_update("approve", {"approver": "ann"})
        (one,) = (await result_of(run)).replicas
        result = await product.result(replacements.handle(product.client, one.workflow_id, one.run_id))
        report = await product.judgement()
    assert (one.user_cluster, one.replica, one.state) == (NAMESPACE, "kube-etcd-1", "replaced")
    assert result.new_member_id in {member.id for member in report.members if member.healthy}
    nothing_lost(report)
