"""An image that replaces its own member may stop half-way, and so may a replacement that leaves the rest to it."""

from pathlib import Path

import pytest
from temporalio.client import WorkflowFailureError

from lab import fixture
from lab.fixture.hosted import hosted
from lab.kube_client import KubeClient
from lab.options import LabOptions
from replace_etcd.cluster import POD
from replace_etcd.etcd.etcdctl import LOG_IN
from replace_etcd.models.result import Outcome
from tests.support.lab.remote_exec import execute
from tests.support.scene import NAMESPACE, as_before, nothing_lost, replaced, scene_of
from tests.support.waiting import until


@pytest.mark.needs("time")
@pytest.mark.parametrize("shape", ["bitnami", "k0smotron"])
async def test_an_image_that_has_added_its_member_and_never_started_it(tmp_path: Path, shape: str) -> None:
    """The pod hangs after that; the added member is never started, and the image adds another one in the end."""
    options = LabOptions.model_validate({"shape": shape})
    first, failed, _ = fixture.facts_of(options).replicas(options.members)
    async with (
        scene_of(options, tmp_path) as scene,
        KubeClient.from_kubeconfig(scene.lab.kubeconfig) as admin,
    ):
        (old,) = [member for member in await scene.lab.members() if member.name == failed]

        async def typed(*words: str) -> None:
            etcdctl = ("etcdctl", *fixture.etcdctl_options(options, first))
            command = ("sh", "-c", LOG_IN, "sh", *etcdctl, "member", *words)

            async def accepted() -> bool:
                return (await execute(admin, NAMESPACE, first, *command, container="etcd")).exit_code == 0

            await until(accepted)

        await scene.destroy(failed, "hang")
        await typed("remove", old.id)
        await typed("add", failed, f"--peer-urls={hosted()[shape].peer_url.format(pod=failed)}")
        result = await scene.result(await scene.start())
        report = await scene.judgement()
    assert (result.outcome, result.left) == ("replaced", []), result.reason
    nothing_lost(report)
    assert len([member for member in report.members if member.healthy]) == options.members


KUBERMATIC = LabOptions(shape="kubermatic")
"""Its controller resets StatefulSet and PodDisruptionBudget, so nothing protects the survivors but what it wants."""


@pytest.mark.needs("time")
async def test_a_worker_that_dies_after_the_removal_is_succeeded_by_another(tmp_path: Path) -> None:
    """After a minute no pod is Ready, because each asks for all members, and none can be evicted."""
    async with scene_of(KUBERMATIC, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as scene:
        await scene.destroy("etcd-1")

        async def none_is_ready() -> bool:
            pods = (await scene.lab.status()).pods
            return not any(pod.ready for pod in pods if pod.name.startswith("etcd-"))

        await until(none_is_ready, within=240)
        failed = await scene.cluster.get(POD, "etcd-1", NAMESPACE)
        assert failed is not None
        uid = failed["metadata"]["uid"]
        assert not (await scene.cluster.evict(NAMESPACE, "etcd-1", uid=uid, dry_run=True)).admitted
        handle = await scene.start(require_snapshot=True)
        await scene.reach(handle, "clean_data_directory")
        await scene.worker.kill()
        await scene.worker.start()
        result = await scene.result(handle)
        report = await scene.judgement()
    replaced(result, report)


@pytest.mark.needs("time")
async def test_a_stop_before_the_removal_leaves_the_member_that_failed(tmp_path: Path) -> None:
    """Its pod was deleted, and the next one starts on the old data."""
    async with scene_of(KUBERMATIC, tmp_path) as scene:
        before = await scene.cluster.get(POD, "etcd-1", NAMESPACE)
        await scene.destroy("etcd-1")
        handle = await scene.start()
        await scene.reach(handle, "protect_survivors")
        await handle.cancel()
        with pytest.raises(WorkflowFailureError):
            await handle.result()
        progress = await scene.progress(handle)
        pod = await scene.cluster.get(POD, "etcd-1", NAMESPACE)
        report = await scene.judgement()
    assert progress.outcome is Outcome.CANCELLED, progress.reason
    assert before is not None
    assert pod is not None
    assert pod["metadata"]["uid"] != before["metadata"]["uid"]
    nothing_lost(report)
    as_before(report)
    assert "etcd-1" in {member.name for member in report.members if not member.healthy}
