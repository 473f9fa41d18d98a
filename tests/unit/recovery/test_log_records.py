"""What a log's records prove, beyond their checksums."""

import pytest

from replace_etcd.recovery.etcd_files import wal
from tests.unit.recovery.logs import IDLE, content_of, log_of

EVERY_TYPE = content_of({"index": 0, "term": 0}, (1, 2), (2, 2, IDLE), 2, {"index": 2, "term": 2}, (3, 2), 3)


def test_every_flipped_bit_in_the_type_of_a_record_is_damage_and_invents_nothing():
    assert not log_of("a", EVERY_TYPE).damage
    offset = 0
    while offset < len(EVERY_TYPE):
        for bit in range(8):
            content = bytearray(EVERY_TYPE)
            content[offset + 9] ^= 1 << bit
            log = log_of("a", bytes(content))
            assert log.damage, (offset, bit)
            assert {term for entries in log.stretches for term in entries.terms} == {2}
            assert max(log.last, log.committed, log.snapshot_index) <= 3
        offset = wal.record_at(EVERY_TYPE, offset).end


@pytest.mark.parametrize(
    ("snapshot", "committed"),
    [({"index": 9, "term": 3}, 1), ({"index": 3, "term": 3}, 1), ({"index": 3, "term": 2}, 3)],
    ids=["beyond the entries", "in place of an entry", "of the member itself"],
)
def test_snapshot_of_a_later_leader_commits_no_entry_of_the_deposed_leader(snapshot, committed):
    log = log_of("a", content_of((1, 2), 1, (2, 2), (3, 2), snapshot, snapshot["index"]))
    assert (log.stretches[0].committed, log.committed) == (committed, snapshot["index"])
