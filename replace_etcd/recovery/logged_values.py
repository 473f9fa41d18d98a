"""Finds the values of a database that a log proves wrong, where the log does not reach back far enough to be replayed.

A put in a log is only a request. So it proves a value only if the put cannot have failed, or if the stored value
differs from it as only a disk makes values differ: in whole sectors.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

import google_crc32c

from replace_etcd.recovery.database import Database, Row
from replace_etcd.recovery.files import requests_of
from replace_etcd.recovery.requests import Put, changes_admission, may_put, puts_in
from replace_etcd.recovery.rows import LocalDatabase
from replace_etcd.recovery.volume import MemberVolume
from replace_etcd.recovery.wal import SECTOR
from replace_etcd.recovery.ways import Part


class WrongValue(NamedTuple):
    """A key whose value is not the value that was written."""

    key: bytes
    right: bytes
    offset: int
    """Where the value lies in the file; 0 if the right value would not fit there."""


class _LastPut(NamedTuple):
    number: int
    digest: int
    is_unconditional: bool


async def wrong_values(
    local: LocalDatabase, chain: Sequence[Part], volumes: Mapping[str, MemberVolume], *, is_to_the_end: bool
) -> list[WrongValue]:
    """Check the present value of each key. `is_to_the_end` if the database has applied nothing after the chain."""
    last_puts = dict[bytes, _LastPut]()
    last_admission = -1
    async for number, request in _numbered(chain, volumes):
        last_admission = number if changes_admission(request) else last_admission
        for put in _puts(request):
            last_puts[put.key] = _LastPut(number, google_crc32c.value(put.value), put.is_unconditional)
    suspects = await _other_than_last_put(local, last_puts)
    admits_every_put = is_to_the_end and await _admits_every_put(local.database)
    wrong = dict[bytes, WrongValue]()
    once_written = set[bytes]()
    async for number, request in _numbered(chain if suspects else (), volumes):
        for put in (put for put in _puts(request) if put.key in suspects):
            row, last = suspects[put.key], last_puts[put.key]
            has_run = admits_every_put and last.is_unconditional and number == last.number > last_admission
            if row.write.value == put.value:
                once_written.add(put.key)
                wrong.pop(put.key, None)
            elif has_run or (put.key not in once_written and differs_by_sectors(row, put.value)):
                fits = len(put.value) == len(row.write.value or b"")
                wrong[put.key] = WrongValue(put.key, put.value, _offset_of_value(row) if fits else 0)
    return [*wrong.values()]


async def _other_than_last_put(local: LocalDatabase, last_puts: Mapping[bytes, _LastPut]) -> dict[bytes, Row]:
    found = dict[bytes, Row]()
    async for row in local.rows():
        write = row.write
        found.pop(write.key, None)
        last = last_puts.get(write.key)
        if last and row.is_put and google_crc32c.value(write.value) != last.digest:
            found[write.key] = row
    return found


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
    number = 0
    for part in chain:
        async for request in requests_of(part, volumes[part.entries.source]):
            yield number, request
            number += 1
