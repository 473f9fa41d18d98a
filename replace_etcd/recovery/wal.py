"""Reads and writes etcd's write-ahead log (`server/storage/wal`), whose format is the same from 3.4 to 3.7. No I/O.

etcd stops at the first damaged record. But each record has a checksum that continues the checksum of the record before,
so the records after the damage can be verified, too.
"""

import json
import re
import struct
from dataclasses import dataclass, field
from typing import NamedTuple

import google_crc32c

from replace_etcd.etcd.raft_entries import Entries
from replace_etcd.recovery import requests
from replace_etcd.recovery.protobuf import fields_of, message, number_at

FIRST_FILE = f"{0:016x}-{0:016x}.wal"
FILE_NAME = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.wal")
"""A sequence number, and the index of the first entry."""
ORIGINAL = ".broken"
"""At its start etcd cuts the last file at a torn record, and keeps the original under this suffix."""
SEGMENT_BYTES = 64_000_000
"""etcd allocates this size for the last file, and begins the next file when it has written that much."""
SECTOR = 512
LONGEST_HOLE = 2**20
METADATA, ENTRY, STATE, CHECKSUM, SNAPSHOT = range(1, 6)
_REMOVE_NODE = 1
_NUMBER = rb"([\x80-\xff]{0,9}[\x00-\x7f])"
_RECORD = re.compile(rb"\x08([\x01-\x05])(?:\x10%b)?(?:\x1a%b)?" % (_NUMBER, _NUMBER))
_NEXT_RECORD = re.compile(rb"\x08[\x01-\x05]\x10")
_V2_WRITE = re.compile(rb".{0,24}\x12(?:\x03PUT|\x04POST)\x1a.{1,2}/1/", re.DOTALL)
_PEER_URLS = re.compile(rb'\x08.{0,40}{"id":\d+,"peerURLs":\[([^]]+)]', re.DOTALL)


class Record(NamedTuple):
    """One frame of a file, whose checksum is not verified yet."""

    kind: int
    checksum: int
    data: bytes
    end: int


class Entry(NamedTuple):
    """One Raft entry."""

    position: int
    term: int
    request: bytes
    changes_members: bool

    @classmethod
    def of(cls, record: Record) -> "Entry":
        """Decode a record of the kind `ENTRY`."""
        numbers, strings = fields_of(record.data)
        return cls(numbers.get(3, 0), numbers.get(2, 0), strings.get(4, b""), bool(numbers.get(1)))


@dataclass
class Log:
    """What the files of one log hold. `add` takes the files in their order."""

    source: str
    files: list[str] = field(default_factory=list)
    stretches: list[Entries] = field(default_factory=list)
    member_id: str = ""
    cluster_id: str = ""
    peer_urls: dict[str, str] = field(default_factory=dict)
    """By ID, of the members that the entries add or update."""
    removals: dict[int, str] = field(default_factory=dict)
    """By index, the members that the entries remove."""
    committed: int = 0
    snapshot_index: int = 0
    damage: str = ""
    """Where the damage begins."""
    has_damaged_end: bool = False
    """Whether there is damage after the last readable entry. Nothing says how many entries it hides."""
    is_truncated: bool = False
    """Whether the last file is shorter than etcd made it."""
    lacks_last_file: bool = False
    has_writes: bool = False
    has_v2_keys: bool = False
    _current: Entries | None = None
    _checksum: int | None = None
    _is_restored: bool = False

    @property
    def last(self) -> int:
        """The index of the last readable entry."""
        return self.stretches[-1].last if self.stretches else 0

    @property
    def end(self) -> tuple[int, int]:
        """The term and the index of that entry."""
        return self.stretches[-1].end if self.stretches else (0, 0)

    def add(self, name: str, content: bytes) -> None:
        """Read the next file."""
        if not self.files:
            self._checksum = first.checksum if (first := record_at(content, 0)) else None
        self.files.append(name)
        offset, used = 0, _used_of(content)
        while offset < used:
            record = record_at(content, offset)
            if record and _follows(record, self._checksum):
                self._take(record, offset)
            else:
                end = _next_record(content, offset + 8, used)
                if end == used and _is_unused(content, offset, used):
                    break
                self.damage = self.damage or f"byte {offset} of {name}, after entry {self.last}"
                self._current = None
                self.has_damaged_end = True
                if record is None or end < min(record.end, used):  # the length may be the damaged part
                    self._checksum, offset = None, end
                    continue
            self._checksum, offset = record.checksum, record.end
        self.is_truncated = len(content) < SEGMENT_BYTES or not used
        self.lacks_last_file = offset >= SEGMENT_BYTES

    def _take(self, record: Record, offset: int) -> None:
        if record.kind == ENTRY:
            self._append(Entry.of(record), offset)
            return
        numbers = fields_of(record.data)[0]
        if record.kind == STATE:
            self.committed = max(self.committed, numbers.get(3, 0))
            if self._current:
                self._current.committed = min(self.committed, self._current.last)
        elif record.kind == METADATA:
            self.member_id, self.cluster_id = (f"{numbers.get(each, 0):x}" for each in (1, 2))
        elif record.kind == SNAPSHOT:
            self.snapshot_index = max(self.snapshot_index, numbers.get(1, 0))
            self._is_restored |= numbers.get(2) == 1  # the first leader has term 2

    def _append(self, entry: Entry, offset: int) -> None:
        index, request = entry.position, entry.request
        entries = self._current
        if entries is None or not entries.first <= index <= entries.last + 1:
            self._current = entries = Entries(self.source, index, self.files)
            self.stretches.append(entries)
        if index <= entries.last:  # a new leader overwrites what was never committed
            self._forget_after(entries, index - 1)
        entries.terms.append(entry.term)
        entries.digests.append(google_crc32c.value(request))
        entries.places.append((len(self.files) - 1) << 32 | offset)
        entries.begins_empty = entries.first == 1 and entry.term > 1 and not self._is_restored
        self.has_damaged_end = False
        if entry.changes_members:
            self._change_members(entry)
        elif requests.is_write(request):
            entries.writes.append(index)
            self.has_writes |= requests.may_put(request)
        elif _V2_WRITE.match(request):
            self.has_v2_keys = True

    def _change_members(self, entry: Entry) -> None:
        numbers = fields_of(entry.request)[0]
        if numbers.get(2) == _REMOVE_NODE:
            self.removals[entry.position] = f"{numbers.get(3, 0):x}"
        elif found := _PEER_URLS.match(entry.request):
            self.peer_urls[f"{numbers.get(3, 0):x}"] = found[1].decode(errors="replace").replace('"', "")

    def end_at(self, index: int) -> None:
        """Forget the entries of the last stretch after this index, and that they were committed."""
        entries = self.stretches[-1]
        self._forget_after(entries, index)
        self.committed = min(self.committed, index)
        if not entries.terms:
            self.stretches.pop()

    def _forget_after(self, entries: Entries, index: int) -> None:
        entries.end_at(index)
        self.removals = {at: member for at, member in self.removals.items() if at <= index}


