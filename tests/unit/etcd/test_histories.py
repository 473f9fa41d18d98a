"""The four answers of the one judgement, each from the least evidence that gives it."""

from dataclasses import dataclass, field, replace

import pytest

from replace_etcd.etcd.etcdctl import HashKv
from replace_etcd.etcd.histories import Past, Relation, Versions, Write, compare
from tests.unit.recovery.logs import volume

SAME, BEHIND, ANOTHER, UNKNOWN = Relation.SAME, Relation.BEHIND, Relation.ANOTHER, Relation.UNKNOWN
BOTH_SERVED = {"a": True, "b": True}
NOT_RECORDED = {"a": None, "b": None}


@dataclass
class Data:
    """A witness that has applied one put for each of its keys, in their order."""

    past: Past
    writes: list = field(default_factory=list)
    compacted: int = 0
    has_hashes: bool = False
    most_questions: int = 64

    async def hash_at(self, revision):
        if not self.has_hashes or not self.compacted < revision <= self.past.revision:
            return None
        rows = tuple(each for each in self.writes if each.revision <= revision)
        return HashKv(hash=hash(rows), compact_revision=self.compacted)

    async def writes_near(self, _other):
        return self.writes[::-1]

    async def versions_of(self, write):
        found = [each for each in self.writes if each.key == write.key]
        return Versions(found, is_complete=write.revision > self.compacted)


def data(name, puts, *, compacted=0, has_hashes=False, **facts):
    """`puts` is text such as "x=1 y=2"; a key that ends with "-" is deleted."""
    writes, live = [], {}
    for revision, put in enumerate(puts.split(), start=2):
        key, _, value = put.removesuffix("-").encode().partition(b"=")
        last = live.pop(key, None)
        if value:
            live[key] = Write(
                key, value, revision, last.created if last else revision, last.version + 1 if last else 1
            )
            writes.append(live[key])
        if revision == compacted:
            writes = sorted(live.values(), key=lambda write: write.revision)
    revision = len(puts.split()) + 1
    usual = {"cluster_id": "c", "member_id": name, "members": BOTH_SERVED, "term": 2, "revision": revision}
    usual |= {"index": revision + 10, "applied": revision + 10}
    return Data(Past(name, revision > 1, **usual | facts), writes, compacted, has_hashes)


def log(name, *records):
    files = volume(name, *records)
    return Data(Past(name, has_data=True, cluster_id="c", index=files.committed, log=files.stretches))


