"""When a held-back pod with an older log may start, and when the started members have settled."""

from types import SimpleNamespace

import pytest

from replace_etcd.models.recovery import HeldBack
from replace_etcd.recovery import held_back
from tests.unit.diagnosis import examples as ex

PODS = ["etcd-0", "etcd-1", "etcd-2"]
HELD_BACK = HeldBack(pods=PODS[1:], awaited=PODS[0], sound=PODS)
STATUSES = {
    "serves": ex.answering(0).status,
    "unready": ex.answering(0).status,
    "alarmed": ex.answering(0, errors=["memberID:1 alarm:NOSPACE"]).status,
}


def observation(conditions, *, has_majority=False):
    members = {
        name: SimpleNamespace(
            name=name,
            pod=condition != "missing",
            is_running=condition not in ("missing", "starts"),
            is_ready=condition in ("serves", "denies"),
            denies_status=condition == "denies",
            status=STATUSES.get(condition),
        )
        for name, condition in zip(PODS, conditions.split(), strict=True)
    }
    pods = [name for name, member in members.items() if member.pod]
    return SimpleNamespace(
        members=[*members.values()], member=members.get, pods=pods, quorum=2, has_majority=has_majority
    )


@pytest.mark.parametrize(
    ("conditions", "has_majority", "is_open"),
    [
        ("unready starts missing", False, True),
        ("unready missing missing", False, False),
        ("serves serves missing", True, False),
        ("denies denies missing", False, False),
        ("denies unready missing", False, True),
    ],
)
def test_older_log_waits_while_the_existing_pods_could_elect_a_leader(conditions, has_majority, is_open):
    assert held_back.is_election_open(observation(conditions, has_majority=has_majority)) is is_open


def test_only_a_created_held_back_pod_is_starting():
    assert held_back.starting_pods(HELD_BACK, observation("starts starts missing")) == [PODS[1]]


@pytest.mark.parametrize(
    ("conditions", "is_settled"),
    [
        ("serves serves denies", True),
        ("starts serves serves", True),
        ("alarmed alarmed alarmed", True),
        ("unready serves serves", False),
        ("serves serves starts", False),
    ],
)
def test_members_have_settled_once_each_is_ready_or_has_an_alarm(conditions, is_settled):
    assert held_back.is_settled(HELD_BACK, observation(conditions)) is is_settled
