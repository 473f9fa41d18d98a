"""Reads and writes etcd's write-ahead log (`server/storage/wal`), whose format is the same from 3.4 to 3.7. No I/O.

A recovery uses `Log` to learn which entries a volume still has and where its log is damaged, and `Writer` to build
the log that etcd applies in a replay.

A file is a sequence of *frames*: 8 bytes with the length, a record, and padding to a multiple of 8 bytes. etcd stops
at the first damaged record. But each record has a checksum that continues the checksum of the record before, so the
records after the damage can be verified, too.
"""

import json
import re
import struct
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import google_crc32c
from google.protobuf.message import DecodeError

from replace_etcd.etcd.raft_entries import Entries
from replace_etcd.recovery.etcd_files import messages, requests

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
_EMPTY_SNAPSHOT = messages.Snapshot(index=0, term=0).SerializeToString()
_SECOND_RECORD = (16, 24)
"""Where the metadata begins, after the checksum of the previous file."""
_NEXT_RECORD = re.compile(rb"\x08[\x01-\x05]\x10")
_V2_WRITE = re.compile(rb".{0,24}\x12(?:\x03PUT|\x04POST)\x1a.{1,2}/1/", re.DOTALL)
_PEER_URLS = re.compile(rb'\x08.{0,40}{"id":\d+,"peerURLs":\[([^]]+)]', re.DOTALL)


class WalRecord(NamedTuple):
    """One frame of a file, whose checksum is not verified yet."""

    kind: int
    checksum: int
    data: bytes
    end: int
    has_padding: bool
    """Whether the frame states the padding that follows from its length. Otherwise etcd cannot read on."""


