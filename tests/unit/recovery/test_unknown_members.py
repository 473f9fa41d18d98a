"""The checks with which a restore's steps leave members alone that serve, and that cannot be asked."""

from unittest.mock import AsyncMock, Mock

import pytest

from replace_etcd.diagnosis.observation.replica import STOPPED
from replace_etcd.etcd.etcdctl import NOBODY
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models import changed
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.recovery import Procedure, VolumeFacts
from replace_etcd.recovery import unknown_members
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.unasked import CAMPAIGNS, CLOSED_PORT, failure
from tests.unit.recovery.targets import copy, target

PODS = target().member_pods
UNREACHED = ClusterHealth({}, dict.fromkeys(PODS, CLOSED_PORT))
TIMED_OUT = ClusterHealth({}, dict.fromkeys(PODS, ex.NO_ANSWER))
DENIED = ClusterHealth({}, dict.fromkeys(PODS, failure("etcdserver: authentication failed")))


def answering(leader):
    return ClusterHealth({pod: ex.answering(0, member_id=pod, leader_id=leader).status for pod in PODS})


def ready_pod(name, image):
    container = target().container
    status = {
        "containerStatuses": [{"name": container, "state": ex.running()}],
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    spec = {"nodeName": "node", "containers": [{"name": container, "image": image}]}
    return Pod({"metadata": {"name": name}, "spec": spec, "status": status})


@pytest.fixture
def guard(monkeypatch):
    """Run the guard on three Ready pods that give these answers in turn; after the last, its time is over."""

    async def run(*answers, procedure=Procedure.RESTORE, log=ex.SERVED, image="etcd"):
        doubles = {
            "read_stateful_set": AsyncMock(),
            "pods_of": AsyncMock(return_value=[ready_pod(pod, image) for pod in PODS]),
            "read_statuses": AsyncMock(side_effect=answers),
            "report_progress": Mock(),
            "UNKNOWN_SECONDS": -1 if len(answers) == 1 else 3600,
            "PAUSE_SECONDS": 0,
        }
        for name, double in doubles.items():
            monkeypatch.setattr(unknown_members, name, double)
        tools = Mock(cluster=Mock(read_log=AsyncMock(return_value=log), now=lambda: ex.NOW))
        return await unknown_members.until_none_may_serve_unseen(
            tools, changed(target(), procedure=procedure)
        )

    return run


@pytest.mark.parametrize("answers", [UNREACHED, TIMED_OUT, DENIED])
async def test_restore_stops_no_ready_members_that_have_not_answered(guard, answers):
    with pytest.raises(PreconditionFailed, match="etcd may be serving: etcd-0, etcd-1 and etcd-2"):
        await guard(answers)


async def test_members_that_campaign_may_stop(guard):
    assert await guard(TIMED_OUT, log=CAMPAIGNS) == PODS


async def test_stop_that_an_earlier_attempt_has_begun_goes_on(guard):
    assert await guard(ClusterHealth({}), image=f"etcd{STOPPED}") == []


async def test_late_answers_decide(guard):
    assert await guard(UNREACHED, answering(NOBODY)) == []
    with pytest.raises(PreconditionFailed, match="has a quorum now"):
        await guard(UNREACHED, answering(PODS[0]))


async def test_change_of_the_password_expects_only_denials(guard):
    assert await guard(DENIED, procedure=Procedure.SET_PASSWORD) == PODS
    with pytest.raises(PreconditionFailed, match="may be serving"):
        await guard(UNREACHED, procedure=Procedure.SET_PASSWORD)


async def test_silent_member_whose_log_gets_writes_is_not_stopped(monkeypatch):
    planned = copy(1, 5, facts=VolumeFacts(), fingerprint="planned")
    files = Mock(has_data=True, log=Mock(cluster_id=planned.cluster_id))
    volume = Mock(fingerprint=AsyncMock(return_value="changed"))
    monkeypatch.setattr(unknown_members, "mount", AsyncMock(return_value=volume))
    monkeypatch.setattr(unknown_members.Reader, "read_files", AsyncMock(return_value=[files]))
    examined = changed(target(), candidates=[planned])

    files.has_writes_after.return_value = False  # elections change the log, too
    await unknown_members.must_not_get_writes(Mock(), Mock(), examined, [planned.name])
    files.has_writes_after.return_value = True
    await unknown_members.must_not_get_writes(Mock(), Mock(), examined, [])
    with pytest.raises(PreconditionFailed, match="etcd-1 has not answered, but its log has got writes"):
        await unknown_members.must_not_get_writes(Mock(), Mock(), examined, [planned.name])
