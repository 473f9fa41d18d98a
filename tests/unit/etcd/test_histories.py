"""The four answers of the one judgement, each from the least evidence that gives it."""

from dataclasses import replace

import pytest

from replace_etcd.etcd.histories import Past, Relation, compare
from tests.unit.etcd.witnesses import Data, compacted, data, log, with_log

SAME, BEHIND, ANOTHER, UNKNOWN = Relation.SAME, Relation.BEHIND, Relation.ANOTHER, Relation.UNKNOWN
NOT_RECORDED = {"a": None, "b": None}


def beats(value):
    return " ".join(f"h{number}={value}" for number in range(200))


WITHOUT_DATABASE = Data(Past("a", has_data=True, index=5))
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
    "a fork before equal writes": (data("a", "x=1 y=1 h=1"), data("b", "x=1 z=1 h=1"), UNKNOWN),
    "one wrong value before equal writes": (data("a", "x=9 y=1"), data("b", "x=1 y=1 z=1"), BEHIND),
    "only the last value differs": (data("a", "x=1 y=9"), data("b", "x=1 y=1 z=1"), UNKNOWN),
    "every key was rewritten": (OLD, data("b", REWRITTEN, compacted=5), BEHIND),
    "rewritten, but created elsewhere": (OLD, data("b", "y=1 x=1 x=2 y=2", compacted=5), ANOTHER),
    "rewritten, by members that never met": (
        OLD,
        data("b", REWRITTEN, compacted=5, members={"a": False, "b": True}),
        ANOTHER,
    ),
    "a common past, and a key that only one side has": (
        data("a", "x=1 h=1 o=1 h=2"),
        compacted("x=1 h=1 t=1 t- h=8 h=9"),
        UNKNOWN,
    ),
    "one contradiction behind many later versions": (
        data("a", f"x=1 y=1 {beats(1)} y=2 {beats(2)}"),
        compacted(f"x=1 y=1 {beats(1)} {beats(7)} h0=7 {beats(8)}"),
        ANOTHER,
    ),
    "many later versions": (data("a", f"x=1 {beats(1)}"), compacted(f"x=1 {beats(1)} {beats(2)}"), BEHIND),
    "a key that was created in place of another": (OLD, compacted("x=1 z=1 z=2"), ANOTHER),
    "more versions than revisions since": (data("a", "h=1 o=1 o=2"), compacted("h=1 h=2 h=3 h=4"), ANOTHER),
    "a key was deleted before the last common write": (OLD, compacted("x=1 y=1 x-"), BEHIND),
    "the last key was deleted": (OLD, compacted("x=1 y=1 y-"), UNKNOWN),
    "the last key was created again": (OLD, compacted("x=1 y=1 y- y=2"), BEHIND),
    "every key was created again": (OLD, compacted("x=1 y=1 x- y- x=2 y=2"), UNKNOWN),
    "a deletion that both have": (data("a", "x=1 y=1 y-"), compacted("x=1 y=1 y- z=1"), BEHIND),
    "a deletion that only one side has": (data("a", "x=1 y=1 y-"), compacted("x=1 y=1 z=1 z- z=2"), ANOTHER),
    "writes after the database that both have": (with_log(OLD, "o=1"), compacted("x=1 y=1 o=1 z=1"), BEHIND),
    "writes after the database that only the log has": (
        with_log(OLD, "o=1"),
        compacted("x=1 y=1 z=1"),
        UNKNOWN,
    ),
    "another value than the log has": (with_log(OLD, "o=1"), compacted("x=1 y=1 o=7"), UNKNOWN),
    "a later version than the log has": (with_log(OLD, "o=1"), compacted("x=1 y=1 o=1 o=2"), BEHIND),
    "a deletion that only the log shows": (
        with_log(OLD, "", ends_with_other_write=True),
        compacted(REWRITTEN),
        UNKNOWN,
    ),
    "only a log, whose writes both have": (
        with_log(WITHOUT_DATABASE, "x=1 y=1"),
        compacted("x=1 y=1 x=2"),
        BEHIND,
    ),
    "only a log, with a value that always is the same": (
        with_log(WITHOUT_DATABASE, "o=1 h=1"),
        compacted("h=1 h=1"),
        UNKNOWN,
    ),
    "a user that only one side has": (replace(OLD, users=3), replace(compacted(REWRITTEN), users=2), UNKNOWN),
    "a user that was added since": (replace(OLD, users=2), replace(compacted(REWRITTEN), users=3), BEHIND),
    "a log that the disk does not return": (
        data("a", "x=1 y=1", unread="I/O error"),
        compacted(REWRITTEN),
        UNKNOWN,
    ),
    "a database that has lost its last rows": (
        data("b", "x=1 y=1", is_damaged=True),
        data("a", "x=1 y=1 z=1", index=5, applied=5),
        BEHIND,
    ),
    "a beginning, and no side records who has served": (
        data("a", "x=1", members={}),
        data("b", "x=1 y=1", members=NOT_RECORDED),
        BEHIND,
    ),
    "rewritten, after the member was removed": (
        OLD,
        data("b", REWRITTEN, compacted=5, members={"b": True}),
        BEHIND,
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


@pytest.mark.parametrize(("last_put", "relation"), [("h=2", BEHIND), ("h=7", UNKNOWN)])
async def test_log_with_the_last_put_of_a_database_need_not_know_of_its_commit(last_put, relation):
    database = data("b", "h=1 h=2", index=4, applied=4)
    only_log = with_log(log("a", (1, 1), (2, 2), (3, 2), (4, 2), 3), "h=1")
    with_last_entry = with_log(only_log, last_put).logged

    async def logged_until(index):
        return with_last_entry if index == 4 else only_log.logged

    only_log.logged_until = logged_until
    assert (await compare(only_log, database)).relation is relation
