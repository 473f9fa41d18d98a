"""The files on a volume as a witness of their history. Only the pages and entries that a question needs are fetched."""

from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property

from replace_etcd.etcd.histories import EMPTY_REVISION, Past, Versions, Write
from replace_etcd.recovery.database import Damaged, Database, Row, key_of
from replace_etcd.recovery.files import requests_of
from replace_etcd.recovery.requests import puts_in
from replace_etcd.recovery.volume import MemberVolume
from replace_etcd.recovery.ways import Files, Part

LAST_ENTRIES = 200
FIRST_LEAVES = 4


class VolumeWitness:
    """Answers from the newest database that can be read; without one, from the log. A damaged page is no evidence."""

    most_questions = 64

    def __init__(self, files: Files, volume: MemberVolume, *, serves: bool = False) -> None:
        self._files = files
        self._volume = volume
        self._serves = serves
        self._database = _with_most_writes(files.databases)
        self._oldest: list[Row] | None = None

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
        )

    async def hash_at(self, _revision: int, /) -> None:
        """Files have no hash."""

    async def writes_near(self, other: Past, /) -> list[Write]:
        """Return the writes up to the other side's revision, those that follow, and the oldest."""
        database = self._database
        if database is None:
            return await last_puts(self._files, self._volume, other.applied)
        if not other.revision:
            return []
        rows = database.last_rows
        with suppress(Damaged):
            if other.revision < database.revision:
                following = key_of(other.revision + 1)
                rows = [*await database.sample(following, backwards=True), *await database.sample(following)]
        return _puts([*rows, *reversed(await self._oldest_rows())])

    async def versions_of(self, write: Write) -> Versions:
        """Return the key's row at the write's revision, or else its rows among the oldest and the newest."""
        database = self._database
        if database is None:
            return Versions([], is_complete=False)
        with suppress(Damaged):
            rows = await database.rows_at(write.revision) if write.revision else []
            found = [row.write for row in rows if row.write.key == write.key]
            # Every revision since the compaction has a row, unless a disk has lost the write of its page.
            if found or (rows and write.revision > database.compacted and not database.damage):
                return Versions(found, is_complete=True)
        # Damage hides the row, and older versions may rightly be there.
        if write.revision > database.compacted:
            return Versions([], is_complete=False)
        known = _puts([*database.last_rows, *await self._oldest_rows()])
        return Versions([each for each in known if each.key == write.key], is_complete=False)

    async def _oldest_rows(self) -> list[Row]:
        if self._oldest is None and self._database:
            with suppress(Damaged):
                self._oldest = await self._database.sample(b"", FIRST_LEAVES)
        return self._oldest or []


def _with_most_writes(databases: Sequence[Database]) -> Database | None:
    """Return the newest state that can be read, unless the disk has lost a page with rows that an older state has."""
    states = [each for each in databases if each.revision]
    candidates = [*states[:1], *(each for each in states[1:] if not each.damage)]
    return max(candidates, key=lambda each: each.revision, default=None)


def _has_data(files: Files) -> bool | None:
    """That no key was written is shown by a database that has applied entries, or by a log of the whole history."""
    if files.has_data or not files.is_unreadable:
        return files.has_data
    has_sound_database = bool(files.databases) and not (files.database_problem or files.problem)
    is_log_unbroken = files.has_whole_log and len(files.stretches) == 1 and not files.log.damage
    return False if has_sound_database or (is_log_unbroken and files.stretches[0].begins_empty) else None


def _puts(rows: Sequence[Row]) -> list[Write]:
    writes = []
    for row in (row for row in rows if row.is_put):
        with suppress(Damaged):
            writes.append(row.write)
    return writes


async def last_puts(files: Files, volume: MemberVolume, until: int) -> list[Write]:
    """Return the last value that the last entries up to an index ask for each key, the newest first."""
    stretches = [each for each in files.stretches if each.first <= until]
    if not stretches:
        return []
    entries = max(stretches, key=lambda each: each.end)
    last = min(entries.last, until)
    values = dict[bytes, bytes]()
    async for request in requests_of(Part(entries, max(entries.first, last - LAST_ENTRIES), last), volume):
        for put in puts_in(request):
            values.pop(put.key, None)
            values[put.key] = put.value
    return [Write(key, value) for key, value in reversed(values.items())]