def first_index_of(name: str) -> int:
    """Return the index with which a file of the log begins, according to its name."""
    return int(name[17:33], 16)


def record_at(content: bytes, offset: int) -> Record | None:
    """Return the record whose frame begins at this offset; None if there is no whole frame."""
    frame = int.from_bytes(content[offset : offset + 8], "little")
    size = frame & (2**56 - 1)
    end = offset + 8 + size
    found = _RECORD.match(content, offset + 8, end) if end <= len(content) and frame == _frame(size) else None
    if found is None or number_at(found[3] or b"")[0] != end - found.end():
        return None
    return Record(found[1][0], number_at(found[2] or b"")[0], content[found.end() : end], end + -size % 8)


def _used_of(content: bytes) -> int:
    """Return the length without the preallocated zeros. `rstrip` alone would take a third of a second."""
    end, zeros = len(content), bytes(2**16)
    while content.endswith(zeros, 0, end):
        end -= len(zeros)
    start = max(0, end - len(zeros))
    return start + len(content[start:end].rstrip(b"\0"))


def _is_unused(content: bytes, offset: int, used: int) -> bool:
    """Whether the log ends here, although stray bytes follow. etcd stops at a frame of zeros, too.

    Zeros that a disk has written over records end with a sector, and the rest of a record follows them.
    """
    rest = content[offset : min(used, offset + LONGEST_HOLE)]
    zeros = len(rest) - len(rest.lstrip(b"\0"))
    return zeros == LONGEST_HOLE or (zeros >= 8 and (offset + zeros) % SECTOR >= 8)


def _follows(record: Record, previous: int | None) -> bool:
    return previous is not None and google_crc32c.extend(previous, record.data) == record.checksum


def _next_record(content: bytes, start: int, used: int) -> int:
    for found in _NEXT_RECORD.finditer(content, start + 8, used):
        if found.start() % 8 == 0 and record_at(content, found.start() - 8):
            return found.start() - 8
    return used


class Writer:
    """Continues the log of a cluster of one member with committed entries, all in term 1."""

    def __init__(self, beginning: bytes = b"") -> None:
        self.size = self._checksum = self._index = 0
        while record := record_at(beginning, self.size):
            self.size, self._checksum = record.end, record.checksum
            self._index += record.kind == ENTRY

    def begin(self, member_id: int, cluster_id: int) -> bytes:
        """Return the records that etcd itself writes first."""
        records = {CHECKSUM: b"", METADATA: message(member_id, cluster_id), SNAPSHOT: message(0, 0)}
        return b"".join(self._record(kind, data) for kind, data in records.items())

    def found_cluster(self) -> bytes:
        """Return the log of a new cluster."""
        member = json.dumps({"id": 1, "peerURLs": ["http://localhost:2380"], "name": "default"}).encode()
        return self.begin(1, 1) + self.entry(message(0, 0, 1, member), changes_members=True)

    def entry(self, request: bytes, *, changes_members: bool = False) -> bytes:
        """Return the next entry."""
        self._index += 1
        return self._record(ENTRY, message(int(changes_members), 1, self._index, request))

    def commit(self) -> bytes:
        """Return the record that commits every entry so far."""
        return self._record(STATE, message(1, 0, self._index))

    def _record(self, kind: int, data: bytes) -> bytes:
        self._checksum = google_crc32c.extend(self._checksum, data)
        record = message(kind, self._checksum, *([data] if data else []))
        return struct.pack("<Q", _frame(len(record))) + record + bytes(-len(record) % 8)


def _frame(size: int) -> int:
    padding = -size % 8
    return size | (padding and 0x80 | padding) << 56
