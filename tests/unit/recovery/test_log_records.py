"""What a log's records prove, beyond their checksums."""

import pytest

from replace_etcd.recovery.etcd_files import wal
from tests.unit.recovery.logs import IDLE, content_of, log_of

EVERY_TYPE = content_of({"index": 0, "term": 0}, (1, 2), (2, 2, IDLE), 2, {"index": 2, "term": 2}, (3, 2), 3)


def offsets_in(content):
    offset = 0
    while offset < len(content):
        yield offset
        offset = wal.record_at(content, offset).end


def with_byte(content, offset, value):
    return content[:offset] + bytes([value]) + content[offset + 1 :]


@pytest.mark.parametrize("offset", [*offsets_in(EVERY_TYPE)])
@pytest.mark.parametrize("is_last", [False, True])
def test_every_other_type_of_a_record_is_damage_and_invents_nothing(offset, is_last):
    content = EVERY_TYPE[: wal.record_at(EVERY_TYPE, offset).end] if is_last else EVERY_TYPE
    assert not log_of("a", content).damage
    for value in {*range(256)} - {content[offset + 9]}:
        log = log_of("a", with_byte(content, offset + 9, value))
        assert log.damage, value
        assert log.has_damaged_end or not is_last, value
        assert {term for entries in log.stretches for term in entries.terms} <= {2}
        assert max(log.last, log.committed, log.snapshot_index) <= 3


@pytest.mark.parametrize("length", range(8), ids="padding {}".format)
def test_no_damaged_byte_hides_the_last_entry(length):
    content = content_of((1, 2), 1, (2, 2, "v" * length))
    *_, last = offsets_in(content)
    for offset in range(last, len(content)):
        for value in {*range(8), 255, *(content[offset] ^ 1 << bit for bit in range(8))}:
            log = log_of("a", with_byte(content, offset, value))
            assert log.end == (2, 2) or log.has_damaged_end, (offset - last, value)


@pytest.mark.parametrize(
    ("snapshot", "committed"),
    [({"index": 9, "term": 3}, 1), ({"index": 3, "term": 3}, 1), ({"index": 3, "term": 2}, 3)],
    ids=["beyond the entries", "in place of an entry", "of the member itself"],
)
def test_snapshot_of_a_later_leader_commits_no_entry_of_the_deposed_leader(snapshot, committed):
    log = log_of("a", content_of((1, 2), 1, (2, 2), (3, 2), snapshot, snapshot["index"]))
    assert (log.stretches[0].committed, log.committed) == (committed, snapshot["index"])
