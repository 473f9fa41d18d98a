"""Decides which volumes have the same history, and in which ways their files give the most of that history.

Raft orders the logs of one history. Neither a revision nor a cluster ID says that two volumes have the same history:
members that were wiped form a new cluster with the *same* ID, because the ID follows from the flags.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from typing import NamedTuple

from replace_etcd.recovery.database import Damaged, Database, revision_of
from replace_etcd.recovery.wal import Entries, Log


@dataclass(eq=False)
class Files:
    """What the database and the log on one volume hold."""

    pod: str
    log: Log
    databases: list[Database] = field(default_factory=list)
    database_problem: str = ""
    damaged: list[Database] = field(default_factory=list)
    """The databases on which etcd has not started."""
    has_snapshot: bool = False
    """Whether the database is a snapshot that the running member has sent."""
    problem: str = ""
    """Why the files cannot be read at all."""
    size: int = 0
    """The bytes of the largest database file."""
    fingerprint: str = ""
    written_at: int = 0
    """When the log or the database was last modified, in seconds since the epoch."""
    skips_files: bool = False
    """Whether the log has older files, which were not read because every database has applied them."""

    @property
    def has_data(self) -> bool:
        """Whether a key was ever written."""
        return self.log.has_writes or any(each.revision for each in self.databases)

    @property
    def has_whole_log(self) -> bool:
        """Whether the log is known to end where the member stopped writing."""
        applied = max((each.index for each in self.databases), default=0)
        reaches = max(self.log.last, self.log.snapshot_index) >= max(applied, self.log.committed, 1)
        return reaches and not self.log.is_truncated and not self.problem


class Part(NamedTuple):
    """The entries from `first` to `last` of a stretch."""

    entries: Entries
    first: int
    last: int


@dataclass(frozen=True)
class Way:
    """A database, or none, and the entries that etcd has to apply to it."""

    pod: str
    database: Database | None
    parts: tuple[Part, ...]
    end: tuple[int, int]
    """The term and the index of the last entry."""
    is_damaged: bool = False
    """Whether the database lacks a revision, or has a value that differs from the log's."""
    is_doubtful: bool = False
    """Whether a log has a later put than the database, which is right only if that put has failed."""

    @property
    def is_trusted(self) -> bool:
        """Whether nothing speaks against the database. A later transaction may have reused a previous state's pages."""
        return not (self.is_damaged or self.is_doubtful or (self.database and self.database.is_previous))

    @property
    def rank(self) -> tuple[bool, tuple[int, int], bool, bool, bool]:
        """Sound data first, then the most entries. Only the log has checksums, but a database is opened faster."""
        return not self.is_damaged, self.end, self.is_trusted, not self.is_doubtful, self.database is not None

    def __str__(self) -> str:
        logs = " and ".join(sorted({part.entries.pod for part in self.parts}))
        if self.database is None:
            return f"the log of {logs}, from the first write"
        database = f"the {'previous state of the ' * self.database.is_previous}database of {self.pod}"
        return f"the log of {logs} over {database}" if logs else database


def ways_of(hosts: Sequence[Files], with_logs: Sequence[Files]) -> list[Way]:
    """Return the ways from the databases of `hosts` and the logs of `with_logs`, which have one history; best first.

    Every entry of the newest log is applied, as if its member were elected: the volumes that are lost may have had it.
    """
    stretches = [entries for each in with_logs for entries in each.log.stretches]
    chains = [_chain_to(top, stretches) for top in sorted(stretches, key=lambda each: each.end, reverse=True)]
    ways = []
    for database in (each for files in hosts for each in files.databases):
        parts = next(filter(None, (_after(database, chain) for chain in chains)), ())
        end = parts[-1].entries.end if parts else _end_of(database, stretches)
        is_damaged = database.has_gap or any(_has_other_value(database, each) for each in stretches)
        verdicts = {_ends_alike(database, each) for each in stretches}
        ways.append(Way(database.pod, database, parts, end, is_damaged, verdicts - {None} == {False}))
    if whole := next((chain for chain in chains if chain[0].entries.begins_empty), None):
        pod = next((each.pod for each in hosts if each.pod == whole[-1].entries.pod), hosts[0].pod)
        ways.append(Way(pod, None, whole, whole[-1].entries.end))
    return sorted(ways, key=lambda way: way.rank, reverse=True)


def _ends_alike(database: Database, entries: Entries) -> bool | None:
    """Whether the last put of these entries up to a database's index is the last put of that database."""
    indexes = [index for index, puts in entries.puts.items() if puts and index <= database.index]
    is_comparable = indexes and database.puts and database.index <= entries.last
    return database.puts[0] in entries.puts[max(indexes)] if is_comparable else None


