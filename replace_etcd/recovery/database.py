"""Reads from a few pages of etcd's database file (bbolt) how far it has applied the log, and which history it has.

The file has two meta pages, each with the root of one state: that of the last transaction, and that of the one before.
No other page has a checksum, so only etcd's start shows whether the whole file is sound.
"""

import json
import struct
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from itertools import pairwise

from replace_etcd.recovery.wal import digest_of, fields_of

Read = Callable[[int, int], Awaitable[bytes]]
"""Takes an offset and a size."""
Row = tuple[bytes, bytes]
PAGE_SIZES = (4096, 16384, 65536)
BLOCK_BYTES = 2**18
MOST_LEVELS, LARGEST_ROW = 16, 2**25
CHECKED_LEAVES, CHECKED_BYTES = 32, 2**22
_META = struct.Struct("<16xI4xI4xQ16xQQQ")
_MAGIC, _BRANCH, _LEAF = 0xED0CDAED, 1, 2
_REVISION_BYTES = 17
"""The length of a key in the bucket `key`; that of a deletion is longer."""


class Damaged(Exception):
    """A page is not what its parent says."""


@dataclass(frozen=True, order=True)
class Meta:
    """A meta page with a valid checksum."""

    transaction: int
    number: int
    page_size: int
    root: int
    pages: int


def metas_in(beginning: bytes) -> list[Meta]:
    """Return the valid meta pages at the beginning of a file, the newer page first."""
    metas = []
    for offset in (0, *PAGE_SIZES):
        page = beginning[offset : offset + _META.size].ljust(_META.size)
        magic, page_size, root, pages, transaction, checksum = _META.unpack(page)
        if magic == _MAGIC and offset in (0, page_size) and checksum == _fnv(page[16:-8]):
            metas.append(Meta(transaction, min(offset, 1), page_size, root, pages))
    return sorted(metas, reverse=True)


def _fnv(data: bytes) -> int:
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return value


