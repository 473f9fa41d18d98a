"""Which entries follow a database, where leaders have changed and logs are damaged."""

import struct
from types import SimpleNamespace

import google_crc32c
import pytest

from replace_etcd.models.recovery import Candidate
from replace_etcd.recovery import wal
from replace_etcd.recovery.database import Database
from replace_etcd.recovery.examination import Examination
from replace_etcd.recovery.history import Files, entries_beyond, have_one_history, ways_of


def volume(pod, *records, database=None, cluster=1):
    """A record is (index, term), with a value if it is not the usual one; a commit index; or None for damage."""
    content, checksum = b"", 0
    first = [(wal.CHECKSUM, b""), (wal.METADATA, wal._message(1, cluster))]
    for record in [*first, *map(_record, records)]:
        kind, data = record or (wal.ENTRY, b"lost")
        checksum = google_crc32c.extend(checksum, data)
        framed = wal._message(kind, checksum, data)
        frame = struct.pack("<Q", wal._frame(len(framed))) + framed + bytes(-len(framed) % 8)
        content += frame if record else frame.replace(b"lost", b"LOST")
    files = Files(pod, wal.Log(pod))
    files.log.add(wal.FIRST_FILE, content + bytes(8))
    files.databases = [Database(pod, None, None, False, *database)] if database else []
    return files


def _record(record):
    if isinstance(record, tuple):
        index, term, *value = record
        return wal.ENTRY, wal._message(0, term, index, b"\x22\x03" + repr(value or index).encode())
    return record and (wal.STATE, wal._message(0, 0, record))


def best(*volumes):
    way = ways_of(volumes, volumes)[0]
    applied = [
        (index, part.entries.term_at(index))
        for part in way.parts
        for index in range(part.first, part.last + 1)
    ]
    return applied, max(entries_beyond(way, each, with_unreadable=True) for each in volumes)


def test_entries_after_the_damage_follow_a_database_that_has_the_damaged_entry():
    assert best(volume("a", (5, 2), None, (7, 2), (8, 2), database=(6, 2))) == ([(7, 2), (8, 2)], 0)


def test_entries_after_a_gap_are_counted_and_not_applied():
    assert best(volume("a", (5, 2), (6, 2), None, (8, 2), (9, 2), database=(5, 2))) == ([(6, 2)], 3)


def test_another_log_closes_the_gap():
    torn, lagging = volume("a", (5, 2), None, (7, 2), (8, 2)), volume("b", (5, 2), (6, 2), database=(4, 2))
    assert best(torn, lagging) == ([(5, 2), (6, 2), (7, 2), (8, 2)], 0)


def test_entries_of_a_former_leader_give_way():
    former = volume("a", (5, 2), (6, 2), (7, 2), (8, 2), 5, database=(5, 2))
    assert best(former, volume("b", (5, 2), (6, 2), (6, 3), (7, 3))) == ([(6, 3), (7, 3)], 0)


def test_damage_may_hide_that_an_entry_was_overwritten():
    applied, lost = best(volume("a", (5, 2), (6, 2), 5, None, (7, 3), database=(5, 2)))
    assert (applied, lost) == ([(6, 2)], 2)


def test_overwritten_entries_do_not_follow_a_newer_database():
    assert best(volume("a", (5, 2), (6, 2), (7, 2)), volume("b", database=(6, 3))) == ([], 0)


@pytest.mark.parametrize(("lagging", "lost"), [("b", 1), ("bc", 0)])
def test_damaged_end_of_a_log_counts_unless_a_majority_of_the_logs_is_sound(lagging, lost):
    volumes = [volume("a", (5, 2), (6, 2), None, database=(5, 2)), *(volume(pod, (5, 2)) for pod in lagging)]
    for each in volumes:
        each.log.is_truncated = False
    files, source = {each.pod: each for each in volumes}, Candidate(name="a")
    reader = SimpleNamespace(files=files, ways={"a": ways_of(volumes, volumes)[0]}, serving=())
    assert Examination(reader, "abc", _groups=[volumes]).loss(source).writes == lost


def test_log_alone_needs_the_first_write_of_a_cluster_that_was_not_restored():
    new = volume("a", (1, 1), (2, 2))
    restored = Files("a", wal.Log("a"))
    writer = wal.Writer()
    content = writer.found_cluster() + writer._record(wal.SNAPSHOT, wal._message(1, 1))
    restored.log.add(wal.FIRST_FILE, content + writer._record(*_record((2, 2))))
    assert [len(ways_of([each], [each])) for each in (new, restored)] == [1, 0]


@pytest.mark.parametrize(
    ("other", "is_one"),
    [
        (volume("b", (1, 1), (2, 2)), True),
        (volume("b", (1, 1), (2, 2), (3, 3), 2), True),
        (volume("b", (1, 1), (2, 2), (3, 3), 3), False),
        (volume("b", (1, 1), (2, 2, "anew")), False),
        (volume("b", (1, 1), (2, 2), cluster=2), False),
        (volume("b", (1, 1)), None),
        (volume("b", (9, 2)), None),
    ],
)
async def test_logs_of_one_history(other, is_one):
    assert await have_one_history(volume("a", (1, 1), (2, 2), (3, 2), 3), other) is is_one
