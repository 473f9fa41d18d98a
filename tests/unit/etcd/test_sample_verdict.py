"""The verdict of a sample, and the reads that it costs, as tables. `tests/lab` has the same code on real etcd.

A member's history is written as one word for each revision from 2 on: `KEY`, `KEY=VALUE`, or `-PREFIX` for a deletion.
"""

import base64
import json
import os
import subprocess
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from types import SimpleNamespace

import pytest

from replace_etcd.etcd import sample
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.key_reads import ABSENT_KEY, BUDGET_BYTES, HASH_VALUES, Compacted, Readers
from replace_etcd.kubernetes.cluster import POD, CommandResult
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.errors import NotSent, NotStarted, NotYet

PLACE = SimpleNamespace(user_cluster="shop", container="etcd")
MIB = 2**20
COMPACTED = CommandResult("", "Error: etcdserver: mvcc: required revision has been compacted", 1)


@dataclass(frozen=True)
class Member:
    history: str = "/a/1 /a/2 /b/1 /c/1"
    compacted: int = 0
    refused: tuple[int, ...] = ()
    """The numbers of the ranges, from 1, that a compaction overtakes."""
    later: str = ""
    """The writes that arrive while `etcdctl watch` starts."""
    watch_error: Exception | None = None
    log: str | None = ""
    limits: dict = field(default_factory=dict)
    pod_limits: dict | None = field(default_factory=dict)
    """None if the pod is not found."""
    status: dict = field(default_factory=dict)

    @property
    def revision(self):
        return 1 + len(self.history.split())


def replayed(history):
    """Return the events of a history, and the keys that exist after it."""
    events, keys = [], {}
    for revision, word in enumerate(history, start=2):
        key, _, value = word.removeprefix("-").partition("=")
        for name in [name for name in keys if name.startswith(key)] if word[0] == "-" else [key]:
            keys[name] = {
                "key": base64.b64encode(name.encode()).decode(),
                "mod_revision": revision,
                "value": value,
            }
            events.append(keys.pop(name) if word[0] == "-" else keys[name])
    return events, keys


class Etcd:
    """Answers for `etcdctl` and the API server, and notes the reads of the first member."""

    def __init__(self, first, second):
        self.members = {"a": first, "b": second}
        self.tools = SimpleNamespace(cluster=self, without_shell=set())
        self.reads = []
        self.received = dict.fromkeys(self.members, 0)
        self._ranges = dict.fromkeys(self.members, 0)

    async def compare(self):
        usual = {"member_id": "1", "cluster_id": "1", "version": "3.5.35", "leader_id": "1", "raft_index": 9}
        statuses = {
            pod: MemberStatus(**usual | {"revision": member.revision, "db_size": 20480} | member.status)
            for pod, member in self.members.items()
        }
        return await sample.compare_sample(self, PLACE, statuses)

    async def get(self, kind, name, namespace):
        assert (kind, namespace) == (POD, "shop")
        member = self.members[name]
        if member.pod_limits is None:
            return None
        etcd = {"name": "etcd", "resources": {"limits": member.limits}}
        return Pod({"spec": {"containers": [etcd], "resources": {"limits": member.pod_limits}}})

    async def read_log(self, namespace, pod, container, *, lines):
        assert (namespace, container, lines) == ("shop", "etcd", sample.LOG_LINES)
        if self.members[pod].log is None:
            raise NotStarted("the log may not be read")
        return self.members[pod].log

    async def run(self, place, pod, question, *, seconds, wrap):
        assert place is PLACE
        answer = self._answer(pod, question)
        answer = replace(answer, stdout=answer.stdout[: wrap([]).most_bytes + 1])
        self.received[pod] += len(answer.stdout)
        return answer

    def _answer(self, pod, question):
        member = self.members[pod]
        header = {"revision": member.revision}
        if question[-1] == ABSENT_KEY:
            return CommandResult(json.dumps({"header": header}), "", 0)
        revision = int(question[3].removeprefix("--rev="))
        if question[0] == "watch":
            self.reads += [f"events@{revision}"] if pod == "a" else []
            if member.watch_error:
                raise member.watch_error
            events, _ = replayed(f"{member.history} {member.later}".split())
            found = [{"kv": event} for event in events if event["mod_revision"] >= revision]
            return CommandResult(json.dumps({"Header": header, "Events": found}), "", 0)
        has_values = "--keys-only" not in question
        limit, start = int(question[4].removeprefix("--limit=")), question[-1]
        self.reads += [f"{start}[{limit}]@{revision}{'' if has_values else ':keys'}"] if pod == "a" else []
        self._ranges[pod] += 1
        if revision < member.compacted or self._ranges[pod] in member.refused:
            return COMPACTED
        _, keys = replayed(member.history.split()[: revision - 1])
        found = [keys[key] | ({} if has_values else {"value": ""}) for key in sorted(keys) if key >= start]
        return CommandResult(json.dumps({"header": header, "kvs": found[:limit], "count": len(found)}), "", 0)


