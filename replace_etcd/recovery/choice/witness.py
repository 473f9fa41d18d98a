"""The files on a volume as a witness of their history. Only the pages and entries that a question needs are fetched."""

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from replace_etcd.errors import CommandFailed, PreconditionFailed, SnapshotDamaged
from replace_etcd.etcd.histories import EMPTY_REVISION, Keys, Logged, NoProof, Past, Put, Write
from replace_etcd.recovery.etcd_files.database import Damaged, Database
from replace_etcd.recovery.etcd_files.replays import DataFiles, Part
from replace_etcd.recovery.etcd_files.requests import deletions_in, granted_leases, is_write, puts_in
from replace_etcd.recovery.volumes.files import requests_of
from replace_etcd.recovery.volumes.rows import LocalDatabase
from replace_etcd.recovery.volumes.volume import MemberVolume

LAST_ENTRIES = 200
BYTES_BY_PAGE = 2**25
"""After this many bytes of single pages, one copy of the whole file is faster, and takes no memory."""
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
        """The facts that the files have shown already."""
        files, database = self._files, self._database
        index = files.committed
        terms = [each.term for each in files.databases if each.index == index]
        terms += [each.term_at(index) for each in files.stretches if index <= each.committed]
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
        """Files have no hash."""

    def last_writes(self) -> AsyncIterator[Write]:
        """Yield the last write of every key, the newest first."""
        return self._last_writes_at(self.past.revision)

    async def logged_until(self, index: int, /) -> Logged:
        """Return the requests between the database and an index."""
        past = self.past
        stretches = sorted(self._files.stretches, key=lambda each: each.end)
        parts = [Part(each, max(each.first, past.applied + 1), min(each.last, index)) for each in stretches]
        parts = [part for part in parts if part.first <= part.last]
        try:
            logged = await _logged_in(parts, self._volume)
        except UNREADABLE as error:
            raise NoProof(f"the log of {past.name} cannot be read: {error}") from error
        if not (parts and (past.revision or parts[0].entries.begins_empty)):
            return logged
        entries, first, last = parts[-1]
        most_writes = first - 1 - past.applied + entries.writes_after(first - 1) - entries.writes_after(last)
        return logged._replace(highest_revision=max(past.revision, EMPTY_REVISION) + most_writes)

    async def look_up(self, keys: Collection[bytes], revision: int) -> Keys:
        """Return the keys as they were at a revision, or at the compaction after it. Damage hides the older rows."""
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
        database, seen, size = self._readable_database, set[bytes](), 0
        try:
            async for row in database.rows_back_from(revision):
                if (write := row.write).key not in seen:
                    seen.add(write.key)
                    yield replace(write, value=None)
                if (size := size + len(row.value)) > BYTES_BY_PAGE:
                    for write in await self._from_copy(revision):
                        if write.key not in seen:
                            yield write
                    return
        except UNREADABLE as error:
            raise self._unreadable(error) from error

    async def _from_copy(self, revision: int) -> list[Write]:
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
    """Return the newest state that can be read, unless the disk has lost a page with rows that an older state has."""
    states = [each for each in databases if each.revision]
    candidates = [*states[:1], *(each for each in states[1:] if not each.damage)]
    return max(candidates, key=lambda each: each.revision, default=None)


def _has_data(files: DataFiles) -> bool | None:
    """That no key was written is shown by a database that has applied entries, or by a log of the whole history."""
    if files.has_data or not files.is_unreadable:
        return files.has_data
    has_sound_database = bool(files.databases) and not (files.database_problem or files.problem)
    is_log_unbroken = files.has_whole_log and len(files.stretches) == 1 and not files.log.damage
    return False if has_sound_database or (is_log_unbroken and files.stretches[0].begins_empty) else None


async def _logged_in(parts: Sequence[Part], volume: MemberVolume) -> Logged:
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
    """Return the last put that the last entries up to an index have for each key, the newest first."""
    stretches = [each for each in files.stretches if each.first <= until]
    if not stretches:
        return []
    entries = max(stretches, key=lambda each: each.end)
    last = min(entries.last, until)
    return (await _logged_in([Part(entries, max(entries.first, last - LAST_ENTRIES), last)], volume)).puts
