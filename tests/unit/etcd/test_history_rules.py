"""Each rule of the comparison of histories at its boundaries, with the evidence that the rule gives."""

from array import array
from dataclasses import replace

import pytest

from replace_etcd.etcd import histories
from replace_etcd.etcd.histories import (
    NO_EVIDENCE,
    Comparison,
    Keys,
    Logged,
    NoProof,
    Past,
    Put,
    Relation,
    Write,
    compare,
    shown_key,
)
from replace_etcd.etcd.raft_entries import Entries
from replace_etcd.models.large_database import HashKv
from tests.unit.etcd.witnesses import Data, compacted, data


def same(why):
    return Comparison(Relation.SAME, why)


def behind(why, name="a"):
    return Comparison(Relation.BEHIND, why, name)


def another(why):
    return Comparison(Relation.ANOTHER, why)


def unknown(why):
    return Comparison(Relation.UNKNOWN, why)


def forked(key, revision):
    return another(f"they differ in the key '{key}' at revision {revision}")


def in_doubt(key, revision):
    why = f"{forked(key, revision).why}, and one of them may be damaged"
    return Comparison(Relation.UNKNOWN, why, doubts_value=True)


def not_found(key):
    return unknown(f"neither the last write of a to the key '{key}' nor a later version was found in b")


def past(name, has_data=True, **facts):
    return Past(name, has_data, **facts)


def from_both_sides(rule, of_a, of_b):
    one, other = past("a", **of_a), past("b", **of_b)
    return {rule(one, other), rule(other, one)}


def entries(*terms, first=1, committed=0, digests=None):
    """One stretch of a log. Without `digests`, every entry has the same request."""
    digests = digests or [7] * len(terms)
    return Entries("", first, terms=array("Q", terms), digests=array("L", digests), committed=committed)


@pytest.mark.parametrize(
    ("a_has_data", "b_has_data", "expected"),
    [
        (None, True, unknown("the files of a cannot be read")),
        (False, False, same("no key was ever written to either")),
        (False, True, behind("no key was ever written to a")),
        (True, True, None),
    ],
)
def test_absence_of_data(a_has_data, b_has_data, expected):
    of_a, of_b = {"has_data": a_has_data}, {"has_data": b_has_data}
    assert from_both_sides(histories._by_absence_of_data, of_a, of_b) == {expected}


class Hashed:
    """A witness that has a hash only at revision 5."""

    def __init__(self, name, value=1, compaction=0, revision=5, release="3.5"):
        self.past = past(name, revision=revision, release=release)
        self._hash = value and HashKv(hash=value, compact_revision=compaction)

    async def hash_at(self, revision):
        return {5: self._hash}[revision]


@pytest.mark.parametrize(
    ("of_a", "of_b", "expected"),
    [
        ({}, {}, same("their hashes are equal at revision 5")),
        ({}, {"revision": 6}, behind("their hashes are equal at revision 5")),
        ({"revision": 0}, {}, None),
        ({"value": None}, {}, None),
        ({"compaction": 2}, {"compaction": 3}, None),
        ({}, {"value": 2, "release": "3.6"}, another("their hashes differ at revision 5")),
        ({"compaction": 1}, {"value": 2, "compaction": 1}, another("their hashes differ at revision 5")),
        ({"compaction": 1}, {"value": 2, "compaction": 1, "release": "3.6"}, None),
    ],
)
async def test_hashes(of_a, of_b, expected):
    one, other = Hashed("a", **of_a), Hashed("b", **of_b)
    assert {await histories._by_hashes(one, other), await histories._by_hashes(other, one)} == {expected}


@pytest.mark.parametrize(
    ("of_a", "of_b", "expected"),
    [
        ("c", "d", another("a belongs to cluster c, and b to d")),
        ("c", "c", None),
        ("", "d", None),
        ("c", "", None),
    ],
)
def test_cluster_ids(of_a, of_b, expected):
    assert histories._by_identity(past("a", cluster_id=of_a), past("b", cluster_id=of_b)) == expected