def _has_other_value(database: Database, entries: Entries) -> bool:
    """Whether a put of the database is not in these entries, although an older put is."""
    is_in_log = 0 < database.index <= entries.committed + 1
    if not is_in_log or database.term not in (0, entries.term_at(database.index)):
        return False
    first_at = {put: index for index in sorted(entries.puts, reverse=True) for put in entries.puts[index]}
    is_missing, later = False, database.index + 1
    for put in database.puts:
        if is_missing and first_at.get(put, later) < later:
            return True
        is_missing, later = is_missing or put not in first_at, min(later, first_at.get(put, later))
    return False


def _chain_to(top: Entries, stretches: Sequence[Entries]) -> tuple[Part, ...]:
    """Return the longest log that ends with `top`. Raft: logs with the same term at an index agree up to there."""
    parts = [Part(top, top.first, top.last)]
    while True:
        index, term = parts[0].first, parts[0].entries.terms[0]
        earlier = [
            each
            for each in stretches
            if 0 < each.term_at(index - 1) <= term
            and (term in (each.term_at(index), each.term_at(index - 1)) or index - 1 <= each.committed)
        ]
        if not earlier:
            return tuple(parts)
        longest = min(earlier, key=lambda each: (each.first, not each.begins_empty))
        parts.insert(0, Part(longest, longest.first, index - 1))


def _after(database: Database, chain: tuple[Part, ...]) -> tuple[Part, ...]:
    """Return the entries that follow a database; none after a gap, or if a later leader has overwritten them."""
    index = database.index
    if not index or not chain[0].first <= index + 1 <= chain[-1].last:
        return ()
    parts = tuple(each._replace(first=max(each.first, index + 1)) for each in chain if each.last > index)
    at_index = next((each.entries.term_at(index) for each in chain if each.first <= index <= each.last), 0)
    is_stale = parts[0].entries.term_at(index + 1) < database.term or 0 != at_index != database.term != 0
    return () if is_stale else parts


def _end_of(database: Database, stretches: Iterable[Entries]) -> tuple[int, int]:
    terms = (each.term_at(min(database.index, each.last)) for each in stretches)
    return database.term or max(terms, default=0), database.index


def entries_beyond(way: Way, files: Files, *, with_unreadable: bool) -> int:
    """Return the most entries that a volume of the same history can have, and that this way does not apply."""
    log, (term, index) = files.log, way.end
    committed = [each.entries.committed for each in way.parts]
    certain = max(way.database.index if way.database else 0, *committed, 0)
    ends = [each.end for each in log.stretches] + [_end_of(each, log.stretches) for each in files.databases]
    counts = [
        last - (index if own == term else min(index, certain)) for own, last in ends if (own, last) > way.end
    ]
    unreadable = (log.last + log.unreadable - index) if log.unreadable and with_unreadable else 0
    return max(0, *counts, log.committed - index, unreadable)


async def have_one_history(one: Files, other: Files) -> bool | None:
    """Return whether one volume has the other's history, or a beginning of it; None if their files cannot say."""
    if "" != one.log.cluster_id != other.log.cluster_id != "":
        return False
    for verdicts in (
        {_compare_entries(*pair) for pair in product(one.log.stretches, other.log.stretches)},
        {await _compare_databases(a, b) for a, b in product(one.databases[:1], other.databases[:1])},
        {_compare_with_log(each, b.log) for a, b in ((one, other), (other, one)) for each in a.databases[:1]},
    ):
        if verdicts - {None}:
            return False not in verdicts
    return None


def _compare_entries(one: Entries, other: Entries) -> bool | None:
    """The entries of term 1 follow from the flags, so they prove nothing."""
    for index in range(min(one.last, other.last), max(one.first, other.first) - 1, -1):
        digest, term = one.digests[index - one.first], one.term_at(index)
        if term != other.term_at(index):
            if index <= min(one.committed, other.committed):
                return False
        elif digest != other.digests[index - other.first]:
            return False
        elif digest and term > 1:
            return True
    return None


async def _compare_databases(one: Database, other: Database) -> bool | None:
    """A revision is in both databases, unless one has not reached that revision, or has compacted it."""
    older, newer = sorted((one, other), key=lambda each: each.revision)
    verdicts = set[bool]()
    for row, second in ((newer.oldest, older), (older.newest, newer)):
        if row and revision_of(row[0]) <= older.revision:
            with suppress(Damaged):  # such a page is no evidence
                found = await second.change_at(row[0])
                if found is not None or revision_of(row[0]) > second.compacted:
                    verdicts.add(found == row[1])
    return all(verdicts) if verdicts else None


def _compare_with_log(database: Database, log: Log) -> bool | None:
    terms = {each.term_at(database.index) for each in log.stretches if database.index <= each.committed} - {0}
    if terms and database.term not in (0, *terms):
        return False
    return any(_ends_alike(database, each) for each in log.stretches) or None
