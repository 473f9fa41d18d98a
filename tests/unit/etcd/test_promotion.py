"""The learner is promoted as soon as it first answers, without polling."""

from unittest.mock import AsyncMock

import pytest

from replace_etcd.cluster import CommandResult
from replace_etcd.errors import RecordGone
from replace_etcd.etcd import joining
from replace_etcd.etcd.survivors import Survivors
from tests.support.script import TARGET
from tests.support.scripted_etcd import ScriptedEtcd

PROMOTION = ["kube-etcd-1 endpoint status", "promote b"]


class EtcdWithLearner(ScriptedEtcd):
    def __init__(self, *, answers=True, learner=True, in_sync=True):
        super().__init__()
        self.members[1].answers, self.members[1].learner = answers, learner
        self.in_sync = in_sync
        self.permit = AsyncMock()

    async def execute(self, namespace, pod, container, command, *, seconds):
        if "promote" not in command:
            return await super().execute(namespace, pod, container, command, seconds=seconds)
        self.asked.append(" ".join(command[-2:]))
        return CommandResult("", "", 0 if self.in_sync else 1)

    async def promote(self, member_id="b"):
        return await joining.promote_when_it_answers(Survivors(self.tools()), self.permit, TARGET, member_id)


@pytest.fixture(autouse=True)
def outside_a_step(monkeypatch):
    monkeypatch.setattr(joining, "report_progress", lambda _: None)


@pytest.mark.parametrize("in_sync", [True, False])
async def test_promotion_is_sent_after_one_status_query(in_sync):
    etcd = EtcdWithLearner(in_sync=in_sync)
    assert (await etcd.promote(), etcd.asked) == (in_sync, PROMOTION)


@pytest.mark.parametrize(
    ("state", "member_id"), [({"answers": False}, "b"), ({"learner": False}, "b"), ({}, "f")]
)
async def test_no_promotion_is_sent_unless_the_new_learner_answers(state, member_id):
    etcd = EtcdWithLearner(**state)
    assert (await etcd.promote(member_id), etcd.asked) == (False, PROMOTION[:1])


async def test_nothing_is_sent_without_the_record():
    etcd = EtcdWithLearner()
    etcd.permit.check_before_change.side_effect = RecordGone("deleted")
    with pytest.raises(RecordGone):
        await etcd.promote()
    assert etcd.asked == PROMOTION[:1]
