"""What counts as progress while a new member is waited for."""

import asyncio
import itertools

import pytest

from activities.replacement.etcd_members import EtcdMemberActivities
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.kubernetes.cluster import NODE, Patch
from replace_etcd.models.errors import NoProgress
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Member
from replace_etcd.models.steps import NewMemberInput
from tests.support.activity_harness import ActivityHarness
from tests.support.etcd.scripted_etcd import status_of

pytestmark = pytest.mark.tier("ci")


async def test_served_writes_are_no_progress_while_the_pod_is_not_ready(
    harness: ActivityHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    await harness.claim()
    activities, indexes = EtcdMemberActivities(harness.tools), itertools.count()

    async def members(*_: object) -> list[Member]:
        return [Member(id="b2", name="kube-etcd-1", peer_urls=[])]

    async def status(*_: object) -> MemberStatus:
        index = next(indexes)
        return status_of("b2", index, index)

    monkeypatch.setattr(activities._survivors, "members_by", members)
    monkeypatch.setattr(activities._survivors, "status_after_start", status)
    input = harness.input(NewMemberInput, Phase.REJOINING, new_member_id="b2", patience_seconds=0.5)
    with pytest.raises(NoProgress):
        await harness.run(activities.wait_for_voter, input)
    assert next(indexes) > 1


@pytest.mark.parametrize("control_plane", ["simulated"], indirect=True)
async def test_hundred_watches_do_not_block_other_requests(harness: ActivityHarness) -> None:
    """As if so many replacements waited for one node: each watch holds a connection for as long as it lasts."""
    node, seen = harness.target.node, dict.fromkeys(range(120), 0)

    async def watch(number: int) -> None:
        def look(_: object) -> bool:
            seen[number] += (
                1  # at the list that comes first, and at what the watch tells; it goes on all the same
            )
            return False

        await harness.cluster.wait_for(NODE, node, None, look, seconds=90)

    async def until_seen(times: int) -> None:
        async with asyncio.timeout(30):
            while min(seen.values()) < times:  # noqa: ASYNC110 - the watches announce nothing
                await asyncio.sleep(0.1)

    watches = [asyncio.ensure_future(watch(number)) for number in seen]
    try:
        await until_seen(1)
        change: Patch = [{"op": "add", "path": "/metadata/annotations", "value": {"seen": "by all"}}]
        await harness.cluster.patch(NODE, node, None, change)
        await until_seen(2)
    finally:
        for watching in watches:
            watching.cancel()
        await asyncio.gather(*watches, return_exceptions=True)
