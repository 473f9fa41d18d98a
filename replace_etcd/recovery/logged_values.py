"""Finds the values of a database that a log proves wrong, where the log does not reach back far enough to be replayed.

A put in a log is only a request. So the log proves a value wrong only if a put of another value cannot have failed; if
the row is known to come from these entries, and none of them has its value; or if the value differs from a put as only
a disk makes values differ: in whole sectors. A key is wrongly missing if nothing can have deleted it after such a put.
"""

import math
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

import google_crc32c

from replace_etcd.recovery.database import Database, Row
from replace_etcd.recovery.files import requests_of
from replace_etcd.recovery.requests import Put, changes_admission, deletions_in, may_put, puts_in
from replace_etcd.recovery.rows import LocalDatabase
from replace_etcd.recovery.volume import MemberVolume
from replace_etcd.recovery.wal import SECTOR
from replace_etcd.recovery.ways import Part

GAP = b""
"""Stands in the place of entries that cannot be read. No request that is replayed is empty."""


class WrongValue(NamedTuple):
    """A key whose value is not the value that was written."""

    key: bytes
    right: bytes
    offset: int
    """Where the value lies in the file; 0 if the right value is not known, or would not fit there."""


class _LastPut(NamedTuple):
    number: int
    digest: int


@dataclass
class _Suspect:
    """A key whose value is not that of its last put, and what its puts say about that value."""

    row: Row
    is_explained: bool = False
    """Whether a put that may have been the last to run has this value."""
    may_be_older: bool = False
    """Whether a put may have kept a value from before the log."""
    right: bytes | None = None
    fitting: set[bytes] = field(default_factory=set)
    """Up to two of the values that have the stored length."""

    def weigh(self, put: Put, *, was_last_to_run: bool) -> None:
        stored = self.row.write.value or b""
        if put.keeps_value:
            self.may_be_older = True
        elif put.value == stored:
            self.is_explained = True
            self.right = None
        elif was_last_to_run or (not self.is_explained and differs_by_sectors(self.row, put.value)):
            self.right = put.value
        elif len(put.value) == len(stored) and len(self.fitting) <= 1:
            self.fitting.add(put.value)

    def verdict(self, since: float) -> WrongValue | None:
        """Every revision from `since` on is known to come from the log."""
        write, right = self.row.write, self.right
        is_from_the_log = (write.created if self.may_be_older else write.revision) >= since
        if right is None and (self.is_explained or not is_from_the_log):
            return None
        if right is None and len(self.fitting) == 1:
            (right,) = self.fitting
        fits = right is not None and len(right) == len(write.value or b"")
        return WrongValue(write.key, right or b"", _offset_of_value(self.row) if fits else 0)


async def wrong_values(
    local: LocalDatabase, chain: Sequence[Part], volumes: Mapping[str, MemberVolume], *, is_to_the_end: bool
) -> list[WrongValue]:
    """Check the present value of each key. `is_to_the_end` if the database has applied nothing after the chain.

    The chain may have gaps. A missing entry may have changed any key, so no put before a gap is the last to have run.
    """
    last_puts = dict[bytes, _LastPut]()
    certain = defaultdict[bytes, list[int]](list)  # by key, the numbers of the puts that cannot have failed
    async for number, request in _numbered(chain, volumes):
        if request == GAP or changes_admission(request):
            certain.clear()
        for put in _puts(request):
            last_puts[put.key] = _LastPut(number, google_crc32c.value(put.value))
            if put.is_unconditional:
                certain[put.key].append(number)
    if not (is_to_the_end and await _admits_every_put(local.database)):
        certain.clear()
    suspects, revisions, absent = await _last_rows(local, last_puts)
    absent &= certain.keys()
    missing = set[bytes]()
    async for number, request in _numbered(chain if suspects or absent else (), volumes):
        for deletion in deletions_in(request) if missing else ():
            missing -= deletion.among(missing)
        for put in _puts(request):
            was_last_to_run = (
                number == last_puts[put.key].number and [number] == certain.get(put.key, [])[-1:]
            )
            if put.key in suspects:
                suspects[put.key].weigh(put, was_last_to_run=was_last_to_run)
            elif put.key in absent and was_last_to_run:
                missing.add(put.key)
    # A key's newest rows come from the chain, one for each certain put, and so does every later revision.
    anchors = (revisions[key][-len(certain[key]) :][0] for key in certain.keys() & revisions.keys())
    since = min(anchors, default=math.inf)
    verdicts = (each.verdict(since) for each in suspects.values())
    return [*(WrongValue(key, b"", 0) for key in sorted(missing)), *filter(None, verdicts)]


async def _last_rows(
    local: LocalDatabase, last_puts: Mapping[bytes, _LastPut]
) -> tuple[dict[bytes, _Suspect], dict[bytes, list[int]], set[bytes]]:
    """Of the keys with a put, return those with another value, the revisions of each, and those without a row."""
    suspects, revisions = dict[bytes, _Suspect](), dict[bytes, list[int]]()
    async for row in local.rows():
        write = row.write
        if last := last_puts.get(write.key):
            revisions.setdefault(write.key, []).append(row.revision)
            suspects.pop(write.key, None)
            if row.is_put and google_crc32c.value(write.value) != last.digest:
                suspects[write.key] = _Suspect(row)
    return suspects, revisions, last_puts.keys() - revisions.keys()


def differs_by_sectors(row: Row, value: bytes) -> bool:
    """Whether a row has this value, except for sectors of the file that have zeros or quite other bytes."""
    stored = row.write.value or b""
    if len(stored) != len(value):
        return False
    edges = [0, *range(-_offset_of_value(row) % SECTOR or SECTOR, len(value), SECTOR), len(value)]
    pieces = [(stored[start:end], value[start:end]) for start, end in pairwise(edges)]
    changed = [(own, right) for own, right in pieces if own != right]
    intact = sum(len(own) for own, right in pieces if own == right and any(own))
    if not any(len(own) == SECTOR for own, _ in changed):
        return False
    if not any(any(own) for own, _ in changed):
        return intact > 0
    return intact >= SECTOR and all(_have_little_in_common(*pair) for pair in changed)


def has_zeros_in_place_of(row: Row, other: Row) -> bool:
    """Whether a row is the other row with sectors of zeros. In any other difference, either side may be wrong."""
    own, theirs = row.write.value or b"", other.write.value or b""
    return differs_by_sectors(row, theirs) and all(not a or a == b for a, b in zip(own, theirs, strict=True))


def _have_little_in_common(one: bytes, other: bytes) -> bool:
    return 8 * sum(a == b for a, b in zip(one, other, strict=True)) < len(one)


def _offset_of_value(row: Row) -> int:
    """Only the lease follows the value in a row."""
    return row.offset + row.value.rfind(row.write.value or b"")


async def _admits_every_put(database: Database) -> bool:
    has_authentication = (await database.bucket(b"auth")).get(b"authEnabled") == b"\x01"
    return not (has_authentication or await database.bucket(b"alarm"))


def _puts(request: bytes) -> list[Put]:
    return [*puts_in(request)] if may_put(request) else []


async def _numbered(
    chain: Sequence[Part], volumes: Mapping[str, MemberVolume]
) -> AsyncIterator[tuple[int, bytes]]:
    number, following = 0, 0
    for part in chain:
        if part.first != following:
            yield number, GAP
        following = part.last + 1
        async for request in requests_of(part, volumes[part.entries.source]):
            yield number, request
            number += 1
