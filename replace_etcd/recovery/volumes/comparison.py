"""Compares a database row by row: with another database, or with a log that begins with the cluster's first entry.

A hash shows only that two databases differ, and only if both have the same compaction. To tell damage from different
writes, a recovery has to know where they differ, so the worker fetches both files. `row.key` encodes the row's
revision, and `row.write.key` is the client's key.
"""

import asyncio
import os
import posixpath
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, NamedTuple, Self

from temporalio import activity

from replace_etcd.etcd.histories import shown_key
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH
from replace_etcd.models.errors import CommandFailed, PreconditionFailed, SnapshotDamaged
from replace_etcd.recovery.etcd_files import wal
from replace_etcd.recovery.etcd_files.database import KEYS, BucketRow, Damaged, Database, File, states_of
from replace_etcd.recovery.etcd_files.replays import DataFiles
from replace_etcd.recovery.volumes.files import MAY_HAVE_V2_WRITE
from replace_etcd.recovery.volumes.opened_copy import CopyKilled, OpenedCopy, new_directory, opened
from replace_etcd.recovery.volumes.volume import CHUNK_BYTES, WAL_BYTES, MemberVolume
from replace_etcd.runtime.gather import gather
from replace_etcd.runtime.time_limit import seconds_to_read

BEGINNING_BYTES = 2**16
START_SECONDS = 60
# $1 the first file of a log, $2 a number of bytes.
BEGINNING = '[ ! -f "$log/$1" ] || head -c "$2" "$log/$1"'
# Copies the log into the data directory $1. Fails on a v2 write: no hash covers it, and the plan has to state its loss.
COPY_LOG = r"""
mkdir -p "$1/member/wal" "$1/member/snap"
for file in "$log"/*.wal; do
  if may_have_v2_write "$file"; then echo "$file may have a write of the v2 API" >&2; exit 1; fi
  cp "$file" "$1/member/wal/"
done
chmod -R a+rwX "$1"
"""


@dataclass
class LocalDatabase:
    """The worker's temporary copy of a database file in a Pod."""

    database: Database
    file: IO[bytes]
    _is_checked: bool = False

    @classmethod
    async def fetch(
        cls, volume: MemberVolume, path: str, directory: Path | None, stack: AsyncExitStack
    ) -> Self:
        """Copy the file; `Damaged` if its newest state cannot be read. The copy lasts until `stack` is closed."""

        async def keep(chunk: bytes) -> None:
            await asyncio.to_thread(file.write, chunk)

        async def read(offset: int, size: int) -> bytes:
            file.seek(offset)
            return file.read(size)

        try:
            file = stack.enter_context(TemporaryFile(dir=directory))  # noqa: SIM115 - the stack closes it
            await volume.receive(path, keep)
        except OSError as error:
            why = f"the database of {volume.name} could not be copied to {directory or 'a temporary file'}"
            raise PreconditionFailed(f"{why}: {error.strerror}") from error
        states, problem = await states_of(volume.name, File(path, file.seek(0, os.SEEK_END), read))
        if problem:
            raise Damaged(problem)
        return cls(states[0], file)

    async def rows(self) -> AsyncIterator[BucketRow]:
        """Yield every row in the order of the revisions; `Damaged` if a revision after the compaction is missing."""
        previous = max(self.database.compacted, 1)
        async for leaf in self.database.leaves(KEYS):
            await asyncio.sleep(0)  # the step's heartbeat has to run meanwhile
            for row in leaf:
                if row.revision > previous + 1:
                    raise Damaged(f"it lacks revision {previous + 1}")
                previous = max(previous, row.revision)
                yield row

    async def check(self) -> None:
        """Raise `Damaged` unless every row is in its place, and can be decoded."""
        if not self._is_checked:
            async for row in self.rows():
                # `snapshot restore --bump-revision` leaves a row without a value.
                is_bump = not row.value and row.revision <= self.database.compacted
                if not (is_bump or row.is_deletion or 0 < row.write.created <= row.revision):
                    raise Damaged(f"the row of revision {row.revision} is damaged")
        self._is_checked = True

    async def live_keys(self) -> set[bytes]:
        """Return the keys that exist."""
        keys = set[bytes]()
        async for row in self.rows():
            if row.is_put:
                keys.add(row.write.key)
            else:
                keys.discard(row.write.key)
        return keys

    async def chunks(self, values: Mapping[int, bytes]) -> AsyncIterator[bytes]:
        """Write these values at their offsets, and yield the whole file."""
        for offset, value in values.items():
            self.file.seek(offset)
            self.file.write(value)
        for offset in range(0, self.database.file.size, CHUNK_BYTES):
            yield await self.database.file.at(offset, min(CHUNK_BYTES, self.database.file.size - offset))


class RowDifference(NamedTuple):
    """The first row in which two databases differ, as each has it; None on the side that lacks the row."""

    own: BucketRow | None
    theirs: BucketRow | None

    @property
    def row(self) -> BucketRow:
        """The row, from whichever side has it."""
        return next(row for row in self if row)

    def reversed(self) -> RowDifference:
        """Return the difference as the other side sees it."""
        return RowDifference(self.theirs, self.own)

    def __str__(self) -> str:
        return f"the key {shown_key((self.theirs or self.row).write.key)} at revision {self.row.revision}"


