"""After a hold, the new member starts in a Pod of the present template."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from replace_etcd.etcd.learner import Learner
from replace_etcd.kubernetes.pods.learner_pod import REVISION, learner_pod
from replace_etcd.membership import learner_pod as membership
from replace_etcd.models.errors import NotYet
from replace_etcd.models.plan import Member
from replace_etcd.settings import Settings
from tests.support.doubles.scripted_member import HELD, POD, own_pod, target_of

ADDED = Member(id="b2", name="", peer_urls=["http://peer:2380"], learner=True)
VOTER = Member(id="b2", name=POD, peer_urls=ADDED.peer_urls, client_urls=["http://peer:2379"])


@pytest.mark.parametrize(
    ("revision", "restarts", "new", "calls"),
    [
        pytest.param("first", 0, ADDED, ["start", "start"], id="as it was made"),
        pytest.param("second", 0, ADDED, ["delete", "start", "start"], id="edited template"),
        pytest.param("first", 3, ADDED, ["delete", "start", "start"], id="crashed"),
        pytest.param("second", 3, VOTER, ["start", "start"], id="voter"),
    ],
)
async def test_a_failed_or_outdated_pod_is_deleted_once_unless_it_runs_a_voter(
    monkeypatch, revision, restarts, new, calls
):
    own = own_pod()
    target = target_of(own)
    status = {"containerStatuses": [{"name": "etcd", "restartCount": restarts}]}
    found = learner_pod(own, HELD, target, Settings(), members=[]).with_fields({"status": status})
    steps = AsyncMock()
    monkeypatch.setattr(Learner, "find", AsyncMock(return_value=found))
    monkeypatch.setattr(Learner, "serves", AsyncMock(return_value=False))
    monkeypatch.setattr(Learner, "delete", steps.delete)
    monkeypatch.setattr(Learner, "start", steps.start)
    monkeypatch.setattr(membership, "publish_all_pods", AsyncMock())
    for wrapper in ("with_raft_entries", "with_diagnosis"):
        monkeypatch.setattr(membership, wrapper, lambda poll, *_, **__: poll)

    learner = Learner(SimpleNamespace(database_bytes={}), None, target, POD)
    find = AsyncMock(return_value=SimpleNamespace(id="b2", members_by_any=AsyncMock(return_value=[new])))
    present = own.with_metadata({"labels": own.labels | {REVISION: revision}})
    poll = membership.becomes_voter(learner, present, find, has_scripts=False)
    for _ in range(2):
        with pytest.raises(NotYet):
            await poll(SimpleNamespace(see=lambda _: None))
    assert [name for name, *_ in steps.mock_calls if "." not in name] == calls
