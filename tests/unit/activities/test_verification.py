"""Reading a cluster's health for the verification: which queries are sent, and how their results are judged."""

from collections import Counter
from collections.abc import Callable

import pytest

from activities.replacement.verification import health_problems, must_have_data_of_survivors
from replace_etcd.etcd import keyspace
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import answer_of
from replace_etcd.etcd.health import ClusterHealth, read_health
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.models.errors import (
    ConnectionLost,
    NewMemberDiffers,
    NoProgress,
    NotStarted,
    ReplacementError,
)
from tests.support.etcd.scripted_etcd import NAMES, ScriptedEtcd
from tests.support.scripted.script import TARGET as SCRIPTED

REPLACED = "kube-etcd-1"
TIMED_OUT = "ended with exit code 1: context deadline exceeded"
TARGET = SCRIPTED.model_copy(update={"member_id": "dead", "replica": REPLACED})


@pytest.fixture(autouse=True)
def no_hash_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    """Do not pause between attempts to read comparable hashes."""
    monkeypatch.setattr(keyspace, "HASH_PAUSE_SECONDS", 0.0)
    monkeypatch.setattr(keyspace, "CONFIRM_SECONDS", 0.0)


@pytest.fixture
def etcd() -> ScriptedEtcd:
    """After a replacement: all three answer."""
    scripted = ScriptedEtcd()
    scripted.members[1].answers = True
    return scripted


async def read(etcd: ScriptedEtcd) -> ClusterHealth:
    survivors = [name for name in NAMES if name != REPLACED]
    return await read_health(EtcdClient(etcd.tools()), TARGET, [REPLACED, *survivors], listed_by=survivors)


async def test_healthy_cluster_passes_with_nine_queries(etcd: ScriptedEtcd) -> None:
    health = await read(etcd)
    assert health_problems(health, TARGET, "b") == []
    assert (health.leader, health.raft_distance, health.database_size) == ("a", 0, 1 << 20)
    assert Counter(asked.partition(" ")[2] for asked in etcd.asked) == {
        "endpoint status": 3,
        "endpoint hashkv": 3,
        "member list": 2,
        "alarm list": 1,
    }


async def test_error_of_an_unresponsive_member_is_kept(etcd: ScriptedEtcd) -> None:
    etcd.members[2].answers = False
    health = await read(etcd)
    assert health.why_silent == f"kube-etcd-2 (etcdctl endpoint status {TIMED_OUT})"
    assert health.members is None
    assert health.unanswered == [f"etcdctl member list {TIMED_OUT}"]
    assert not [asked for asked in etcd.asked if "hashkv" in asked]


def no_leader(etcd: ScriptedEtcd) -> None:
    for member in etcd.members:
        member.leader = 0


def led_by_the_removed_member(etcd: ScriptedEtcd) -> None:
    for member in etcd.members:
        member.leader = 0xDEAD


def learner(etcd: ScriptedEtcd) -> None:
    etcd.members[1].learner = True


def other_hash(etcd: ScriptedEtcd) -> None:
    etcd.members[2].hash = 98


def compacted(etcd: ScriptedEtcd) -> None:
    etcd.members[2].compacted = 2


def alarm(etcd: ScriptedEtcd) -> None:
    etcd.alarms = [{"memberID": 12, "alarm": 1}, {"alarm": 2}]


def one_fewer(etcd: ScriptedEtcd) -> None:
    for member in etcd.members:
        member.listed = [10, 12]


def other_list(etcd: ScriptedEtcd) -> None:
    etcd.members[2].listed = [10, 12]


def silent(etcd: ScriptedEtcd) -> None:
    etcd.members[1].answers = False


@pytest.mark.parametrize(
    ("change", "problems"),
    [
        (no_leader, ["the members do not agree on a leader: they follow nobody"]),
        (led_by_the_removed_member, ["the members do not agree on a leader: they follow dead"]),
        (learner, ["2 started voters of 3 members, not 3"]),
        (
            other_hash,
            ["hashkv differs at revision 5: 63 in kube-etcd-1, 63 in kube-etcd-0, 62 in kube-etcd-2"],
        ),
        (
            compacted,
            [
                "hashkv of kube-etcd-1, kube-etcd-0, kube-etcd-2 could not be compared at one revision: kube-etcd-1 is"
                " compacted at 1, kube-etcd-2 at 2"
            ],
        ),
        (alarm, ["alarms: NOSPACE of c, CORRUPT of all"]),
        (one_fewer, ["2 started voters of 2 members, not 3", "the new member b is not listed"]),
        (other_list, ["the survivors do not agree on the member list yet"]),
        (
            silent,
            [
                "kube-etcd-1 does not answer: etcdctl endpoint status ended with exit code 1: context deadline exceeded"
            ],
        ),
    ],
)
async def test_each_problem_of_the_cluster_is_reported(
    etcd: ScriptedEtcd, change: Callable[[ScriptedEtcd], None], problems: list[str]
) -> None:
    change(etcd)
    assert health_problems(await read(etcd), TARGET, "b") == problems


async def test_new_member_is_blamed_only_if_the_survivors_agree(etcd):
    async def judge(*hashes):
        for member, value in zip(etcd.members, hashes, strict=True):
            member.hash = value
        must_have_data_of_survivors(Survivors(etcd.tools()), TARGET, await read(etcd))

    await judge(1, 1, 1)
    await judge(1, 1, 2)
    await judge(1, 2, 3)
    with pytest.raises(NewMemberDiffers, match=r"2 in kube-etcd-1.* exec kube-etcd-0 .* member remove b$"):
        await judge(1, 2, 1)


@pytest.mark.parametrize(("odd", "error"), [(1, NewMemberDiffers), (2, NoProgress)])
async def test_difference_in_a_sample_is_final(etcd, odd, error):
    vars(etcd.members[odd]).update(database_bytes=2**30, value="b3RoZXI=")
    with pytest.raises(error, match="the key '/key' differs"):
        must_have_data_of_survivors(Survivors(etcd.tools()), TARGET, await read(etcd))


async def test_the_removed_member_may_not_be_listed(etcd: ScriptedEtcd) -> None:
    removed = TARGET.model_copy(update={"member_id": "a"})
    assert health_problems(await read(etcd), removed, "b") == ["the removed member a is listed"]


@pytest.mark.parametrize(("error", "asked"), [(ConnectionLost("cut"), 2), (NotStarted("refused"), 1)])
async def test_only_a_lost_connection_is_retried(error: ReplacementError, asked: int) -> None:
    questions = []

    async def ask() -> None:
        questions.append(1)
        raise error

    assert (await answer_of(ask, tries=2)).error is error
    assert len(questions) == asked
