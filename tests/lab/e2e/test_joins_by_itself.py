"""An image that replaces its own member may stop half-way, and so may a replacement that leaves the rest to it."""

import asyncio
from pathlib import Path

import pytest
from temporalio.client import WorkflowFailureError

from lab import fixture
from lab.fixture.hosted import hosted
from lab.kube_client import KubeClient
from lab.options import LabOptions
from replace_etcd.etcd.etcdctl import LOG_IN
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.models.result import Outcome
from tests.support.lab.remote_exec import execute
from tests.support.product import NAMESPACE, WITHIN, as_before, nothing_lost, product_in_lab, replaced
from tests.support.replacements.shared_lab import until_begun
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(600)


@pytest.mark.tier("all")
@pytest.mark.parametrize(
    ("shape", "procedure"), [("bitnami", "runbook"), ("bitnami", "in-place"), ("k0smotron", "in-place")]
)
async def test_member_that_the_image_added_but_never_started_is_replaced(
    tmp_path: Path, shape: str, procedure: str
) -> None:
    """The pod hangs after that; the added member is never started, and the image adds another one in the end."""
    options = LabOptions.model_validate({"shape": shape, "kubernetes": "simulated"})
    first, failed, _ = fixture.facts_of(options).replicas(options.members)
    async with (
        product_in_lab(options, tmp_path) as product,
        KubeClient.from_kubeconfig(product.lab.kubeconfig) as admin,
    ):
        (old,) = [member for member in await product.lab.members() if member.name == failed]

        async def typed(*words: str) -> None:
            etcdctl = ("etcdctl", *fixture.etcdctl_options(options, first))
            command = ("sh", "-c", LOG_IN, "sh", *etcdctl, "member", *words)

            async def accepted() -> bool:
                return (await execute(admin, NAMESPACE, first, *command, container="etcd")).exit_code == 0

            await until(accepted)

        await product.destroy(failed, "hang")
        await typed("remove", old.id)
        await typed("add", failed, f"--peer-urls={hosted()[shape].peer_url.format(pod=failed)}")
        result = await product.result(await product.start(procedure=procedure))
        report = await product.judgement()
    assert (result.outcome, result.left) == ("replaced", []), result.reason
    nothing_lost(report)
    assert len([member for member in report.members if member.healthy]) == options.members


KUBERMATIC = LabOptions(kubernetes="simulated", shape="kubermatic")
"""Its controller resets StatefulSet and PodDisruptionBudget, so nothing protects the survivors but what it wants."""


@pytest.mark.tier("all")
async def test_second_worker_continues_after_the_first_dies_past_the_removal(tmp_path: Path) -> None:
    """After a minute no pod is Ready, because each asks for all members, and none can be evicted."""
    async with product_in_lab(KUBERMATIC, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        await product.destroy("etcd-1")

        async def none_is_ready() -> bool:
            pods = (await product.lab.status()).pods
            return not any(pod.ready for pod in pods if pod.name.startswith("etcd-"))

        await until(none_is_ready, within=240)
        failed = await product.cluster.get(POD, "etcd-1", NAMESPACE)
        assert failed is not None
        uid = failed["metadata"]["uid"]
        assert not (await product.cluster.evict(NAMESPACE, "etcd-1", uid=uid, dry_run=True)).admitted
        handle = await product.start(require_snapshot=True)
        await until_begun(product, handle, "clean_data_directory")
        await product.worker.kill()
        await product.worker.start()
        result = await product.result(handle)
        report = await product.judgement()
    replaced(result, report)


@pytest.mark.tier("all")
async def test_a_stop_before_the_removal_leaves_the_member_that_failed(tmp_path: Path) -> None:
    """Its pod was deleted, and the next one starts on the old data."""
    async with product_in_lab(KUBERMATIC, tmp_path) as product:
        before = await product.cluster.get(POD, "etcd-1", NAMESPACE)
        await product.destroy("etcd-1")
        handle = await product.start(procedure="runbook")
        await until_begun(product, handle, "protect_survivors")
        await handle.cancel()
        with pytest.raises(WorkflowFailureError):
            await asyncio.wait_for(handle.result(), WITHIN)
        progress = await product.progress(handle)
        pod = await product.cluster.get(POD, "etcd-1", NAMESPACE)
        report = await product.judgement()
    assert progress.outcome is Outcome.CANCELLED, progress.reason
    assert before is not None
    assert pod is not None
    assert pod["metadata"]["uid"] != before["metadata"]["uid"]
    nothing_lost(report)
    as_before(report)
    assert "etcd-1" in {member.name for member in report.members if not member.healthy}
