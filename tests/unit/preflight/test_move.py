"""Which member moves to a new volume although it serves, and how its next volume is tried."""

import asyncio
from dataclasses import replace

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.kubernetes.objects import AffinityTerm, Claim, Node, Pod
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME, obstacles, selects
from replace_etcd.kubernetes.pods.volume_trial import POD_NAME, volume_trial_pod
from replace_etcd.models.errors import NotYet
from replace_etcd.models.failed_replicas import FailedReplica, FailedReplicasRequest
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.observation.value import Logs, MajorityView
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Manifest, Members, Unfinished
from replace_etcd.preflight.members.move import check_serving_member, serving_member_to_move, too_slow_to_ask
from replace_etcd.preflight.procedures.in_place import PlannedInPlace
from replace_etcd.preflight.stages.members import judge_members
from replace_etcd.settings import Settings
from tests.support.doubles.planning import planning
from tests.support.doubles.records import record
from tests.support.etcd.scripted_etcd import ScriptedEtcd
from tests.support.scripted.script import TARGET
from tests.unit.diagnosis.observations import SLOW, observation, with_member

HEALTHY = ["healthy"] * 3
MOVE = ReplacementRequest(user_cluster="a", failed_replica="etcd-1", new_volume=True)


def members(observed):
    return Members(observed, assess(observed), observed.following)


def verdict(fates, pod="etcd-1"):
    manifest = planning().manifest
    manifest = manifest.with_pods({pod: manifest.pods["kube-etcd-1"]})
    return check_serving_member(manifest, members(observation(fates)), pod)


@pytest.mark.parametrize(
    ("change", "mover"),
    [
        ({}, "etcd-1"),
        ({"new_volume": False}, ""),
        ({"failed_replica": None}, ""),
        ({"only_if_failed": True}, ""),
    ],
)
def test_a_healthy_member_moves_only_with_both_options(change, mover):
    assert (
        serving_member_to_move(members(observation(HEALTHY)), Unfinished(), MOVE.model_copy(update=change))
        == mover
    )


def test_the_only_member_with_a_slow_disk_need_not_be_named():
    slow = members(with_member(HEALTHY, logs=Logs(SLOW)))
    assert (
        serving_member_to_move(slow, Unfinished(), MOVE.model_copy(update={"failed_replica": None}))
        == "etcd-1"
    )


def test_the_others_are_asked_again_if_the_member_that_moves_is_too_slow_to_list_the_members():
    observed = observation(HEALTHY)
    timed_out = replace(observed, majority=MajorityView(why_no_members=NotYet("context deadline exceeded")))
    assert too_slow_to_ask(members(timed_out), Unfinished(), MOVE) == "etcd-1"
    assert too_slow_to_ask(members(observed), Unfinished(), MOVE) == ""
    assert (
        too_slow_to_ask(members(timed_out), Unfinished(), MOVE.model_copy(update={"new_volume": False})) == ""
    )


def test_the_replacement_of_many_members_moves_no_member_that_has_recovered():
    request = FailedReplicasRequest(new_volume=True).replacement_of(
        FailedReplica(user_cluster="a", stateful_set="etcd", replica="etcd-1")
    )
    assert serving_member_to_move(members(observation(HEALTHY)), Unfinished(), request) == ""


@pytest.mark.parametrize(("removed", "mover"), [("a1", "etcd-1"), ("ff", "")])
def test_a_resumed_move_does_not_move_the_new_member(removed, mover):
    begun = record().model_copy(update={"furthest": Phase.REMOVING, "member_id": removed})
    assert serving_member_to_move(members(observation(HEALTHY)), Unfinished(begun), MOVE) == mover


def test_a_move_resumes_if_the_member_is_removed_between_its_status_and_the_member_list():
    observed = observation(HEALTHY)
    others = [each for each in observed.majority.members if each.id != "a1"]
    observed = replace(observed, majority=replace(observed.majority, members=others))
    begun = record(Phase.REMOVING, replica="etcd-1", member_id="a1", target=None)
    attempt = PreflightAttempt(ScriptedEtcd().tools(), MOVE)
    manifest = Manifest(observed.stateful_set, "etcd")

    found = asyncio.run(judge_members(attempt, manifest, PlannedInPlace(), Unfinished(begun), observed))

    assert [each for each in found.checks if each.verdict is Verdict.REFUSE] == []
    assert (found.replica, found.resume.step) == ("etcd-1", Phase.CLEANING)


@pytest.mark.parametrize(("claim", "mover"), [(TARGET.claim_uid, "etcd-1"), ("new", "")])
def test_a_member_that_has_added_itself_on_the_old_volume_moves_too(claim, mover):
    target = TARGET.model_copy(update={"replica": "etcd-1", "volume_to_leave": "old"})
    begun = record().model_copy(update={"furthest": Phase.CLEANING, "member_id": "ff", "target": target})
    observed = with_member(HEALTHY, claims=[Claim({"metadata": {"uid": claim}})])
    assert serving_member_to_move(members(observed), Unfinished(begun), MOVE) == mover


@pytest.mark.parametrize(
    ("size", "words"), [(3, "0 instead of 1"), (4, "one voter less"), (5, "1 instead of 2")]
)
def test_the_plan_says_what_etcd_tolerates_meanwhile(size, words):
    check = verdict(["healthy"] * size)
    assert (check.verdict, words in check.evidence) == (Verdict.WARN, True)


@pytest.mark.parametrize(
    "fates",
    [
        ["healthy"],
        ["healthy"] * 2,
        *([*HEALTHY, "healthy", fate] for fate in ("damaged", "lags", "learner", "differs")),
    ],
)
def test_a_member_that_etcd_cannot_spare_is_refused(fates):
    assert verdict(fates, "etcd-0").verdict is Verdict.REFUSE


def node(name, **labels):
    return Node({"metadata": {"name": name, "labels": {HOSTNAME: name, **labels}}, "spec": {}})


def test_the_trial_is_scheduled_like_the_member_but_is_not_repelled_by_the_old_pod():
    repel = {"labelSelector": {"matchLabels": {"app": "etcd"}}, "topologyKey": HOSTNAME}
    own = Pod(
        {
            "metadata": {"name": TARGET.replica},
            "spec": {
                "nodeSelector": {"pool": "etcd"},
                "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [repel]}},
                "containers": [
                    {"resources": {"requests": {"cpu": "500m"}}},
                    {"resources": {"limits": {"cpu": "1"}}},
                ],
            },
        }
    )
    place = node("a", pool="etcd")
    target = TARGET.model_copy(update={"trial_claim": "next", "volume_to_leave": "old"})
    trial = volume_trial_pod(own, target, Settings(), [place], takes_room=True)
    spec = trial["spec"]

    def is_repelled_by(name):
        (term,) = spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        labels = {"app": "etcd", POD_NAME: name}
        return selects(
            AffinityTerm(term), trial, Pod({"metadata": {"namespace": TARGET.user_cluster, "labels": labels}})
        )

    assert (is_repelled_by(TARGET.replica), is_repelled_by("kube-etcd-0")) == (False, True)
    cordoned = place.with_fields({"spec": {"unschedulable": True}})
    nodes = [place, node("a"), node("b", pool="etcd"), cordoned]
    assert [not obstacles(trial, each, None, set()) for each in nodes] == [True, False, False, False]
    assert spec["containers"][0]["resources"]["requests"] == {"cpu": "1.500"}
    assert spec["volumes"][0]["persistentVolumeClaim"] == {"claimName": "next"}
