"""Members on copied volumes are never called healthy, whichever pod has won the original's election."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.originals import with_originals
from replace_etcd.diagnosis.observation.value import MajorityView
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.errors import CommandFailed, Forbidden
from replace_etcd.models.etcd_diagnosis import Cure, RootCause
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.recovery.members.plan import may_add_members
from replace_etcd.recovery.need import check_next_action
from tests.support.remedies.form import faults_of
from tests.unit.diagnosis.installed import RECOVER, Installed, serves
from tests.unit.diagnosis.refusals import refusals_of_start

RUNS = Pod({"spec": {"subdomain": "etcd"}, "status": {"podIP": "10.0.0.9"}})
IN_OTHER_NAMESPACE = "etcd-{}.etcd.original.svc.cluster.local"
REQUEST = RecoveryRequest(user_cluster="tenant")


def members_at(*hosts):
    return [
        Member(id=f"a{n}", name=f"etcd-{n}", peer_urls=[f"http://{host}:2380"])
        for n, host in enumerate(hosts)
    ]


def three_at(host):
    return members_at(*map(host.format, range(3)))


async def observed_with(members, named_pod, *, majority=None):
    """All members name the first as their leader. Each read of a pod gives `named_pod`, or raises it."""
    cluster = SimpleNamespace(get=AsyncMock(side_effect=[named_pod] * len(members)))
    etcd = SimpleNamespace(tools=SimpleNamespace(cluster=cluster), members_by=AsyncMock(return_value=members))
    states = [serves(leader_id="a0")] * min(3, len(members))
    observed = Installed().observation(*states, majority=majority or MajorityView(members, []))
    return await with_originals(etcd, observed, 1.0)


def forbidden():
    return Forbidden(403, "Forbidden", "pods is forbidden")


@pytest.mark.parametrize("host", [IN_OTHER_NAMESPACE, "etcd-{}.etcd.original", "vault-{}.etcd"])
async def test_copies_are_named_although_one_of_them_leads(host):
    observed = await observed_with(three_at(host), RUNS)
    diagnosis = assess(observed)
    assert (diagnosis.is_healthy, diagnosis.root_cause) == (False, RootCause.OTHER_LEADER)
    assert (diagnosis.next.remedy.commands, faults_of(diagnosis.next.remedy)) == ([RECOVER], [])
    assert check_next_action(REQUEST, observed, diagnosis) == []
    assert not may_add_members(observed, diagnosis, is_replacing=False)


async def test_copies_are_named_although_one_of_them_gives_no_member_list():
    majority = MajorityView(why_no_members=CommandFailed("member list", 1, "context deadline exceeded"))
    observed = await observed_with(three_at(IN_OTHER_NAMESPACE), RUNS, majority=majority)
    assert assess(observed).root_cause is RootCause.OTHER_LEADER


async def test_no_member_is_added_if_the_copy_of_the_leader_answers_without_a_leader():
    leading = await observed_with(three_at(IN_OTHER_NAMESPACE), RUNS)
    states = serves(leader_id="0"), serves(leader_id="a0"), serves(leader_id="a0")
    observed = replace(
        Installed().observation(*states, majority=leading.majority), originals=leading.originals
    )
    diagnosis = assess(observed)
    assert diagnosis.root_cause is RootCause.OTHER_LEADER
    assert not may_add_members(observed, diagnosis, is_replacing=False)


async def test_original_that_may_not_be_read_is_said_and_nothing_is_restored():
    observed = await observed_with(three_at(IN_OTHER_NAMESPACE), forbidden())
    diagnosis = assess(observed)
    assert (diagnosis.cure, diagnosis.root_cause) == (Cure.UNKNOWN, None)
    assert "pod original/etcd-0 could not be read" in diagnosis.summary
    assert diagnosis.next.remedy.action.endswith("may get pods in namespace original")
    assert faults_of(diagnosis.next.remedy) == []
    (refusal,) = check_next_action(REQUEST, observed, diagnosis)
    assert "could not be checked" in refusal.evidence
    (refusal,) = await asyncio.to_thread(refusals_of_start, observed, in_place=True)
    assert "could not be checked" in refusal.evidence


@pytest.mark.parametrize(
    ("members", "named_pod"),
    [
        pytest.param(three_at("etcd-{}.etcd"), forbidden(), id="own names"),
        pytest.param(three_at("etcd-{}.example.com"), forbidden(), id="names outside the cluster"),
        pytest.param(three_at("etcd-{}.etcd.internal"), forbidden(), id="a zone of the DNS"),
        pytest.param(three_at("10.0.0.{}"), forbidden(), id="addresses"),
        pytest.param(
            three_at("member-{}.other.svc.cluster.local"), forbidden(), id="a Service for each member"
        ),
        pytest.param(three_at(IN_OTHER_NAMESPACE), None, id="aliases"),
        pytest.param(three_at("etcd-{}.alias.original.svc"), RUNS, id="pods of another Service"),
        pytest.param(members_at(IN_OTHER_NAMESPACE.format(0)), RUNS, id="a single member"),
        pytest.param(members_at("etcd-0.etcd", "etcd-1.etcd", "old-2.etcd"), RUNS, id="one former name"),
    ],
)
async def test_etcd_with_a_quorum_of_its_own_stays_healthy(members, named_pod):
    assert assess(await observed_with(members, named_pod)).is_healthy
