"""The rules by which a sample tells a difference from a member that is only busy."""

import json

import pytest

from replace_etcd.etcd import sample
from replace_etcd.etcd.key_reads import Version


@pytest.mark.parametrize(
    ("intervals", "readings"),
    [
        ([(5, 5), (5, 5), (5, 5)], None),
        ([(0, 5), (5, 5), (5, 5)], None),
        ([(5, 9), (9, 12), (7, 10)], None),
        ([(1, 90), (90, 90), (90, 91)], None),
        ([(5, 5), (4, 4), (5, 5)], ["5", "4", "5"]),
        ([(6, 6), (5, 5), (5, 5)], ["6", "5", "5"]),
        ([(90, 95), (10, 16), (92, 97)], ["97", "16", "97"]),
        # The first member is one ahead. A write between two answers must not make the second member the odd one.
        ([(6, 6), (5, 5), (5, 6)], None),
    ],
)
def test_only_a_gap_between_revisions_is_a_difference(intervals, readings):
    earlier, later = (dict(zip("abc", side, strict=True)) for side in zip(*intervals, strict=True))
    found = sample.of_revisions(earlier, later)
    assert (found and [*found.readings.values()]) == readings


ONE, TWO = Version(b"/1", 2, b"x"), Version(b"/2", 3, b"y")


@pytest.mark.parametrize(
    ("other", "said"),
    [
        ([ONE, TWO], "None"),
        ([TWO, Version(b"/3", 4, b"z")], "the key '/1' differs at revision 9: variant 1 in a, absent in b"),
        (
            [ONE, TWO._replace(digest=b"z")],
            "the key '/2' differs at revision 9: variant 1 in a, variant 2 in b",
        ),
        (
            [ONE, TWO._replace(revision=4)],
            "the key '/2' differs at revision 9: variant 1 in a, variant 2 in b",
        ),
    ],
)
def test_first_key_that_differs_is_named(other, said):
    assert str(sample.of_versions({"a": [ONE, TWO], "b": other}, 9)) == said


def stored(revision, before):
    return json.dumps(
        {"msg": "storing new hash", "hash": 7, "revision": revision, "compact-revision": before}
    )


@pytest.mark.parametrize(
    ("lines", "compaction"),
    [
        ([stored(10, -1), stored(20, 10)], (20, 10)),
        ([stored(10, -1)], (10, -1)),
        ([stored(20, -1)], None),
        ([stored(20, 10)[:-30]], None),
        ([stored(10, -1), '{"msg":"restoring mvcc store"}'], None),
        (['{"msg":"resume scheduled compaction"}', stored(10, -1)], None),
        (['{"msg":"resume scheduled compaction"}', stored(10, -1), stored(20, 10)], (20, 10)),
    ],
)
def test_only_hashes_of_the_same_whole_compaction_are_compared(lines, compaction):
    logs = [f"{stored(10, -1)}\n{stored(20, 10)}", "\n".join(lines)]
    assert sample.last_common_compaction(map(sample.logged_hashes, logs)) == compaction
