"""Settling an uncertain removal: if an earlier member was already removed, the run cannot roll back."""

import pytest

from activities.replacement.etcd_members import EtcdMemberActivities
from replace_etcd.etcd import removal
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Member
from replace_etcd.models.steps import StepInput
from tests.support.activity_harness import ActivityHarness
from tests.support.kubernetes.stored_record import read, write

pytestmark = pytest.mark.tier("ci")


@pytest.mark.parametrize("follows_earlier_removal", [False, True])
@pytest.mark.parametrize("furthest", [Phase.REMOVING, Phase.REJOINING])
async def test_lost_removal_resets_the_phase_unless_an_earlier_removal_took_effect(
    harness: ActivityHarness,
    monkeypatch: pytest.MonkeyPatch,
    *,
    follows_earlier_removal: bool,
    furthest: Phase,
) -> None:
    harness.target = harness.target.model_copy(update={"follows_earlier_removal": follows_earlier_removal})
    await harness.claim()
    await write(harness, furthest=furthest)  # if it is past the removal, an earlier run has written it

    async def is_lost(*_: object) -> bool:
        return True

    async def listed(*_: object) -> list[Member]:
        return [Member(id=harness.target.member_id, name=harness.target.member_name, peer_urls=[])]

    members = EtcdMemberActivities(harness.tools)
    monkeypatch.setattr(removal, "is_lost", is_lost)
    monkeypatch.setattr(members._survivors, "members", listed)
    settled = await harness.run(members.settle_removal, harness.input(StepInput, Phase.REMOVING))
    _, record = await read(harness)
    if follows_earlier_removal:
        assert (settled.only_an_earlier_one, settled.may_be_sent, settled.is_removed) == (True, True, False)
        assert record.furthest is Phase.REJOINING
    else:
        assert not settled.only_an_earlier_one
        assert settled.may_be_sent is (furthest is Phase.REJOINING)
        assert record.furthest is (Phase.DRAINING if furthest is Phase.REMOVING else Phase.REJOINING)
