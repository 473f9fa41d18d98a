"""Reads and writes etcd's write-ahead log (`server/storage/wal`), whose format is the same from 3.4 to 3.7. No I/O.

etcd stops at the first damaged record. But each record has a checksum that continues the checksum of the record before,
so the records after the damage can be verified, too.
"""

import json
import re
import struct
from array import array
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

import google_crc32c

FIRST_FILE = f"{0:016x}-{0:016x}.wal"
FILE_NAME = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.wal")
"""A sequence number, and the index of the first entry."""
SEGMENT_BYTES = 64_000_000
"""etcd allocates this size for the last file, so a shorter file was truncated."""
METADATA, ENTRY, STATE, CHECKSUM, SNAPSHOT = range(1, 6)
SMALLEST_WRITE = 48
"""The bytes that the shortest write takes in a log."""
CHECKED_ENTRIES = 1000
"""How many entries before a database's index are compared with the database."""
_NUMBER = rb"([\x80-\xff]{0,9}[\x00-\x7f])"
_RECORD = re.compile(rb"\x08([\x01-\x05])(?:\x10%b)?(?:\x1a%b)?" % (_NUMBER, _NUMBER))
_NEXT_RECORD = re.compile(rb"\x08[\x01-\x05]\x10")
_V2_WRITE = re.compile(rb".{0,24}\x12(?:\x03PUT|\x04POST)\x1a.{1,2}/1/", re.DOTALL)
_PEER_URLS = re.compile(rb'\x08.{0,40}{"id":\d+,"peerURLs":\[([^]]+)]', re.DOTALL)
_PUT, _TRANSACTION = b"\x22", b"\x32"
_HEADER, _OF_CLUSTER = 100, {1300, 1301, 1302, 9900}
"""Fields of `InternalRaftRequest`: every v3 request has a header, and these concern members and versions."""


class Record(NamedTuple):
    """One frame of a file, whose checksum is not verified yet."""

    kind: int
    checksum: int
    data: bytes
    end: int


@dataclass(eq=False)
class Entries:
    """Consecutive entries of one log, with no damage between them."""

    pod: str
    first: int
    terms: "array[int]" = field(default_factory=lambda: array("Q"))
    digests: "array[int]" = field(default_factory=lambda: array("L"))
    """The checksum of each entry's request, which has a unique ID; 0 without a request."""
    places: "array[int]" = field(default_factory=lambda: array("Q"))
    """The number of each entry's file in the upper half, and its offset in the lower half."""
    puts: dict[int, list[int]] = field(default_factory=dict)
    """By index, the digests of the keys and values that an entry may put; only shortly before a database's index."""
    committed: int = 0
    begins_empty: bool = False
    """Whether these are the first entries of a cluster that was not restored from a snapshot."""

    @property
    def last(self) -> int:
        """The index of the last entry."""
        return self.first + len(self.terms) - 1

    @property
    def end(self) -> tuple[int, int]:
        """The term and the index of the last entry, by which Raft orders logs."""
        return self.terms[-1], self.last

    def term_at(self, index: int) -> int:
        """Return the term of an entry; 0 if the index is outside."""
        return self.terms[index - self.first] if self.first <= index <= self.last else 0