def logged(number, revision=3):
    return json.dumps(
        {"msg": "storing new hash", "hash": number, "revision": revision, "compact-revision": -1}
    )


USUAL = Member()
LONG = Member(" ".join([*(f"/a/{number}" for number in range(8)), "/b/0", *["/b/1"] * 9]))
"""Neither the first keys nor the newest writes have `/b/0`."""


def other(member, old, new):
    return replace(member, history=member.history.replace(old, new))


def variants(key, revision):
    return f"the key '{key}' differs at revision {revision}: variant 1 in a, variant 2 in b"


@pytest.mark.parametrize(
    ("first", "second", "difference"),
    [
        (USUAL, other(USUAL, " /c/1", ""), "the revision differs: 5 in a, 4 in b"),
        (USUAL, other(USUAL, "/b/1", "/a/2"), "the number of keys differs at revision 5: 4 in a, 3 in b"),
        pytest.param(USUAL, other(USUAL, "/a/1", "/a/1=x"), variants("/a/1", 5), id="first key"),
        pytest.param(USUAL, other(USUAL, "/a/2", "/a/2=x"), variants("/a/2", 3), id="first range"),
        pytest.param(
            Member("/a /b /c /c /c /c"), Member("/a /b /c /c /c /c=x"), variants("/c", 7), id="event"
        ),
        pytest.param(LONG, other(LONG, "/b/0", "/b/0=x"), variants("/b/0", 19), id="further range"),
        (
            Member(log=logged(7)),
            Member(log=logged(8)),
            "the hash logged at a compaction differs at revision 3: 7 in a, 8 in b",
        ),
    ],
)
async def test_each_piece_of_evidence_decides_by_itself(first, second, difference):
    found = await Etcd(first, second).compare()
    assert (found.pods, str(found.difference), found.agreement) == ({"a", "b"}, difference, "")


EQUAL = "equal in a sample of the 20 KiB: the revision, the number of keys"
USUAL_KEYS = "3 of 4 keys (with the last revision)"


@pytest.mark.parametrize(
    ("first", "second", "covered"),
    [
        (USUAL, Member(later="/d/1"), f" and {USUAL_KEYS}"),
        (USUAL, Member(status={"db_size": 4096}, pod_limits=None), f" and {USUAL_KEYS}"),
        (USUAL, Member(status={"db_size_in_use": 2 * MIB}), " and 3 of 4 keys (with the last 2 revisions)"),
        (LONG, LONG, " and 10 of 10 keys (with the last 8 revisions)"),
        (Member("/a /b -/b"), Member("/a /b -/b"), " and 2 keys (with the last revision)"),
        (USUAL, Member(watch_error=NotStarted("no exec")), " and 2 of 4 keys"),
        (Member(log=logged(7)), Member(log=None), f" and {USUAL_KEYS}"),
        (Member(log=logged(7)), Member(log=logged(8), status={"version": "3.6.16"}), f" and {USUAL_KEYS}"),
        (
            Member(log=logged(7)),
            Member(log=logged(7)),
            f", {USUAL_KEYS} and the hash logged at the compaction of revision 3",
        ),
    ],
)
async def test_agreement_names_only_what_was_compared(first, second, covered):
    found = await Etcd(first, second).compare()
    assert (found.pods, found.difference, found.agreement) == ({"a", "b"}, None, EQUAL + covered)