class File:
    """A database file, of which each block is fetched once."""

    def __init__(self, path: str, size: int, read: Read) -> None:
        self.path, self.size, self._read = path, size, read
        self._blocks: dict[int, bytes] = {}

    async def at(self, offset: int, size: int) -> bytes:
        """Return these bytes of the file."""
        if size > LARGEST_ROW or offset + size > self.size:
            raise Damaged(f"{size} bytes at {offset} are not in the file, which has {self.size}")
        numbers = range(offset // BLOCK_BYTES, (offset + size - 1) // BLOCK_BYTES + 1)
        if missing := [number for number in numbers if number not in self._blocks]:
            data = await self._read(missing[0] * BLOCK_BYTES, (missing[-1] - missing[0] + 1) * BLOCK_BYTES)
            for place, number in enumerate(range(missing[0], missing[-1] + 1)):
                self._blocks[number] = data[place * BLOCK_BYTES : (place + 1) * BLOCK_BYTES]
        start = offset % BLOCK_BYTES
        return b"".join(self._blocks[number] for number in numbers)[start : start + size]


@dataclass(eq=False)
class Database:
    """One state of a database file."""

    pod: str
    file: File
    meta: Meta
    is_previous: bool
    index: int = 0
    """etcd's consistent index: the last entry that is applied."""
    term: int = 0
    """The term of that entry; 0 in etcd 3.4."""
    compacted: int = 0
    members: list[str] = field(default_factory=list)
    peer_urls: list[str] = field(default_factory=list)
    oldest: Row | None = None
    newest: Row | None = None
    newest_put: Row | None = None
    puts: list[int] = field(default_factory=list)
    """The digests of the last puts, the newest first."""
    has_gap: bool = False
    """Whether one of the last revisions is missing, as if a page still had its former content."""

    @property
    def revision(self) -> int:
        """The revision of the last change; 0 if no key was ever written."""
        return max(self.compacted, revision_of(self.newest[0]) if self.newest else 0)

    async def read(self, leaves: int) -> None:
        """Fill in the fields; `Damaged` if a page on the way is not sound."""
        if (size := self.meta.pages * self.meta.page_size) > self.file.size:
            raise Damaged(f"it is truncated: it has {self.file.size} of {size} bytes")
        facts = dict(await self._leaf(b"meta"))
        self.index = int.from_bytes(facts.get(b"consistent_index", b""))
        self.term = int.from_bytes(facts.get(b"term", b""))
        self.compacted = revision_of(facts.get(b"scheduledCompactRev", b""))
        self.oldest = next(iter(await self._leaf(b"key")), None)
        last = await self._last_rows(leaves)
        revisions = [revision_of(key) for key, _ in last if revision_of(key) > self.compacted]
        self.has_gap = any(b - a not in (0, 1) for a, b in pairwise(revisions))
        self.newest = last[-1] if last else None
        try:
            members = [json.loads(value) for _, value in await self._leaf(b"members")]
            self.members = sorted(each.get("name") or f"{each['id']:x}" for each in members)
            self.peer_urls = [",".join(each["peerURLs"]) for each in members]
            rows = [row for row in reversed(last) if len(row[0]) == _REVISION_BYTES and row[1]]
            self.newest_put, puts = next(iter(rows), None), [fields_of(value)[1] for _, value in rows]
            self.puts = [digest_of(each[1], each.get(5, b"")) for each in puts]
        except (ValueError, KeyError, AttributeError, TypeError) as error:
            raise Damaged(f"a value cannot be decoded: {error}") from error

    async def _last_rows(self, leaves: int) -> list[Row]:
        """A power cut damages the pages that were written last, and those are the last leaves."""
        rows = await self._leaf(b"key", b"\xff")
        for _ in range(leaves - 1):
            if not rows or rows[0] == self.oldest or sum(len(value) for _, value in rows) > CHECKED_BYTES:
                break
            first = rows[0][0]
            earlier = await self._leaf(b"key", max(0, int.from_bytes(first) - 1).to_bytes(len(first)))
            if not earlier or earlier[-1][0] >= first:
                raise Damaged(f"the rows before revision {revision_of(first)} are out of order")
            rows = earlier + rows
        return rows

    async def change_at(self, revision: bytes) -> bytes | None:
        """Return the key and the value that were written at this revision; None if the database lacks it."""
        return dict(await self._leaf(b"key", revision)).get(revision)

    async def _leaf(self, name: bytes, key: bytes = b"") -> list[Row]:
        """Return the rows of the leaf in which a bucket has this key, or would have it."""
        bucket = dict(await self._descend(self.meta.root, name)).get(name)
        if bucket is None:
            return []
        root = int.from_bytes(bucket[:8], "little")
        return await self._descend(root, key) if root else _rows(bucket[16:])

    async def _descend(self, number: int, key: bytes) -> list[Row]:
        size = self.meta.page_size
        for _ in range(MOST_LEVELS):
            own, kind, overflow = struct.unpack("<QH2xI", await self.file.at(number * size, 16))
            if own != number or kind not in (_BRANCH, _LEAF):
                break
            rows = _rows(await self.file.at(number * size, (overflow + 1) * size))
            if kind == _LEAF:
                return rows
            children = [child for place, (first, child) in enumerate(rows) if not place or first <= key]
            number = int.from_bytes(children[-1], "little") if children else 0
        raise Damaged(f"page {number} is damaged")


def _rows(page: bytes) -> list[Row]:
    """Return the keys of a page, each with its value or with the number of its child."""
    rows = []
    try:
        kind, count = struct.unpack_from("<8xHH", page)
        for element in range(16, 16 + 16 * count, 16):
            if kind == _BRANCH:
                start, size, value = struct.unpack_from("<II8s", page, element)
            else:
                start, size, length = struct.unpack_from("<4xIII", page, element)
                value = page[element + start + size : element + start + size + length]
            rows.append((page[element + start : element + start + size], value))
    except struct.error as error:
        raise Damaged("a page has more rows than room") from error
    return rows


def revision_of(key: bytes) -> int:
    """Return the revision in a key of the bucket `key`."""
    return int.from_bytes(key[:8])


async def states_of(pod: str, file: File, leaves: int = 1) -> tuple[list[Database], str]:
    """Return the states of a file that can be read, the newer state first; and why the newest cannot be read."""
    metas = metas_in(await file.at(0, min(file.size, BLOCK_BYTES)))
    states, problem = [], "" if metas else "both meta pages are damaged"
    for meta in metas:
        state = Database(pod, file, meta, is_previous=meta is not metas[0])
        try:
            await state.read(leaves)
            states.append(state)
        except Damaged as error:
            problem = problem if state.is_previous else str(error)
    return states, problem
