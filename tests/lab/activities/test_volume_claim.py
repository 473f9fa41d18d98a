"""The volume of a dead node is kept, and its claim goes, only after the member is removed."""

import pytest

from activities.replacement.dead_node import VolumeClaimActivities
from replace_etcd.kubernetes.cluster import CLAIM, POD, VOLUME
from replace_etcd.kubernetes.placement.binding import KEPT_FOR
from replace_etcd.models.errors import NotYet, PreconditionFailed, VolumeTaken
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Member
from replace_etcd.models.steps import LeftInPlace, StepInput
from replace_etcd.models.target import ReplacementTarget
from tests.support.activity_harness import ActivityHarness
from tests.support.lab.scratch_namespace import ScratchNamespace

pytestmark = pytest.mark.tier("ci")

POLICY = "/spec/persistentVolumeReclaimPolicy"


@pytest.fixture
async def leaving(harness: ActivityHarness, scratch: ScratchNamespace) -> ActivityHarness:
    """A replica whose volume would be deleted with its claim."""
    claim = harness.target.claim
    volume = await scratch.volume(claim, harness.target.node)
    delete = [{"op": "replace", "path": POLICY, "value": "Delete"}]
    await harness.cluster.patch(VOLUME, volume, None, delete)
    found = await harness.cluster.get(CLAIM, claim, scratch.namespace)
    assert found is not None
    facts = {"claim_uid": found["metadata"]["uid"], "volume_to_leave": volume, "node_ready": False}
    harness.target = harness.target.model_copy(update=facts)
    await harness.claim()
    return harness


async def release(harness: ActivityHarness, monkeypatch: pytest.MonkeyPatch, *listed: Member) -> LeftInPlace:
    """Release the claim, while the survivors list these members."""
    activities = VolumeClaimActivities(harness.tools)

    async def members(_: ReplacementTarget) -> list[Member]:
        return list(listed)

    monkeypatch.setattr(activities._survivors, "members", members)
    return await harness.run(activities.release_volume_claim, harness.input(StepInput, Phase.CLEANING))


async def release_without_new_pod(harness: ActivityHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Release the claim, up to the wait for a pod that nothing schedules."""
    monkeypatch.setattr("activities.replacement.dead_node.NEW_VOLUME_SECONDS", 0.5)
    with pytest.raises(NotYet, match="has no node yet"):
        await release(harness, monkeypatch)


async def test_volume_outlives_its_claim_and_records_the_reason(
    leaving: ActivityHarness, scratch: ScratchNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    await release_without_new_pod(leaving, monkeypatch)
    assert await leaving.cluster.get(CLAIM, leaving.target.claim, scratch.namespace) is None
    # Its successor is left alone by the next attempt.
    await scratch.volume(leaving.target.claim, elsewhere := await scratch.node("elsewhere"))
    new = await leaving.cluster.get(CLAIM, leaving.target.claim, scratch.namespace)
    pod = await scratch.pod(leaving.target.replica, nodeName=elsewhere)
    done = await release(leaving, monkeypatch)
    assert done.note == f"{leaving.target.replica} is on {elsewhere} now, with a new volume"
    assert (await leaving.cluster.get(CLAIM, leaving.target.claim, scratch.namespace) or {})["metadata"][
        "uid"
    ] == (new or {})["metadata"]["uid"]
    found = await leaving.cluster.get(POD, leaving.target.replica, scratch.namespace)
    assert (found or {})["metadata"]["uid"] == pod["metadata"]["uid"]
    volume = await leaving.cluster.get(VOLUME, leaving.target.volume_to_leave)
    assert volume is not None
    assert volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
    assert "its reclaim policy was Delete" in volume["metadata"]["annotations"][KEPT_FOR]


async def test_a_member_that_the_old_pod_has_added_makes_the_run_plan_again(
    leaving: ActivityHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    leaving.target = leaving.target.model_copy(update={"node_ready": True})
    added = Member(id="ff", name=leaving.target.member_name, peer_urls=leaving.target.peer_urls)
    with pytest.raises(VolumeTaken, match="still listed"):
        await release(leaving, monkeypatch, added)


async def test_a_member_that_is_still_listed_keeps_its_claim(
    leaving: ActivityHarness, scratch: ScratchNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On an empty volume it would rejoin without the votes that it gave."""
    target = leaving.target
    listed = Member(id=target.member_id, name=target.member_name, peer_urls=target.peer_urls)
    with pytest.raises(PreconditionFailed, match="still listed"):
        await release(leaving, monkeypatch, listed)
    claim = await leaving.cluster.get(CLAIM, target.claim, scratch.namespace)
    volume = await leaving.cluster.get(VOLUME, target.volume_to_leave)
    assert claim is not None
    assert "deletionTimestamp" not in claim["metadata"]
    assert (volume or {})["spec"]["persistentVolumeReclaimPolicy"] == "Delete"


async def test_tried_volume_is_passed_on_although_an_interrupted_run_has_deleted_the_old_claim(
    leaving: ActivityHarness, scratch: ScratchNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    await release_without_new_pod(leaving, monkeypatch)
    tried = await scratch.volume("trial", await scratch.node("elsewhere"))
    trial = await leaving.cluster.get(CLAIM, "trial", scratch.namespace)
    bound = {"namespace": scratch.namespace, "name": "trial", "uid": trial["metadata"]["uid"]}
    await leaving.cluster.patch(
        VOLUME, tried, None, [{"op": "add", "path": "/spec/claimRef", "value": bound}]
    )
    leaving.target = leaving.target.model_copy(update={"trial_claim": "trial"})

    await release_without_new_pod(leaving, monkeypatch)
    assert (await leaving.cluster.get(VOLUME, tried))["spec"]["claimRef"]["name"] == leaving.target.claim