@pytest.mark.parametrize(
    ("one", "other", "agrees"),
    [
        pytest.param(entries(2), entries(2), True, id="one request"),
        pytest.param(entries(1), entries(1), None, id="an entry that follows from the flags"),
        pytest.param(entries(2, digests=[0]), entries(2, digests=[0]), None, id="a leader's empty entry"),
        pytest.param(entries(2), entries(2, digests=[8]), False, id="another request in the same term"),
        pytest.param(entries(2, 2, committed=2), entries(2, 3, committed=2), False, id="two committed terms"),
        pytest.param(entries(2, 2, committed=1), entries(2, 3, committed=2), True, id="a deposed leader"),
        pytest.param(entries(2, committed=1), entries(2, first=2, committed=2), None, id="no common index"),
        pytest.param(entries(1, 1, 2, digests=[5, 6, 7]), entries(2, first=3), True, id="a purged beginning"),
    ],
)
def test_agreement_of_two_logs(one, other, agrees):
    assert {one.agrees_with(other), other.agrees_with(one)} == {agrees}


@pytest.mark.parametrize(
    ("log", "index", "expected"),
    [
        (entries(2, 2), 2, behind("their logs agree")),
        (entries(2, 2, 2, 2), 4, same("their logs agree")),
        (entries(2, 2), 3, None),
        (entries(2, digests=[8]), 1, another("their logs have different entries at the same index")),
    ],
)
def test_logs_prove_one_history_only_as_far_as_both_reach(log, index, expected):
    of_b = {"log": [entries(2, 2, 2, 2)], "index": 4}
    assert from_both_sides(histories._by_logs, {"log": [log], "index": index}, of_b) == {expected}


AHEAD_OF_QUORUM = another("a has committed entries that the quorum of b has not reached")
OTHER_TERM = another("entry 2 of a has term 3, which b contradicts")


@pytest.mark.parametrize(
    ("of_b", "expected"),
    [
        ({"serves": True, "index": 2, "revision": 5}, None),
        ({"serves": True, "index": 1, "revision": 5}, AHEAD_OF_QUORUM),
        ({"serves": True, "index": 2, "revision": 4}, AHEAD_OF_QUORUM),
        ({"index": 1, "term": 2}, None),
        ({"index": 2, "term": 3}, None),
        ({"index": 2, "term": 1}, OTHER_TERM),
        ({"log": [entries(2, 3, committed=2)]}, None),
        ({"log": [entries(2, 1, committed=2)]}, OTHER_TERM),
        ({"log": [entries(2, 4, committed=1)]}, None),
        ({"log": [entries(4, first=3, committed=3)]}, None),
    ],
)
def test_positions(of_b, expected):
    of_a = {"index": 2, "term": 3, "revision": 5}
    assert from_both_sides(histories._by_positions, of_a, of_b) == {expected}


NEVER_SERVED = another("a has never served in the cluster of b")


@pytest.mark.parametrize(
    ("of_a", "expected"),
    [
        ({"members": {"1": True}}, NEVER_SERVED),
        ({"members": {"1": True}, "index": 6}, None),
        ({"members": {"1": False}, "term": 2}, None),
        ({"term": 2}, NEVER_SERVED),
        ({"term": 1}, None),
        ({"removed": frozenset("23")}, another("a has removed member 2, which b still has")),
        ({"removed": frozenset("3")}, None),
    ],
)
def test_members(of_a, expected):
    of_b = {"index": 5, "applied": 5, "members": {"1": False, "2": True}}
    assert from_both_sides(histories._by_members, {"member_id": "1", "index": 5} | of_a, of_b) == {expected}


def keys(count, value=1):
    return " ".join(f"k{number}={value}" for number in range(count))


def without_value(witness, key):
    writes = [replace(write, value=None) if write.key == key else write for write in witness.writes]
    return replace(witness, writes=writes)


