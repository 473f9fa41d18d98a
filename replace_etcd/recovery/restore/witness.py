"""Lets the files on a volume answer questions about their history, without starting etcd.

`etcd.histories.compare` questions two *witnesses*, each a running member or the files on a volume. A recovery does that
to choose its data, and a replacement before it wipes a volume. Only the pages and entries that a question needs are
fetched. Files that cannot answer raise `NoProof`, so that damage is not mistaken for another history.
"""

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from replace_etcd.etcd.histories import EMPTY_REVISION, Keys, Logged, NoProof, Past, Put, Write
from replace_etcd.models.errors import CommandFailed, PreconditionFailed, SnapshotDamaged
from replace_etcd.recovery.etcd_files.database import Damaged, Database
from replace_etcd.recovery.etcd_files.replays import DataFiles, Part
from replace_etcd.recovery.etcd_files.requests import deletions_in, granted_leases, is_write, puts_in
from replace_etcd.recovery.volumes.comparison import LocalDatabase
from replace_etcd.recovery.volumes.files import requests_of
from replace_etcd.recovery.volumes.volume import MemberVolume

LAST_ENTRIES = 200
BYTES_BY_PAGE = 2**25
"""After this many bytes were read page by page, the whole file is copied, which is faster and takes no memory."""
UNREADABLE = (Damaged, CommandFailed, PreconditionFailed, SnapshotDamaged)


class VolumeWitness:
    """Answers from the newest database that can be read, and from the log. A damaged page is no evidence."""

    def __init__(
        self, files: DataFiles, volume: MemberVolume, *, serves: bool = False, directory: Path | None = None
    ) -> None:
        """`directory` is where a copy of the database goes if most of its rows are needed."""
        self._files = files
        self._volume = volume
        self._serves = serves
        self._directory = directory
        self._database = _with_most_writes(files.databases)
        self._all_writes = dict[int, list[Write]]()

    @cached_property
    def past(self) -> Past:
        """The identity, Raft position and membership that are known without another read of the volume."""
        files, database = self._files, self._database
        index = files.committed
        terms = [state.term for state in files.databases if state.index == index]
        terms += [entries.term_at(index) for entries in files.stretches if index <= entries.committed]
        members = database.members if database else {}
        removed = {member for log in files.logs for at, member in log.removals.items() if at <= index}
        return Past(
            name=files.name,
            has_data=_has_data(files),
            cluster_id=files.log.cluster_id,
            member_id=files.log.member_id,
            serves=self._serves,
            index=index,
            term=max(terms, default=0),
            applied=database.index if database else 0,
            revision=max(database.revision, EMPTY_REVISION) if database else 0,
            members=members,
            removed=frozenset(removed | (database.removed - members.keys() if database else set())),
            log=files.stretches,
            is_damaged=bool(database and database.damage),
            unread=files.problem
            or (files.database_problem if files.size and not files.has_whole_log else ""),
        )

    async def hash_at(self, _revision: int, /) -> None:
        """Return None: only a running etcd can compute a hash. `compare` then uses other evidence."""

    def last_writes(self) -> AsyncIterator[Write]:
        """Yield the last write of every key, the newest first."""
        return self._last_writes_at(self.past.revision)

    async def logged_until(self, index: int, /) -> Logged:
        """Return the puts that the log has after the database's index and up to `index`.

        If it can be known, add the highest revision that those entries can have reached.
        """
        past = self.past
        stretches = sorted(self._files.stretches, key=lambda entries: entries.end)
        parts = [
            Part(entries, max(entries.first, past.applied + 1), min(entries.last, index))
            for entries in stretches
        ]
        parts = [part for part in parts if part.first <= part.last]
        try:
            logged = await _logged_puts(parts, self._volume)
        except UNREADABLE as error:
            raise NoProof(f"the log of {past.name} cannot be read: {error}") from error
        if not (parts and (past.revision or parts[0].entries.begins_empty)):
            return logged
        entries, first, last = parts[-1]
        most_writes = first - 1 - past.applied + entries.writes_after(first - 1) - entries.writes_after(last)
        return logged._replace(highest_revision=max(past.revision, EMPTY_REVISION) + most_writes)

    async def look_up(self, keys: Collection[bytes], revision: int) -> Keys:
        """Return the keys as they were at a revision, or at the compaction if that is later.

        If a damaged page hides the older rows, the keys that were found until then are returned as not exact.
        """
        compacted = self._readable_database.compacted
        versions, wanted = dict[bytes, Write](), set(keys)
        try:
            async for write in self._last_writes_at(max(revision, compacted)):
                if write.version:
                    versions[write.key] = write
                wanted.discard(write.key)
                if not wanted:
                    break
        except NoProof:
            if wanted.issuperset(keys):
                raise
            return Keys(versions, is_exact=False)
        return Keys(versions, is_exact=revision >= compacted)

    async def value_of(self, write: Write) -> bytes | None:
        """Return the value in the row of a write."""
        try:
            async for row in self._readable_database.rows_back_from(write.revision):
                if row.write.key == write.key:
                    return row.write.value
        except UNREADABLE as error:
            raise self._unreadable(error) from error
        return None

    async def auth_revision(self) -> int | None:
        """Return the revision of the users and roles in the database."""
        try:
            facts = await self._database.bucket(b"auth") if self._database else {}
        except UNREADABLE as error:
            raise self._unreadable(error) from error
        return int.from_bytes(facts.get(b"authRevision", b"")) or None

    async def _last_writes_at(self, revision: int) -> AsyncIterator[Write]:
        """Yield the last write of every key up to a revision, the newest first, and without values."""
        database = self._readable_database
        yielded_keys = set[bytes]()
        size = 0
        try:
            async for row in database.rows_back_from(revision):
                if (write := row.write).key not in yielded_keys:
                    yielded_keys.add(write.key)
                    yield replace(write, value=None)
                size += len(row.value)
                if size > BYTES_BY_PAGE:
                    for write in await self._last_writes_from_copy(revision):
                        if write.key not in yielded_keys:
                            yield write
                    return
        except UNREADABLE as error:
            raise self._unreadable(error) from error

    async def _last_writes_from_copy(self, revision: int) -> list[Write]:
        if revision not in self._all_writes:
            database, writes = self._readable_database, dict[bytes, Write]()
            async with AsyncExitStack() as stack:
                local = await LocalDatabase.fetch(self._volume, database.file.path, self._directory, stack)
                async for row in replace(database, file=local.database.file).rows_back_from(revision):
                    write = replace(row.write, value=None)
                    writes.setdefault(write.key, write)
            self._all_writes[revision] = [*writes.values()]
        return self._all_writes[revision]

    @property
    def _readable_database(self) -> Database:
        if self._database is None:
            raise NoProof(f"{self._files.name} has no database with a key")
        return self._database

    def _unreadable(self, error: Exception) -> NoProof:
        return NoProof(f"the database of {self._files.name} cannot be read: {error}")