OLD = data("a", "x=1 y=1")
REWRITTEN = "x=1 y=1 x=2 y=2"
LOG = log("a", (1, 1), (2, 2), (3, 2), 3)
CASES = {
    "both are empty": (data("a", ""), data("b", ""), SAME),
    "an empty cluster, whatever its ID": (data("a", "", cluster_id="new"), data("b", "x=1"), BEHIND),
    "files that cannot be read": (Data(Past("a", None)), data("b", "x=1"), UNKNOWN),
    "files that cannot be read, and an empty cluster": (Data(Past("a", None)), data("b", ""), UNKNOWN),
    "the same writes": (OLD, data("b", "x=1 y=1"), SAME),
    "a beginning": (OLD, data("b", "x=1 y=1 z=1"), BEHIND),
    "another cluster that has overtaken": (OLD, data("b", "h=1 h=2 h=3", cluster_id="new"), ANOTHER),
    "the same ID, but other keys": (OLD, data("b", "h=1 h=2 h=3"), ANOTHER),
    "the same keys with other values": (OLD, data("b", "x=7 y=7 z=7"), ANOTHER),
    "a fork before equal writes": (data("a", "x=1 y=1 h=1"), data("b", "x=1 z=1 h=1"), ANOTHER),
    "one wrong value before equal writes": (data("a", "x=9 y=1"), data("b", "x=1 y=1 z=1"), BEHIND),
    "only the last value differs": (data("a", "x=1 y=9"), data("b", "x=1 y=1 z=1"), UNKNOWN),
    "every key was rewritten": (OLD, data("b", REWRITTEN, compacted=5), BEHIND),
    "rewritten, but created elsewhere": (OLD, data("b", "y=1 x=1 x=2 y=2", compacted=5), ANOTHER),
    "rewritten, by members that never met": (
        OLD,
        data("b", REWRITTEN, compacted=5, members={"a": False, "b": True}),
        ANOTHER,
    ),
    "rewritten, in a cluster that the older side never saw serve": (
        data("a", "x=1 y=1", members={"a": True, "b": False}),
        data("b", REWRITTEN, compacted=5),
        UNKNOWN,
    ),
    "rewritten, and only one side records who has served": (
        data("a", "x=1 y=1", members=NOT_RECORDED),
        data("b", REWRITTEN, compacted=5),
        BEHIND,
    ),
    "rewritten, and no side records who has served": (
        data("a", "x=1 y=1", members=NOT_RECORDED),
        data("b", REWRITTEN, compacted=5, members=NOT_RECORDED),
        UNKNOWN,
    ),
    "a beginning, and no side records who has served": (
        data("a", "x=1", members={}),
        data("b", "x=1 y=1", members=NOT_RECORDED),
        BEHIND,
    ),
    "rewritten, after the member was removed": (
        OLD,
        data("b", REWRITTEN, compacted=5, members={"b": True}),
        UNKNOWN,
    ),
    "every key was deleted": (OLD, data("b", "x=1 y=1 x- y- z=1", compacted=6), UNKNOWN),
    "a cluster of its own by force": (
        data("a", "x=1", members={"a": True}, removed=frozenset("b")),
        data("b", "x=1 y=1"),
        ANOTHER,
    ),
    "a later term at an earlier index": (data("a", "x=1", term=5), data("b", "x=1 y=1"), ANOTHER),
    "more writes in fewer entries": (OLD, data("b", "x=1 y=1 z=1", index=5, applied=5), UNKNOWN),
    "more than the quorum has": (data("a", "x=1 y=1 z=1"), data("b", "x=1", serves=True), ANOTHER),
    "equal hashes in another cluster": (
        data("a", "x=1", has_hashes=True, cluster_id="restored"),
        data("b", "x=1 y=1", has_hashes=True),
        BEHIND,
    ),
    "other hashes": (data("a", "x=9 y=1", has_hashes=True), data("b", "x=1 y=1", has_hashes=True), ANOTHER),
    "a beginning of the log": (
        log("a", (1, 1), (2, 2), 2),
        replace(LOG, past=replace(LOG.past, name="b")),
        BEHIND,
    ),
    "entries of a deposed leader": (log("a", (1, 1), (2, 2), (3, 2), 2), log("b", (2, 2), (3, 3), 3), BEHIND),
    "two committed entries at one index": (LOG, log("b", (1, 1), (2, 2), (3, 3), 3), ANOTHER),
    "a log that was begun anew": (LOG, log("b", (1, 1), (2, 2, "anew")), ANOTHER),
    "only the entries that follow from the flags": (LOG, log("b", (1, 1)), UNKNOWN),
    "logs that do not overlap": (LOG, log("b", (9, 2), 9), UNKNOWN),
}


@pytest.mark.parametrize(("one", "other", "relation"), CASES.values(), ids=CASES)
async def test_relation_is_the_same_from_both_sides(one, other, relation):
    for found in (await compare(one, other), await compare(other, one)):
        assert (found.relation, found.behind) == (relation, "a" if relation is BEHIND else ""), found.why


@pytest.mark.parametrize(
    ("case", "is_one_history", "with_more"),
    [
        ("the same writes", True, ""),
        ("a beginning", True, "b"),
        ("the same ID, but other keys", False, "ab"),
        ("every key was deleted", False, ""),
    ],
)
async def test_what_cannot_be_compared_is_neither_one_history_nor_another(case, is_one_history, with_more):
    found = await compare(*CASES[case][:2])
    assert (found.is_one_history, "".join(filter(found.has_more, "ab"))) == (is_one_history, with_more)