HAS_WRITES = "the last writes of a, or later versions, are in b"
OUT_OF_ORDER = unknown("b has more writes in no more Raft entries")
OLD, NEWER = data("a", "x=1 y=1"), data("b", "x=1 y=1 z=1")
UNREAD = data("a", "x=1 y=1", unread="I/O error")
WRITES = {
    "a beginning": (OLD, NEWER, behind(HAS_WRITES)),
    "the quorum is the later side": (OLD, data("b", "x=1 y=1", serves=True), same(HAS_WRITES)),
    "unread files, and a quorum": (
        UNREAD,
        compacted("x=1 y=1"),
        unknown("a cannot be read to its end: I/O error"),
    ),
    "unread files, and a volume": (UNREAD, NEWER, behind(HAS_WRITES)),
    "more writes in as many entries": (OLD, data("b", "x=1 y=1 z=1", applied=13), OUT_OF_ORDER),
    "as many writes in as many entries": (OLD, data("b", "x=1 y=1", index=14), behind(HAS_WRITES)),
    "a quorum's status that lags": (
        OLD,
        data("b", "x=1 y=1 z=1", applied=13, serves=True),
        behind(HAS_WRITES),
    ),
    "other keys": (OLD, data("b", "h=1 h=2 h=3"), forked("y", 3)),
    "one other value": (OLD, data("b", "x=1 y=7 z=1"), in_doubt("y", 3)),
    "two other values": (OLD, data("b", "x=7 y=7 z=1"), forked("x", 2)),
    "another key before a common write": (OLD, data("b", "h=1 y=1 z=1"), in_doubt("x", 2)),
    "a value that a cannot give": (without_value(OLD, b"y"), NEWER, not_found("y")),
    "a value that b cannot give": (OLD, without_value(NEWER, b"y"), not_found("y")),
    "a deleted key": (OLD, compacted("x=1 y=1 y-"), not_found("y")),
    "another value behind a value that is not given": (
        without_value(data("a", "w=1 x=1 y=1"), b"y"),
        data("b", "w=1 x=7 y=1 z=1"),
        in_doubt("x", 3),
    ),
    "no write is common behind two other values": (
        data("a", "w=1 c=1 x=1 y=1"),
        data("b", "h=1 c=1 x=7 y=7 z=1"),
        forked("w", 2),
    ),
    "a missing row of a common transaction": (
        replace(OLD, writes=[*OLD.writes, Write(b"t", b"1", 3, 3, 1)]),
        NEWER,
        in_doubt("t", 3),
    ),
    "every key was created again": (OLD, compacted("x=1 y=1 x- y- x=2 y=2"), unknown(NO_EVIDENCE)),
    "another key right after the oldest write": (
        data("a", "x=1 y=1 y=2"),
        compacted("x=1 z=1 t=1 t- x=2"),
        forked("z", 3),
    ),
    "no key is read behind the batch with a common write": (
        data("a", f"x=1 {keys(16)}"),
        data("b", f"h=1 {keys(16)} z=1"),
        behind(HAS_WRITES),
    ),
    "one change of users": (
        replace(OLD, users=2),
        NEWER,
        unknown("a has more changes of users and roles than b"),
    ),
    "the same users": (replace(OLD, users=2), replace(NEWER, users=2), behind(HAS_WRITES)),
    "a does not show its users": (replace(OLD, users=None), NEWER, behind(HAS_WRITES)),
    "b does not show its users": (replace(OLD, users=2), replace(NEWER, users=None), behind(HAS_WRITES)),
}


@pytest.mark.parametrize(("one", "other", "expected"), WRITES.values(), ids=WRITES)
async def test_writes(one, other, expected):
    assert {await compare(one, other), await compare(other, one)} == {expected}


@pytest.mark.parametrize(
    ("revision", "created", "version", "is_contradicted"),
    [
        pytest.param(4, 2, 2, False, id="the same write"),
        pytest.param(6, 2, 3, False, id="one more version in one more revision"),
        pytest.param(6, 2, 4, True, id="two more versions in one more revision"),
        pytest.param(6, 2, 2, True, id="the same version in another revision"),
        pytest.param(6, 3, 3, True, id="created in another revision"),
        pytest.param(5, 5, 1, True, id="created again in a revision that both have"),
        pytest.param(6, 6, 1, False, id="created again later"),
    ],
)
def test_versions_of_one_key(revision, created, version, is_contradicted):
    write = Write(b"x", None, revision=4, created=2, version=2)
    found = Keys({b"x": Write(b"x", None, revision, created, version)}, is_exact=False)
    assert histories._is_contradicted(write, found, reached=5) is is_contradicted


@pytest.mark.parametrize("is_damaged", [False, True])
@pytest.mark.parametrize(("count", "sizes"), [(0, []), (16, [16]), (17, [16, 1]), (81, [16, 64, 1])])
async def test_batches_grow_and_have_every_write_before_a_damaged_page(count, sizes, is_damaged):
    async def writes():
        for number in range(count):
            yield number
        if is_damaged:
            raise NoProof("damaged")

    batches, has_failed = [], False
    try:
        async for batch in histories._in_batches(writes()):
            batches.append(batch)
    except NoProof:
        has_failed = True
    assert ([*map(len, batches)], has_failed) == (sizes, is_damaged)