async def first_difference(one: LocalDatabase, other: LocalDatabase, revision: int) -> RowDifference | None:
    """Return the first difference between two databases up to a revision; None if they agree.

    A row differs if its content differs, or if one side lacks it and has not compacted that revision. A compaction
    explains a missing put only if a later row of the same key supersedes that put. This is checked last, and only if
    neither side has compacted beyond `revision`.
    """
    compacted = one.database.compacted, other.database.compacted
    unmatched = dict[bytes, RowDifference]()
    async for pair in _side_by_side(one, other, revision):
        own_row, their_row = pair
        if own_row and their_row and own_row != their_row:
            return pair
        is_one_sided = not (own_row and their_row)
        lacking_side = 0 if their_row else 1
        if is_one_sided and pair.row.revision > compacted[lacking_side]:
            return pair
        is_unmatched = is_one_sided and revision >= max(compacted)
        if is_unmatched and pair.row.is_put:
            unmatched[pair.row.write.key] = pair
        elif unmatched:
            unmatched.pop(pair.row.write.key, None)
    return next(iter(unmatched.values()), None)


async def agree_after(one: LocalDatabase, other: LocalDatabase, row: BucketRow) -> bool:
    """Whether the last put that both databases have after this row is the same. An earlier put may agree by chance."""
    agree = False
    async for own_row, their_row in _side_by_side(one, other, one.database.revision):
        if own_row and their_row and own_row.is_put and own_row.key > row.key:
            agree = own_row == their_row
    return agree


async def _side_by_side(
    database: LocalDatabase, other: LocalDatabase, revision: int
) -> AsyncIterator[RowDifference]:
    """Yield the rows of both databases up to a revision as pairs, equal or not, with None for a missing row."""
    own_rows, their_rows = database.rows(), other.rows()
    own_row = await anext(own_rows, None)
    their_row = await anext(their_rows, None)
    while rows := [row for row in (own_row, their_row) if row and row.revision <= revision]:
        key = min(row.key for row in rows)
        pair = RowDifference(*(row if row and row.key == key else None for row in (own_row, their_row)))
        yield pair
        if pair.own:
            own_row = await anext(own_rows, None)
        if pair.theirs:
            their_row = await anext(their_rows, None)


# Verifies a database against a log that begins with the cluster's first entry, without fetching that log.
#
# Before a restore, a recovery uses this shortcut when there is no second database to compare with. In the recovery Pod,
# etcd starts on a copy of the log alone, verifies every checksum, and builds a second database. Only an equal hash
# counts. Any other outcome says nothing about the data, which the worker then fetches and examines itself.
#
# The `source` is the opened copy of the database to verify.


async def is_replayable(files: DataFiles, volume: MemberVolume) -> bool:
    """Whether etcd can rebuild the data from this log alone.

    The log must have no known damage, and begin with the first entry of a cluster that was not restored.
    """
    if files.log_problem or files.originals or not files.has_whole_log:
        return False
    try:
        content = await volume.fetch(
            "reading the log", BEGINNING, wal.FIRST_FILE, str(BEGINNING_BYTES), limit=BEGINNING_BYTES
        )
    except CommandFailed:
        return False  # the read of the whole log reports the error
    beginning = wal.Log(files.name)
    beginning.add(wal.FIRST_FILE, content)
    return any(stretch.begins_empty for stretch in beginning.stretches)


async def replay_confirms(source: OpenedCopy, log: wal.Log, volume: MemberVolume) -> bool:
    """Whether etcd's replay of every entry of a volume's log gives the data of the source."""
    directory = new_directory()
    try:
        _, log_bytes, _ = await volume.inspect()
        await volume.must_have_room(SCRATCH, log_bytes + source.status.db_size + WAL_BYTES)
        await volume.shell("copying the log", MAY_HAVE_V2_WRITE + COPY_LOG, directory)
        await volume.write(posixpath.join(directory, "member/wal", log.files[-1]), *log.ending_for_replay())
        async with opened(volume, directory, START_SECONDS + seconds_to_read(log_bytes)) as replay:
            return replay.status.raft_index >= log.last and await _have_same_data(source, replay)
    except CopyKilled:
        raise
    except (CommandFailed, PreconditionFailed, SnapshotDamaged) as error:
        activity.logger.warning("the log of %s was not replayed in its Pod: %s", volume.name, error)
        return False
    finally:
        await volume.shell("deleting a copy", 'rm -rf "$1"', directory)


async def _have_same_data(source: OpenedCopy, replay: OpenedCopy) -> bool:
    if source.status.revision != replay.status.revision:
        return False
    source_hash, replay_hash = await gather(source.newest_hash(), replay.newest_hash())
    return (source_hash.hash, source_hash.compact_revision) == (
        replay_hash.hash,
        replay_hash.compact_revision,
    )