@dataclass
class Log:
    """The stretches, the membership changes and the damage in one log. Call `add` for each file, in order."""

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
    """Whether the last file is full, so that etcd would have begun another file."""
    has_writes: bool = False
    has_v2_keys: bool = False
    _current: Entries | None = None
    """The stretch that the next entry may continue."""
    _checksum: int | None = None
    """The checksum that the next record has to continue; None if damage hides it."""
    _offset: int = 0
    """Where the records of the last file end."""
    _is_restored: bool = False

    @property
    def last(self) -> int:
        """The index of the last readable entry."""
        return self.stretches[-1].last if self.stretches else 0

    @property
    def end(self) -> tuple[int, int]:
        """The term and the index of the last readable entry."""
        return self.stretches[-1].end if self.stretches else (0, 0)

    def add(self, name: str, content: bytes, start: int = 0) -> None:
        """Read the next file. The first file may be read from a `start` on; its bytes before that are ignored.

        A damaged record ends the current stretch, and reading continues at the next recognisable record.
        """
        used = used_length(content)
        offset = _next_record(content, start, used) if start else 0
        if not self.files:
            first = record_at(content, offset)
            self._checksum = first.checksum if first else None
            if first and start:
                offset = first.end  # skip the record, which no earlier checksum verifies
        self.files.append(name)
        while offset < used:
            record = record_at(content, offset)
            is_verified = record is not None and _has_valid_checksum(record, self._checksum)
            if record and is_verified and not record.has_padding:
                self._note_damage(name, offset)
            if not (record and is_verified and self._accept(record, offset)):
                next_offset = _next_record(content, offset + 8, used)
                if next_offset == used and _is_unused(content, offset, used):
                    break
                self._note_damage(name, offset)
                self._current = None
                self.has_damaged_end = True
                # If another record begins inside this record, the damaged part may be this record's length.
                if record is None or next_offset < min(record.end, used):
                    self._checksum = None
                    offset = next_offset
                    continue
            self._checksum = record.checksum
            offset = record.end
        self.is_truncated = len(content) < SEGMENT_BYTES or not used
        self.lacks_last_file = offset >= SEGMENT_BYTES
        self._offset = offset

    def ending_for_replay(self) -> tuple[int, bytes]:
        """Return an offset in the last file, and the records to write there so that etcd applies every entry.

        The records commit all entries. They also repeat the empty snapshot, because etcd 3.7 begins at the last one.
        """
        term, index = self.end
        state = messages.HardState(term=term, vote=0, commit=index).SerializeToString()
        checksum = self._checksum or 0
        records = b""
        for kind, data in ((STATE, state), (SNAPSHOT, _EMPTY_SNAPSHOT)):
            checksum = google_crc32c.extend(checksum, data)
            records += _framed(kind, checksum, data)
        return self._offset, records

    def _note_damage(self, name: str, offset: int) -> None:
        self.damage = self.damage or f"byte {offset} of {name}, after entry {self.last}"

    def _accept(self, record: WalRecord, offset: int) -> bool:
        """Add a verified record to the log. Return False if its type contradicts its position or its content.

        The checksum covers only a record's data, so the type may be damaged.
        """
        if (record.kind == CHECKSUM) != (offset == 0):
            return False
        if (record.kind == METADATA) != (offset in _SECOND_RECORD):
            return False
        entries = self._current
        if record.kind in (ENTRY, STATE, SNAPSHOT):
            # Derive the type from the data. Decoded as an entry, a snapshot has no `index`, and a state has no
            # `request` and has its term, which is above 0, in `changes_members`.
            entry = messages.Entry.FromString(record.data)
            kind = STATE if entry.changes_members and not entry.request else ENTRY
            if record.kind != (kind if entry.HasField("index") else SNAPSHOT):
                return False
        if record.kind == ENTRY:
            self._append(entry, offset)
        elif record.kind == STATE:
            self.committed = max(self.committed, messages.HardState.FromString(record.data).commit)
            if entries and self.committed <= entries.last:
                entries.committed = self.committed
        elif record.kind == METADATA:
            metadata = messages.Metadata.FromString(record.data)
            self.member_id = f"{metadata.member_id:x}"
            self.cluster_id = f"{metadata.cluster_id:x}"
        elif record.kind == SNAPSHOT:
            snapshot = messages.Snapshot.FromString(record.data)
            self.snapshot_index = max(self.snapshot_index, snapshot.index)
            self._is_restored |= snapshot.term == 1  # the first leader has term 2
            if (
                entries
                and snapshot.index >= entries.first
                and entries.term_at(snapshot.index) != snapshot.term
            ):
                # The leader's snapshot replaces these entries, and does not commit them.
                self._current = None
        return True

    def _append(self, entry: Any, offset: int) -> None:
        index = entry.index
        term = entry.term
        request = entry.request
        entries = self._current
        if entries is None or index != entries.first + len(entries.terms):
            entries = self._stretch_for(index)
        entries.terms.append(term)
        entries.digests.append(google_crc32c.value(request))
        entries.places.append((len(self.files) - 1) << 32 | offset)
        entries.begins_empty = entries.first == 1 and term > 1 and not self._is_restored
        self.has_damaged_end = False
        if entry.changes_members:
            self._note_member_change(index, request)
        elif requests.may_put(request):
            entries.writes.append(index)
            self.has_writes = True
        elif requests.is_write(request):
            entries.writes.append(index)
        elif _V2_WRITE.match(request):
            self.has_v2_keys = True

    def _stretch_for(self, index: int) -> Entries:
        """Return the stretch for an entry that does not simply follow the entry before."""
        entries = self._current
        if entries is not None and entries.first <= index <= entries.last:
            self._forget_after(entries, index - 1)  # a new leader overwrites what was never committed
            return entries
        self._current = Entries(self.source, index, self.files)
        self.stretches.append(self._current)
        return self._current

    def _note_member_change(self, index: int, request: bytes) -> None:
        change = messages.ConfChange.FromString(request)
        if change.kind == _REMOVE_NODE:
            self.removals[index] = f"{change.member_id:x}"
        elif urls := _PEER_URLS.match(request):
            self.peer_urls[f"{change.member_id:x}"] = urls[1].decode(errors="replace").replace('"', "")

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


def frame_size(content: bytes) -> int:
    """Return how many bytes the first frame needs, without its padding."""
    return 8 + int.from_bytes(content[:7], "little")


def record_at(content: bytes, offset: int) -> WalRecord | None:
    """Return the record whose frame begins at this offset; None if there is no whole frame."""
    frame = int.from_bytes(content[offset : offset + 8], "little")
    size = frame & (2**56 - 1)
    end = offset + 8 + size
    if end > len(content):
        return None
    try:
        record = messages.Record.FromString(content[offset + 8 : end])
    except DecodeError:
        return None
    if not METADATA <= (kind := record.kind) <= SNAPSHOT:
        return None
    return WalRecord(kind, record.checksum, record.data, end + -size % 8, frame == _frame(size))