def put(text, *, is_unconditional=True, keeps_value=False):
    return Put(*text.encode().split(b"="), is_unconditional, keeps_value)


CONDITIONAL = put("c=1", is_unconditional=False)
LOGGED = {
    "a put that both have": (Logged([put("o=1")], 4), "o=1", behind(HAS_WRITES)),
    "another value": (Logged([put("o=1")], 4), "o=7", not_found("o")),
    "another value in an unknown revision": (Logged([put("o=1")]), "z=1 o=7", not_found("o")),
    "a later version": (Logged([put("o=1")], 4), "o=1 o=7", behind(HAS_WRITES)),
    "a put that keeps the value": (Logged([put("y=", keeps_value=True)], 4), "y=1", behind(HAS_WRITES)),
    "only the database's version of the key": (Logged([put("y=1")], 4), "z=1", not_found("y")),
    "a conditional put that is the last": (Logged([CONDITIONAL], 4), "z=1", not_found("c")),
    "a conditional put before a common put": (
        Logged([put("o=1"), CONDITIONAL], 5),
        "o=1",
        behind(HAS_WRITES),
    ),
    "a missing put before a common put": (Logged([put("o=1"), put("c=1")], 5), "o=1", not_found("c")),
    "another value before a common put": (
        Logged([put("o=1"), CONDITIONAL], 5),
        "c=7 o=1",
        behind(HAS_WRITES),
    ),
    "a deletion": (
        Logged(ends_with_other_write=True),
        "z=1",
        unknown("the last request in the log of a cannot be looked up in b"),
    ),
}


@pytest.mark.parametrize(("logged", "later_puts", "expected"), LOGGED.values(), ids=LOGGED)
async def test_requests_that_only_the_log_has(logged, later_puts, expected):
    assert await compare(replace(OLD, logged=logged), compacted(f"x=1 y=1 {later_puts}")) == expected


@pytest.mark.parametrize(("highest_revision", "asked_revision"), [(0, 4), (3, 3), (9, 4)])
async def test_logged_puts_are_looked_up_at_the_last_revision_that_they_can_have(
    highest_revision, asked_revision
):
    only_log = Data(past("a", index=5), logged=Logged([put("x=1")], highest_revision))
    survivors = data("b", "x=1 y=1 z=1", serves=True)
    assert await compare(only_log, survivors) == behind(HAS_WRITES)
    assert (only_log.questions, survivors.questions) == ([5], [([b"x"], asked_revision)])


async def test_log_without_a_put_proves_nothing():
    survivors = data("b", "x=1", serves=True)
    assert await compare(Data(past("a", index=5)), survivors) == unknown(NO_EVIDENCE)
    assert survivors.questions == []


@pytest.mark.parametrize(
    ("last_index", "puts", "has_last_write"),
    [
        (14, [put("x=1")], True),
        (13, [put("x=1")], False),
        (14, [put("x=7")], False),
        (14, [put("x=", keeps_value=True)], True),
        (14, [put("y=1")], False),
        (14, [], False),
    ],
)
async def test_log_reaches_a_database(last_index, puts, has_last_write):
    only_log = Data(past("a", log=[entries(2, first=last_index)]), logged=Logged(puts))
    assert await histories._has_last_write(only_log, data("b", "y=1 x=1 y-")) is has_last_write


@pytest.mark.parametrize(
    ("key", "shown"),
    [
        pytest.param(b"k" * 80, "k" * 80, id="the longest key"),
        pytest.param(b"k" * 81, "k" * 80 + "…", id="a longer key"),
        pytest.param(b"\xff", "\ufffd", id="no text"),
        pytest.param(b"a; b: c", r"a\x3b b:\x20c", id="separators of a message"),
    ],
)
def test_key_in_a_message(key, shown):
    assert shown_key(key) == f"'{shown}'"


async def test_log_without_a_database_has_no_revision_that_could_be_out_of_order():
    only_log = Data(past("a", index=14, applied=14), logged=Logged([put("x=1")]))
    assert await compare(only_log, NEWER) == same(HAS_WRITES)