@dataclass
class Log:
    """What the files of one member's log hold. `add` takes the files in their order."""

    pod: str
    applied: Collection[int] = ()
    """The indexes of the databases that this log has to check."""
    files: list[str] = field(default_factory=list)
    stretches: list[Entries] = field(default_factory=list)
    member_id: str = ""
    cluster_id: str = ""
    peer_urls: list[str] = field(default_factory=list)
    """Of the members that the entries add."""
    committed: int = 0
    snapshot_index: int = 0
    damage: str = ""
    """Where the damage begins."""
    unreadable: int = 0
    """How many entries the damage after the last readable entry can hide."""
    is_truncated: bool = False
    has_writes: bool = False
    has_v2_keys: bool = False
    _current: Entries | None = None
    _checksum: int | None = None
    _is_restored: bool = False

    @property
    def last(self) -> int:
        """The index of the last readable entry."""
        return self.stretches[-1].last if self.stretches else 0

    def add(self, name: str, content: bytes) -> None:
        """Read the next file."""
        if not self.files:
            self._checksum = first.checksum if (first := record_at(content, 0)) else None
        self.files.append(name)
        self.is_truncated = len(content) < SEGMENT_BYTES
        offset, used = 0, _used_of(content)
        while offset < used:
            record = record_at(content, offset)
            if record and _follows(record, self._checksum):
                self._take(record, offset)
            else:
                self.damage = self.damage or f"byte {offset} of {name}, after entry {self.last}"
                self._current = None
                end = _next_record(content, offset + 8, used)
                if record is None or end < min(record.end, used):  # the length may be the damaged part
                    self.unreadable += (
                        1 + (0 if _is_cut_off(content, offset) else end - offset) // SMALLEST_WRITE
                    )
                    self._checksum, offset = None, end
                    continue
                self.unreadable += 1
            self._checksum, offset = record.checksum, record.end

    def _take(self, record: Record, offset: int) -> None:
        numbers, strings = fields_of(record.data)
        if record.kind == ENTRY:
            self._append(numbers.get(3, 0), numbers.get(2, 0), strings.get(4, b""), offset)
        elif record.kind == STATE:
            self.committed = max(self.committed, numbers.get(3, 0))
            if self._current:
                self._current.committed = min(self.committed, self._current.last)
        elif record.kind == METADATA:
            self.member_id, self.cluster_id = (f"{numbers.get(each, 0):x}" for each in (1, 2))
        elif record.kind == SNAPSHOT:
            self.snapshot_index = max(self.snapshot_index, numbers.get(1, 0))
            self._is_restored |= numbers.get(2) == 1  # the first leader has term 2

    def _append(self, index: int, term: int, request: bytes, offset: int) -> None:
        entries = self._current
        if entries is None or not entries.first <= index <= entries.last + 1:
            self._current = entries = Entries(self.pod, index)
            self.stretches.append(entries)
        place = (len(self.files) - 1) << 32 | offset
        values = (term, google_crc32c.value(request), place)
        for column, value in zip((entries.terms, entries.digests, entries.places), values, strict=True):
            del column[index - entries.first :]  # a new leader overwrites what was never committed
            column.append(value)
        entries.begins_empty = entries.first == 1 and term > 1 and not self._is_restored
        entries.puts.pop(index, None)
        self.unreadable = 0
        if request[:1] in (_PUT, _TRANSACTION):
            self.has_writes = True
            if any(0 <= each - index < CHECKED_ENTRIES for each in self.applied):
                entries.puts[index] = [digest_of(*put) for put in puts_in(request)]
        elif _V2_WRITE.match(request):
            self.has_v2_keys = True
        elif found := _PEER_URLS.match(request):
            self.peer_urls.append(found[1].decode(errors="replace").replace('"', ""))


def record_at(content: bytes, offset: int) -> Record | None:
    """Return the record whose frame begins at this offset; None if there is no whole frame."""
    frame = int.from_bytes(content[offset : offset + 8], "little")
    size = frame & (2**56 - 1)
    end = offset + 8 + size
    found = _RECORD.match(content, offset + 8, end) if end <= len(content) and frame == _frame(size) else None
    if found is None or _number(found[3] or b"") != end - found.end():
        return None
    return Record(found[1][0], _number(found[2] or b""), content[found.end() : end], end + -size % 8)


def _used_of(content: bytes) -> int:
    """Return the length without the preallocated zeros. `rstrip` alone would take a third of a second."""
    end, zeros = len(content), bytes(2**16)
    while content.endswith(zeros, 0, end):
        end -= len(zeros)
    start = max(0, end - len(zeros))
    return start + len(content[start:end].rstrip(b"\0"))


def _is_cut_off(content: bytes, offset: int) -> bool:
    """Whether the file ends within the record at this offset."""
    size = int.from_bytes(content[offset : offset + 7], "little")
    found = _RECORD.match(content, offset + 8)
    return bool(found and found.end() + _number(found[3] or b"") == offset + 8 + size > len(content))


def _follows(record: Record, previous: int | None) -> bool:
    return previous is not None and google_crc32c.extend(previous, record.data) == record.checksum


def _next_record(content: bytes, start: int, used: int) -> int:
    for found in _NEXT_RECORD.finditer(content, start + 8, used):
        if found.start() % 8 == 0 and record_at(content, found.start() - 8):
            return found.start() - 8
    return used