def directories(count):
    return Member(" ".join(f"/{number}/k" for number in range(count)), limits={"memory": "1Gi"})


def deleting(count):
    """The last revision deletes this many keys."""
    return Member(" ".join([*(f"k{number}" for number in range(count)), *["z"] * 9, "-k"]))


@pytest.mark.parametrize(
    ("member", "reads"),
    [
        (USUAL, "[1]@5 [8]@3 events@4 /c/[8]@5"),
        (LONG, "[1]@19 [8]@10 events@11 /b/[8]@19"),
        (Member("/a /b"), "[1]@3 [8]@1 events@2"),
        (Member(""), "[1]@1"),
        (Member("", status={"db_size": 0}), "[1]@1"),
        (Member(compacted=4), "[1]@5 [8]@3 [8]@4 /b/[8]@5"),
        (Member(compacted=5), "[1]@5 [8]@3 [8]@4 /a/[8]@5"),
        (Member("a/1 a/2", compacted=3), "[1]@3 [8]@1 [8]@2 a/[8]@3"),
        (Member(refused=(1, 2, 3, 4)), "[1]@5 [1]@5 [1]@5 [1]@5 [1]@5 [8]@3 events@4 /c/[8]@5"),
        (replace(directories(4), refused=(3,)), "[1]@5 [5]@3 events@4 /1/[5]@5 /3/[5]@5"),
        (directories(6), "[1]@7 [5]@1 events@2 /1/[5]@7 /2/[5]@7 /3/[5]@7"),
        (directories(7), "[1]@8 [5]@2 events@3 /2/[5]@8 /3/[5]@8 /4/[5]@8"),
        (directories(8), "[1]@9 [5]@3 events@4 /1/[5]@9 /4/[5]@9 /6/[5]@9"),
        (Member(limits={"memory": "400Mi"}), "[1]@5 [2]@2"),
        (Member(limits={"memory": "2Gi"}, pod_limits={"memory": "100Mi"}), "[1]@5 [1]@3"),
        (Member(status={"db_size": 2 * MIB}), "[1]@5 [2]@2 events@3 /b/[2]@5 /c/[2]@5"),
        (Member(status={"db_size": 2 * MIB, "db_size_in_use": 4096}), "[1]@5 [8]@3 events@4 /c/[8]@5"),
        (deleting(1000), "[1]@1011 [8]@1002 events@1003"),
        (deleting(1001), "[1]@1012 [8]@1003"),
    ],
)
async def test_reads_stay_within_the_members_memory_and_history(member, reads):
    etcd = Etcd(member, replace(member, limits={}, pod_limits={}))
    assert (await etcd.compare()).difference is None
    assert " ".join(etcd.reads) == reads


def with_values(*sizes):
    """The average value is small, because the database has many small keys as well."""
    large = [f"/a/{number}={'x' * size}" for number, size in enumerate(sizes)]
    return Member(" ".join([*large, *(f"/b/{number}" for number in range(20))]))