def _with_most_writes(databases: Sequence[Database]) -> Database | None:
    """Return the state with the highest revision. That is the previous state if the newest state has lost a page."""
    states = [state for state in databases if state.revision]
    candidates = [*states[:1], *(state for state in states[1:] if not state.damage)]
    return max(candidates, key=lambda state: state.revision, default=None)


def _has_data(files: DataFiles) -> bool | None:
    """Whether a key was ever written; None if unreadable files leave that open.

    An unreadable volume is still known to be empty if its database is sound, or if its log is whole from entry 1.
    """
    if files.has_data or not files.is_unreadable:
        return files.has_data
    has_sound_database = bool(files.databases) and not (files.database_problem or files.problem)
    is_log_unbroken = files.has_whole_log and len(files.stretches) == 1 and not files.log.damage
    return False if has_sound_database or (is_log_unbroken and files.stretches[0].begins_empty) else None


async def _logged_puts(parts: Sequence[Part], volume: MemberVolume) -> Logged:
    """Return the last put of each key that these entries do not delete afterwards, the newest first."""
    puts, ends_with_other_write = dict[bytes, Put](), False
    for part in parts:
        async for request in requests_of(part, volume):
            if not is_write(request) or granted_leases(request):
                continue
            ends_with_other_write = True
            for key in {key for deletion in deletions_in(request) for key in deletion.among(puts)}:
                del puts[key]
            for put in puts_in(request):
                puts.pop(put.key, None)
                puts[put.key] = put
                ends_with_other_write = False
    return Logged([*reversed(puts.values())], ends_with_other_write=ends_with_other_write)


async def last_puts(files: DataFiles, volume: MemberVolume, until: int) -> Sequence[Put]:
    """Return each key's last put, the newest first, looking `LAST_ENTRIES` entries back from the index `until`."""
    stretches = [stretch for stretch in files.stretches if stretch.first <= until]
    if not stretches:
        return []
    entries = max(stretches, key=lambda stretch: stretch.end)
    last = min(entries.last, until)
    return (await _logged_puts([Part(entries, max(entries.first, last - LAST_ENTRIES), last)], volume)).puts
