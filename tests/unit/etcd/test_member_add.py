"""A survivor that considers a peer disconnected rejects `member add`, even if the other survivors would accept it."""

from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from activities.replacement.etcd_members import EtcdMemberActivities
from replace_etcd.etcd import joining
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.models.errors import OutcomeUnknown
from tests.support.etcd.scripted_etcd import ScriptedEtcd
from tests.support.scripted.script import TARGET


class EtcdAfterRemoval(ScriptedEtcd):
    def __init__(self, refusing):
        super().__init__()
        self.refusing = refusing
        for member in self.members:
            member.listed.remove(11)

    async def execute(self, namespace, pod, container, command, *, seconds):
        if "add" not in command:
            return await super().execute(namespace, pod, container, command, seconds=seconds)
        if pod in self.refusing:
            return CommandResult("", "Error: etcdserver: unhealthy cluster\n", 1)
        for member in self.members:
            member.listed.append(11)
        return CommandResult("", "", 0)

    async def add(self):
        read = partial(EtcdMemberActivities(self.tools())._find_successor, TARGET)
        new = joining.NewMember.of(Survivors(self.tools()), Mock(check_before_change=AsyncMock()), TARGET)
        return await new.add(read, AsyncMock(), as_learner=True)


async def test_rejected_add_is_retried_on_the_next_survivor(monkeypatch):
    reports = []
    monkeypatch.setattr(joining, "report_progress", reports.append)
    added = await EtcdAfterRemoval({"kube-etcd-0"}).add()
    assert added.member_id == "b"
    assert reports == ["etcd does not accept the new member yet: Error: etcdserver: unhealthy cluster"]


async def test_timeout_quotes_etcd_if_all_survivors_reject_the_add(monkeypatch):
    def time_is_over(_):
        raise TimeoutError

    monkeypatch.setattr(joining, "report_progress", time_is_over)
    with pytest.raises(
        OutcomeUnknown, match="kube-etcd-1 within 60 s: Error: etcdserver: unhealthy cluster; check"
    ):
        await EtcdAfterRemoval({"kube-etcd-0", "kube-etcd-2"}).add()