@pytest.mark.parametrize(
    "sizes",
    [[3 * MIB // 2] * 8, [1, *[3 * MIB // 2] * 7], [5 * MIB]],
    ids=["all are large", "the first is small", "one exceeds the budget"],
)
async def test_no_member_sends_more_than_the_budget(sizes):
    etcd = Etcd(with_values(*sizes), with_values(*sizes))
    assert (await etcd.compare()).difference is None
    assert max(etcd.received.values()) <= BUDGET_BYTES


async def test_large_first_value_is_fetched_once_and_leaves_room_for_the_newest_writes():
    member = with_values(3 * MIB // 2)
    etcd = Etcd(member, member)
    assert "with the last revision" in (await etcd.compare()).agreement
    assert etcd.reads == ["[1]@22", "[1]@20:keys", "events@21", "/b/[1]@22"]


async def test_two_values_that_just_fit_into_one_answer_are_fetched():
    member = with_values(sample.ANSWER_BYTES // 2)
    etcd = Etcd(member, member)
    await etcd.compare()
    assert etcd.reads[1] == "[2]@19"


async def test_no_further_range_is_read_once_the_budget_is_spent(monkeypatch):
    monkeypatch.setattr(Readers, "room_for_values", 0)
    member = directories(20)
    etcd = Etcd(member, member)
    await etcd.compare()
    assert [read for read in etcd.reads if read.startswith("/")] == []


async def test_keys_are_compared_without_values_that_are_too_large_and_the_agreement_says_so():
    member = with_values(1, 5 * MIB)
    etcd = Etcd(member, member)
    covered = " and 8 of 22 keys (some without their values, which were too large to fetch)"
    assert (await etcd.compare()).agreement == EQUAL + covered
    assert etcd.reads[1:] == ["[8]@14", "[8]@14:keys"]
    difference = (await Etcd(member, other(member, "/a/1=", "/a/2=")).compare()).difference
    assert difference.measure == "the key '/a/1'"


@pytest.mark.parametrize("has_tools", [True, False])
def test_pod_replaces_long_values_with_their_hashes_and_keeps_the_exit_code(has_tools, tmp_path):
    long = base64.b64encode(bytes(range(256)) * 9).decode()
    items = [{"key": "dmFsdWU=", "value": long}, {"key": "Yg==", "value": "c2hvcnQ="}, {"value": long * 2}]
    printing = ["/bin/sh", "-c", 'printf "%s\\n" "$1"; exit 3', "sh", json.dumps(items, separators=",:")]
    path = os.environ["PATH"] if has_tools else str(tmp_path)
    command = ["/bin/sh", "-c", HASH_VALUES, "sh", *printing]
    ended = subprocess.run(command, env={"PATH": path}, capture_output=True, check=False)
    printed, readers = json.loads(ended.stdout), Readers(None, PLACE, [])
    assert [*map(readers._version_of, printed)] == [*map(readers._version_of, items)]
    assert (ended.returncode, long.encode() in ended.stdout) == (3, not has_tools)


async def test_progress_names_the_members(monkeypatch):
    reports = []
    monkeypatch.setattr(sample, "reporting", lambda report: nullcontext(reports.append(report)))
    await Etcd(USUAL, USUAL).compare()
    assert reports == ["comparing a sample of the data of a, b"]


@pytest.mark.parametrize(("compacted", "has_history"), [(4, True), (5, False)])
async def test_members_that_are_compacted_at_their_newest_revision_have_no_history(compacted, has_history):
    member = Member(compacted=compacted)
    assert (await Etcd(member, member).compare()).has_history is has_history


@pytest.mark.parametrize(
    ("member", "error", "said"),
    [
        (Member(refused=(1, 2, 3, 4, 5)), Compacted, "compacted 5 revisions in a row"),
        (Member(watch_error=NotSent("rate limit")), NotSent, "rate limit"),
    ],
)
async def test_no_verdict_is_given_if_a_retry_can_read_more(member, error, said):
    with pytest.raises(error, match=said):
        await Etcd(member, member).compare()


def with_slow_member():
    """Member b has skipped writes. Member c had b's revision at first, and has caught up since."""
    etcd = Etcd(USUAL, Member("/a/1 /a/2"))
    etcd.members["c"], etcd.received["c"], etcd._ranges["c"] = Member(status={"revision": 3}), 0, 0
    return etcd


async def test_slow_member_does_not_hide_a_member_that_has_skipped_writes():
    difference = (await with_slow_member().compare()).difference
    assert difference.readings == {"a": "5", "b": "3", "c": "5"}
    assert difference.reached == {"a": 5, "b": 3, "c": 5}


async def test_no_verdict_is_given_while_a_slow_member_hides_the_gap(monkeypatch):
    monkeypatch.setattr(sample, "COUNT_TRIES", 1)
    with pytest.raises(NotYet, match=r"^the revisions differ: 5 in a, 3 in b, 5 in c$"):
        await with_slow_member().compare()
