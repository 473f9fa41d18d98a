"""The volume of a dead node is kept, and its claim goes, only after the member is removed."""

import pytest

from activities.volume_claim import VolumeClaimActivities
from replace_etcd.cluster import CLAIM, POD, VOLUME
from replace_etcd.errors import NotYet, PreconditionFailed
from replace_etcd.kubernetes.storage import KEPT_FOR
from replace_etcd.models.orders import Left, Order
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Member, Pins
from tests.support.activity_bench import Bench
from tests.support.lab.world import World

POLICY = "/spec/persistentVolumeReclaimPolicy"


@pytest.fixture
async def leaving(bench: Bench, world: World) -> Bench:
    """A replica whose volume would be deleted with its claim."""
    claim = bench.pins.claim
    volume = await world.volume(claim, bench.pins.node)
    delete = [{"op": "replace", "path": POLICY, "value": "Delete"}]
    await bench.cluster.patch(VOLUME, volume, None, delete)
    found = await bench.cluster.get(CLAIM, claim, world.namespace)
    assert found is not None
    facts = {"claim_uid": found["metadata"]["uid"], "volume_to_leave": volume, "node_ready": False}
    bench.pins = bench.pins.model_copy(update=facts)
    await bench.claim()
    return bench


async def release(bench: Bench, monkeypatch: pytest.MonkeyPatch, *listed: Member) -> Left:
    """Release it, while the survivors list these members."""
    activities = VolumeClaimActivities(bench.tools)

    async def members(_: Pins) -> list[Member]:
        return list(listed)

    monkeypatch.setattr(activities._survivors, "members", members)
    return await bench.run(activities.release_volume_claim, bench.order(Order, Phase.CLEANING))


async def test_the_volume_outlives_its_claim_and_says_why(
    leaving: Bench, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("activities.volume_claim.PLACED_SECONDS", 0.5)
    with pytest.raises(NotYet, match="has no node yet"):
        await release(leaving, monkeypatch)
    assert await leaving.cluster.get(CLAIM, leaving.pins.claim, world.namespace) is None
    # Its successor is left alone by the next attempt.
    await world.volume(leaving.pins.claim, elsewhere := await world.node("elsewhere"))
    new = await leaving.cluster.get(CLAIM, leaving.pins.claim, world.namespace)
    pod = await world.pod(leaving.pins.replica, nodeName=elsewhere)
    done = await release(leaving, monkeypatch)
    assert done.note == f"{leaving.pins.replica} is on {elsewhere} now, with a new volume"
    assert (await leaving.cluster.get(CLAIM, leaving.pins.claim, world.namespace) or {})["metadata"][
        "uid"
    ] == (new or {})["metadata"]["uid"]
    found = await leaving.cluster.get(POD, leaving.pins.replica, world.namespace)
    assert (found or {})["metadata"]["uid"] == pod["metadata"]["uid"]
    volume = await leaving.cluster.get(VOLUME, leaving.pins.volume_to_leave)
    assert volume is not None
    assert volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
    assert "its reclaim policy was Delete" in volume["metadata"]["annotations"][KEPT_FOR]


async def test_a_member_that_is_still_listed_keeps_its_claim(
    leaving: Bench, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On an empty volume it would rejoin without the votes that it gave."""
    pins = leaving.pins
    listed = Member(id=pins.member_id, name=pins.member_name, peer_urls=pins.peer_urls)
    with pytest.raises(PreconditionFailed, match="still listed"):
        await release(leaving, monkeypatch, listed)
    claim = await leaving.cluster.get(CLAIM, pins.claim, world.namespace)
    volume = await leaving.cluster.get(VOLUME, pins.volume_to_leave)
    assert claim is not None
    assert "deletionTimestamp" not in claim["metadata"]
    assert (volume or {})["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
