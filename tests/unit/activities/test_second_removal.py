"""How the preflight resumes a replacement whose new member failed too, and needed a second removal."""

from __future__ import annotations

import pytest

from activities.verification import health_problems
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.etcd.joining import successor_of
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Findings, Member
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import Survivor
from replace_etcd.preflight.members.resume import resume_with_all_answering, resume_with_silent_member
from replace_etcd.preflight.plan import target_of
from replace_etcd.preflight.state import PreflightState
from replace_etcd.record.by_hand import instructions
from replace_etcd.settings import Settings
from tests.support.activity_harness import stateful_set
from tests.support.records import record
from tests.support.script import TARGET
from tests.support.scripted_etcd import ScriptedEtcd

CLAIMED = TARGET.model_copy(update={"member_id": "b2", "follows_earlier_removal": True})
"""Member b was removed, and its successor b2 was lost. The run that is to remove b2 has claimed the record."""
RECORD = record(Phase.HELD, furthest=Phase.REJOINING, target=CLAIMED, member_id="b2", new_member_id="b2")


def state_of(found: object, *, is_lost: bool = False) -> PreflightState:
    request = ReplacementRequest(user_cluster="user-cluster-1", new_volume=True)
    state = PreflightState(ScriptedEtcd().tools(), request, Findings(), volume_is_lost=is_lost)
    state.record = found
    return state


def test_new_member_that_starts_again_is_waited_for() -> None:
    state = state_of(RECORD)
    state.failed_member = Member(id="b2", name="kube-etcd-1", peer_urls=["https://b"], learner=True)
    resume_with_silent_member(state, state.failed_member)
    assert state.resume.step is Phase.ADDING


@pytest.mark.parametrize("furthest", [Phase.REMOVING, Phase.DRAINING])
def test_record_of_an_earlier_release_also_prevents_a_rollback(furthest: Phase) -> None:
    target = TARGET.model_copy(update={"member_id": "b2"})
    state = state_of(record(furthest, target=target, member_id="b2", new_member_id="b2"), is_lost=True)
    state.failed_member = Member(id="b2", name="kube-etcd-1", peer_urls=["https://b"])
    resume_with_silent_member(state, state.failed_member)
    assert state.follows_earlier_removal


@pytest.mark.parametrize(
    ("recorded", "learner"),
    [(RECORD, True), (RECORD, False), (None, True)],
    ids=["learner", "voter", "learner without a record"],
)
def test_new_member_that_answers_again_is_not_mistaken_for_the_removed_member(
    recorded: object, learner: bool
) -> None:
    state = state_of(recorded)
    state.members = [
        Member(
            id=i,
            name=f"kube-etcd-{n}",
            peer_urls=[f"https://kube-etcd-{n}.kube-etcd:2380"],
            learner=learner and i == "b2",
        )
        for n, i in enumerate(("a", "b2", "c"))
    ]
    state.statuses = {member.name: status(member) for member in state.members}
    assert resume_with_all_answering(state)
    state.survivors = [
        Survivor(pod=m.name, pod_uid="", member_id=m.id) for m in state.members if m.id != "b2"
    ]
    state.stateful_set = stateful_set()
    state.stateful_set["metadata"] |= {"uid": "", "namespace": "user-cluster-1"}
    state.stateful_set["spec"]["replicas"] = 3
    state.container = "kube-etcd"
    state.flag = TARGET.flag
    state.pods = {
        member.name: {"metadata": {"uid": ""}, "spec": {"nodeName": ""}} for member in state.members
    }
    state.claim = {"metadata": {"name": "", "uid": ""}, "spec": {"accessModes": []}}
    state.node = {"metadata": {"name": "", "uid": ""}}
    target = target_of(state)
    if learner:
        assert successor_of(state.members, target).id == "b2"
    else:
        health = ClusterHealth(state.statuses, members=state.members, alarms=[])
        assert health_problems(health, target, "b2") == []


def status(member: Member) -> MemberStatus:
    return MemberStatus(
        member_id=member.id,
        cluster_id="c",
        version="3.5.35",
        leader_id="a",
        raft_index=9,
        raft_applied_index=9,
        db_size=1,
        learner=member.learner,
        errors=[],
    )


def test_manual_instructions_include_the_second_removal() -> None:
    lost = CLAIMED.model_copy(update={"volume_to_leave": "pv", "node_uid": "", "node_ready": False})
    found = RECORD.model_copy(update={"target": lost})
    assert "member remove b2" in instructions(found, Settings())
    joined = found.model_copy(update={"new_member_id": "b3"})
    assert "member remove b2" not in instructions(joined, Settings())
