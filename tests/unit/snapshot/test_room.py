"""The room in a Pod of ours is the smaller of the node's disk and the limits that admission has given the Pod."""

from unittest.mock import AsyncMock

import pytest

from replace_etcd.errors import PreconditionFailed
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH, utility_pod
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.settings import Settings
from replace_etcd.snapshot.room import WITHOUT_LIMIT, scratch_limit, why_snapshot_exceeds_limit
from tests.support.etcd.scripted_etcd import ScriptedEtcd
from tests.support.kubernetes.webhooks import kyverno
from tests.support.scripted.script import TARGET
from tests.unit.membership.cluster import target_with

MIB = 2**20


def admitted(*webhooks):
    pod = utility_pod(TARGET, Settings(), "run", 0)
    for webhook in webhooks:
        webhook(pod)
    return pod


def limit_range(pod):
    pod["spec"]["containers"][0]["resources"] = {"limits": {"ephemeral-storage": "80Mi"}}


@pytest.mark.parametrize(
    ("webhooks", "limit"), [([], 0), ([kyverno], 100), ([limit_range], 80), ([kyverno, limit_range], 80)]
)
def test_smallest_limit_counts(webhooks, limit):
    pod = admitted(*webhooks)
    assert scratch_limit(pod) == limit * MIB
    assert why_snapshot_exceeds_limit(pod, MIB) is None
    assert bool(why_snapshot_exceeds_limit(pod, 200 * MIB)) is bool(limit)


async def test_recovery_copies_nothing_for_which_the_kubelet_would_evict_its_pod():
    target = target_with()
    volume = MemberVolume(ScriptedEtcd().tools(), target, target.members[0], admitted(kyverno))
    printed = {"df": "Filesystem\n/dev/a 99999999 0 99999999 0% /snapshot", "du": "1024 /snapshot"}
    volume.ask = AsyncMock(side_effect=lambda what, *_: printed[what])
    assert await volume.free_bytes(SCRATCH) == 99 * MIB
    with pytest.raises(PreconditionFailed) as refusal:
        await volume.must_have_room(SCRATCH, 200 * MIB)
    assert refusal.value.failure.remedies == [WITHOUT_LIMIT]
