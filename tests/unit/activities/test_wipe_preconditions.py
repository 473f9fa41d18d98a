"""Before the wipe, the utility Pod must be the only scheduled pod that uses the volume."""

from types import SimpleNamespace
from typing import Any

import pytest

from activities.replacement.data_directory import DataDirectoryActivities
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.errors import PreconditionFailed, UtilityPodGone, VolumeTaken
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import Fence, UtilityPodInput
from replace_etcd.settings import Settings
from tests.support.scripted.script import TARGET

FENCE = Fence(workflow_id="w", first_run_id="r", run_id="r", generation=1, phase=Phase.CLEANING)
INPUT = UtilityPodInput(target=TARGET, fence=FENCE, utility_uid="uid-utility", member_inode="7")


def pod(name: str, *, node: str | None = "node-2", **metadata: str) -> Pod:
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": TARGET.claim}}
    return Pod(
        {
            "metadata": {"name": name, "uid": f"uid-{name}", **metadata},
            "spec": {"volumes": [volume], "nodeName": node},
        }
    )


UTILITY = pod("utility")
SUCCESSOR = pod("kube-etcd-1")


async def check_volume_is_free(*pods: Pod) -> None:
    async def find(*_: str, **__: object) -> list[Pod]:
        return list(pods)

    tools: Any = SimpleNamespace(cluster=SimpleNamespace(find=find), settings=Settings())
    await DataDirectoryActivities(tools)._volume_must_be_free(INPUT)


async def test_unscheduled_pod_does_not_block_the_wipe() -> None:
    await check_volume_is_free(UTILITY, pod("kube-etcd-1", node=None))


async def test_scheduled_pod_with_the_volume_blocks_the_wipe() -> None:
    with pytest.raises(VolumeTaken, match="pod kube-etcd-1 uses data-kube-etcd-1 on node-2"):
        await check_volume_is_free(UTILITY, SUCCESSOR)


async def test_terminating_pod_with_the_volume_fails_the_precondition() -> None:
    with pytest.raises(PreconditionFailed, match="nothing was deleted"):
        await check_volume_is_free(UTILITY, pod("kube-etcd-1", deletionTimestamp="2026-01-01T00:00:00Z"))


async def test_wipe_fails_if_the_utility_pod_is_gone() -> None:
    with pytest.raises(UtilityPodGone):
        await check_volume_is_free(pod("another-utility", node=None))