def changes_keys(entry: bytes) -> bool:
    """Whether an entry is a v3 request. Others change the members, which a restore replaces, or v2 keys."""
    numbers, strings = fields_of(entry)
    parts = {} if numbers.get(1) else fields_of(strings.get(4, b""))[1]
    return _HEADER in parts and not _OF_CLUSTER & parts.keys()


def digest_of(key: bytes, value: bytes) -> int:
    """Return a number for a put that is the same in a log and in a database."""
    return int(google_crc32c.extend(google_crc32c.value(key), value))


def puts_in(request: bytes, put: int = 4, transaction: int = 6) -> Iterator[tuple[bytes, bytes]]:
    """Yield the puts of a request, or of an operation, which has other field numbers; of both branches."""
    for number, part in _fields(request):
        if number == put and isinstance(part, bytes):
            strings = fields_of(part)[1]
            yield strings.get(1, b""), strings.get(2, b"")
        elif number == transaction and isinstance(part, bytes):
            for branch, operation in _fields(part):
                if branch in (2, 3) and isinstance(operation, bytes):
                    yield from puts_in(operation, 2, 4)


def fields_of(message: bytes) -> tuple[dict[int, int], dict[int, bytes]]:
    """Return the numbers and the strings of a protobuf message, by field; `ValueError` if it has other fields."""
    numbers, strings = dict[int, int](), dict[int, bytes]()
    for number, value in _fields(message):
        if isinstance(value, int):
            numbers[number] = value
        else:
            strings[number] = value
    return numbers, strings


def _fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    offset = 0
    while offset < len(message):
        tag, offset = _number_at(message, offset)
        value, offset = _number_at(message, offset)
        if tag & 7 not in (0, 2):
            raise ValueError(f"field {tag >> 3} has wire type {tag & 7}")
        yield tag >> 3, message[offset : offset + value] if tag & 7 else value
        offset += value if tag & 7 else 0


class Writer:
    """Continues the log of a cluster of one member with committed entries, all in term 1."""

    def __init__(self, beginning: bytes = b"") -> None:
        self.size = self._checksum = self._index = 0
        while record := record_at(beginning, self.size):
            self.size, self._checksum = record.end, record.checksum
            self._index += record.kind == ENTRY

    def begin(self, member_id: int, cluster_id: int) -> bytes:
        """Return the records that etcd itself writes first."""
        records = {CHECKSUM: b"", METADATA: _message(member_id, cluster_id), SNAPSHOT: _message(0, 0)}
        return b"".join(self._record(kind, data) for kind, data in records.items())

    def found_cluster(self) -> bytes:
        """Return the log of a new cluster."""
        member = json.dumps({"id": 1, "peerURLs": ["http://localhost:2380"], "name": "default"}).encode()
        return self.begin(1, 1) + self.entry(_message(0, 0, 1, member), changes_members=True)

    def entry(self, request: bytes, *, changes_members: bool = False) -> bytes:
        """Return the next entry."""
        self._index += 1
        return self._record(ENTRY, _message(int(changes_members), 1, self._index, request))

    def commit(self) -> bytes:
        """Return the record that commits every entry so far."""
        return self._record(STATE, _message(1, 0, self._index))

    def _record(self, kind: int, data: bytes) -> bytes:
        self._checksum = google_crc32c.extend(self._checksum, data)
        record = _message(kind, self._checksum, *([data] if data else []))
        return struct.pack("<Q", _frame(len(record))) + record + bytes(-len(record) % 8)


def _frame(size: int) -> int:
    padding = -size % 8
    return size | (padding and 0x80 | padding) << 56


def _message(*values: int | bytes) -> bytes:
    """Encode these values as the protobuf fields 1, 2 and so on."""
    return b"".join(
        bytes([number << 3, *_varint(value)])
        if isinstance(value, int)
        else bytes([number << 3 | 2, *_varint(len(value))]) + value
        for number, value in enumerate(values, start=1)
    )


def _varint(number: int) -> Iterator[int]:
    while number > 0x7F:
        yield number & 0x7F | 0x80
        number >>= 7
    yield number


def _number(varint: bytes) -> int:
    return _number_at(varint, 0)[0]


def _number_at(message: bytes, offset: int) -> tuple[int, int]:
    number = shift = 0
    for byte in message[offset : offset + 10]:
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    return number, offset + shift // 7