def used_length(content: bytes) -> int:
    """Return the length without the preallocated zeros. Whole blocks are skipped first, because `rstrip` is slow."""
    end = len(content)
    zeros = bytes(2**16)
    while content.endswith(zeros, 0, end):
        end -= len(zeros)
    start = max(0, end - len(zeros))
    return start + len(content[start:end].rstrip(b"\0"))


def _is_unused(content: bytes, offset: int, used: int) -> bool:
    """Whether the log ends regularly at `offset`, although stray bytes follow. etcd also stops at a frame of zeros.

    Two cases are damage instead: a record directly follows the frame, so only its length was zeroed; or the zeros end
    at a sector's boundary, so the disk has written them over records.
    """
    if _NEXT_RECORD.match(content, offset + 8):
        return False
    rest = content[offset : min(used, offset + LONGEST_HOLE)]
    zeros = len(rest) - len(rest.lstrip(b"\0"))
    return zeros == LONGEST_HOLE or (zeros >= 8 and (offset + zeros) % SECTOR >= 8)


def _has_valid_checksum(record: WalRecord, previous: int | None) -> bool:
    return previous is not None and google_crc32c.extend(previous, record.data) == record.checksum


def _next_record(content: bytes, start: int, used: int) -> int:
    """Return the offset of the first well-formed frame from `start` on; `used` if there is none."""
    for match in _NEXT_RECORD.finditer(content, start + 8, used):
        record = None if match.start() % 8 else record_at(content, match.start() - 8)
        if record and record.has_padding:
            return match.start() - 8
    return used


class Writer:
    """Continues the log of a cluster of one member with committed entries, all in term 1."""

    def __init__(self, beginning: bytes = b"") -> None:
        self.size = 0
        self._checksum = 0
        self._index = 0
        while record := record_at(beginning, self.size):
            self.size = record.end
            self._checksum = record.checksum
            if record.kind == ENTRY:
                self._index += 1

    def begin(self, member_id: int, cluster_id: int) -> bytes:
        """Return the records that etcd itself writes first."""
        metadata = messages.Metadata(member_id=member_id, cluster_id=cluster_id).SerializeToString()
        records = {CHECKSUM: b"", METADATA: metadata, SNAPSHOT: _EMPTY_SNAPSHOT}
        return b"".join(self._record(kind, data) for kind, data in records.items())

    def found_cluster(self) -> bytes:
        """Begin the log of a new cluster: return its first records, up to the entry that adds its only member."""
        member = json.dumps({"id": 1, "peerURLs": ["http://localhost:2380"], "name": "default"}).encode()
        addition = messages.ConfChange(id=0, kind=0, member_id=1, context=member).SerializeToString()
        return self.begin(1, 1) + self.entry(addition, changes_members=True)

    def entry(self, request: bytes, *, changes_members: bool = False) -> bytes:
        """Return the next entry."""
        self._index += 1
        entry = messages.Entry(
            changes_members=int(changes_members), term=1, index=self._index, request=request
        )
        return self._record(ENTRY, entry.SerializeToString())

    def commit(self) -> bytes:
        """Return the record that commits every entry so far."""
        return self._record(STATE, messages.HardState(term=1, vote=0, commit=self._index).SerializeToString())

    def _record(self, kind: int, data: bytes) -> bytes:
        self._checksum = google_crc32c.extend(self._checksum, data)
        return _framed(kind, self._checksum, data)


def _framed(kind: int, checksum: int, data: bytes) -> bytes:
    record: bytes = messages.Record(kind=kind, checksum=checksum, data=data or None).SerializeToString()
    return struct.pack("<Q", _frame(len(record))) + record + bytes(-len(record) % 8)


def _frame(size: int) -> int:
    """Return the first 8 bytes of a frame as a number: the record's size, with the padding in the top byte."""
    padding = -size % 8
    top_byte = (0x80 | padding) if padding else 0
    return size | (top_byte << 56)
