"""What the files on a volume hold, and which replays of the files of one history give the most of it. No I/O."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from replace_etcd.etcd.raft_entries import Entries
from replace_etcd.models.in_words import counted
from replace_etcd.recovery.etcd_files.database import Database
from replace_etcd.recovery.etcd_files.wal import ORIGINAL, Log, first_index_of


@dataclass(eq=False)
class DataFiles:
    """What the database and the log of one data directory hold."""

    name: str
    log: Log
    originals: list[Log] = field(default_factory=list)
    """The files of the log that etcd has cut at a start, as they were before."""
    databases: list[Database] = field(default_factory=list)
    database_problem: str = ""
    has_snapshot: bool = False
    """Whether the database is a snapshot that the running member has sent."""
    problem: str = ""
    """Why the files cannot be read at all."""
    size: int = 0
    """The bytes of the largest database file."""
    fingerprint: str = ""
    written_at: int = 0
    """When the log or the database was last modified, in seconds since the epoch."""
    skips_entries: bool = False
    """Whether the log has older entries, which were not read because every database has applied them."""
    replays_in_pod: bool = False
    """Whether etcd is to replay those older entries in their Pod, as the witness of the only database."""
    has_idle_fork: bool = False
    """Whether etcd has continued a log that had lost its end, without a write. Those entries are left out."""
    has_only_users: bool = False
    """Whether no volume has a key, so that the users and roles in these files are the data."""

    @property
    def has_data(self) -> bool:
        """Whether the files show that a key was written, or have the users of an etcd without keys."""
        has_keys = any(log.has_writes for log in self.logs) or any(each.revision for each in self.databases)
        return has_keys or self.has_only_users

    @property
    def is_unreadable(self) -> bool:
        """Whether a part that cannot be read may have data."""
        return bool(self.problem or self.log.damage or (self.size and self.database_problem))

    @property
    def logs(self) -> list[Log]:
        """The log, and the originals of its files, unless etcd has committed other entries in place of theirs."""
        return [self.log, *(each for each in self.originals if not self._is_overwritten(each))]

    @property
    def stretches(self) -> list[Entries]:
        """All readable entries."""
        return [entries for log in self.logs for entries in log.stretches]

    @property
    def applied(self) -> int:
        """The index of the newest database."""
        return max((each.index for each in self.databases), default=0)

    @property
    def committed(self) -> int:
        """The last index that the member is known to have committed."""
        return max(self.applied, *(log.committed for log in self.logs))

    @property
    def idle_entries(self) -> int:
        """How many of the last committed entries are known to be no writes."""
        index = self.committed
        for entries in (each for each in self.stretches if each.first <= index <= each.committed):
            return index - next((at for at in reversed(entries.writes) if at <= index), entries.first - 1)
        return 0

    @property
    def overwritten_writes(self) -> int:
        """The most writes that only the original of a file has, because etcd has gone on without them."""
        lost = [
            entries for each in self.originals if self._is_overwritten(each) for entries in each.stretches
        ]
        return sum(not self._has_entry(entries, index) for entries in lost for index in entries.writes)

    @property
    def log_problem(self) -> str:
        """Why the member would lack entries that it has acknowledged, if etcd started on these files."""
        log = self.log
        reached = max(log.last, log.snapshot_index)
        if not log.files:
            return "" if self.has_snapshot else "it has no log"
        if log.damage:
            return f"its log is damaged from {log.damage}"
        if self.has_idle_fork or any(max(each.last, each.committed) > reached for each in self.originals):
            return "etcd has started on its log without the end of that log"
        if reached < max(self.applied, log.committed):
            return f"its log ends at entry {reached}, although entry {self.committed} was committed"
        if log.lacks_last_file or (log.is_truncated and not self._last_original):
            return f"its log ends early, in {log.files[-1]}"
        return ""

    def has_no_write_until(self, index: int) -> bool:
        """Whether the log shows that the data at this index is still as a restore has left it."""
        return any(
            each.first == 1 and each.last >= index and each.writes_after(0) == each.writes_after(index)
            for each in self.stretches
        )

    @property
    def has_whole_log(self) -> bool:
        """Whether the readable entries are known to end where the member stopped writing.

        etcd's repair hides a damaged end, so the original of the last file counts until the member has written again.
        """
        original = self._last_original
        last = original if original and not self._has_written_since(original) else self.log
        is_short = last.is_truncated and not (original and last is self.log)
        reaches = max(last.last, self.log.snapshot_index) >= max(self.committed, 1)
        has_lost_end = is_short or last.has_damaged_end or last.lacks_last_file
        return reaches and not (has_lost_end or self.problem or (self.has_idle_fork and not original))

    def has_writes_after(self, term: int, index: int) -> bool:
        """Whether the files may have a write that follows this entry."""
        writes = ((each.term_at(at), at) for each in self.stretches for at in each.writes[-1:])
        return self.applied > index or self.committed > index or max(writes, default=(0, 0)) > (term, index)

    @property
    def _last_original(self) -> Log | None:
        names = [name + ORIGINAL for name in self.log.files[-1:]]
        return next((each for each in self.originals if each.files == names), None)

    def _has_written_since(self, original: Log) -> bool:
        writes = ((each.term_at(index), index) for each in self.log.stretches for index in each.writes[-1:])
        term, index = max(writes, default=(0, 0))
        return (term, index) > original.end and index >= first_index_of(original.files[0])

    def _is_overwritten(self, original: Log) -> bool:
        return any(a.agrees_with(b) is False for a in original.stretches for b in self.log.stretches)

    def _has_entry(self, entries: Entries, index: int) -> bool:
        return any(each.term_at(index) == entries.term_at(index) for each in self.log.stretches)


def drop_idle_forks(found: Sequence[DataFiles]) -> None:
    """Leave out what etcd has logged after a start on a log that had lost its end, unless a client wrote there.

    Members that have lost committed entries can still elect a leader, whose first entries have a higher term and no
    data. By Raft's order those would displace the lost entries, which another file still has.
    """
    for files in found:
        for entries in files.log.stretches[-1:]:
            end = _last_before_fork(files, entries, [each for each in found if each.has_data])
            if end < entries.last:
                _rewind(files, entries, end)


def _last_before_fork(files: DataFiles, entries: Entries, found: Sequence[DataFiles]) -> int:
    for database in files.databases[:1]:  # etcd applies no entry up to its database's index, and answers none
        if entries.last <= database.index and entries.terms[-1] > database.term > 0:
            return entries.first - 1 + sum(term <= database.term for term in entries.terms)
    last_write = entries.writes[-1] if entries.writes else entries.first - 1
    same_cluster = [each for each in found if each.log.cluster_id in ("", files.log.cluster_id)]
    for other in _that_may_have(entries, last_write, same_cluster):
        for database in other.databases[:1]:
            index = min(entries.last, database.index)
            if index > last_write and entries.term_at(index) > database.term > 0:
                return last_write
        for theirs in (each for log in (other.log, *other.originals) for each in log.stretches):
            if _displaces_committed(entries, theirs, last_write):
                return last_write
    return entries.last


def _that_may_have(entries: Entries, index: int, found: Sequence[DataFiles]) -> list[DataFiles]:
    """Return the files whose history may contain this entry, even if they no longer have its index."""
    term = entries.term_at(index)
    differing = [each for files in found for each in files.log.stretches if _differ_at(entries, each, index)]

    def excludes_entry(theirs: Entries) -> bool:
        if theirs.last < index:
            return False
        has_earlier_term = theirs.committed >= index and 0 < theirs.term_at(theirs.committed) < term
        return has_earlier_term or any(theirs is each or theirs.agrees_with(each) for each in differing)

    return [
        files
        for files in found
        if not any(map(excludes_entry, files.log.stretches))
        and not any(each.index >= index and 0 < each.term < term for each in files.databases[:1])
    ]


def _displaces_committed(entries: Entries, theirs: Entries, last_write: int) -> bool:
    """Whether an entry after the last write stands where the other log has, or must have had, a committed entry."""
    index = min(entries.last, theirs.committed)
    if index <= last_write:
        return False
    term = entries.term_at(index)
    their_term = theirs.term_at(max(index, theirs.first)) if theirs.first <= theirs.committed else 0
    return term > their_term > 0 or (term == their_term and _differ_at(entries, theirs, index))


def _differ_at(one: Entries, other: Entries, index: int) -> bool:
    have_it = one.term_at(index) and other.term_at(index)
    return bool(have_it) and one.digest_at(index) != other.digest_at(index)


def _rewind(files: DataFiles, entries: Entries, end: int) -> None:
    for database in files.databases:
        term = entries.term_at(database.index)
        if database.index > end and term and database.term in (0, term):
            database.idle_entries = database.index - end
            database.index = end
            database.term = entries.term_at(end)
            database.members = {}
            database.removed = frozenset()
    files.log.end_at(end)
    files.has_idle_fork = True


class Part(NamedTuple):
    """The entries from `first` to `last` of a stretch."""

    entries: Entries
    first: int
    last: int


@dataclass(frozen=True)
class Replay:
    """A database, or none, and the entries that etcd has to apply to it."""

    host: str
    """The name of the data in whose Pod the replay is opened."""
    database: Database | None
    parts: tuple[Part, ...]
    end: tuple[int, int]
    """The term and the index of the last entry."""
    mended: int = 0
    """How many values of the database were replaced by those in the log."""

    @property
    def volume(self) -> str:
        """The pod whose volume has the host's data, which a run may have kept there."""
        return self.host.partition("/")[0]

    @property
    def damage(self) -> str:
        """The proof that the database is damaged; empty without one."""
        return self.database.damage if self.database else ""

    @property
    def committed(self) -> int:
        """The last index of this replay that is known to be committed."""
        committed = (min(each.entries.committed, each.last) for each in self.parts)
        return max([self.database.index if self.database else 0, *committed])

    @property
    def rank(self) -> tuple[tuple[int, int], bool, bool, bool, int]:
        """The most entries first, whatever their state.

        A later transaction may have reused the pages of a previous state. A database is opened faster than a whole log.
        """
        database = self.database
        is_current = not (database and database.is_previous)
        return self.end, not self.damage, is_current, database is not None, database.index if database else 0

    def __str__(self) -> str:
        logs = " and ".join(sorted({part.entries.source for part in self.parts}))
        if self.database is None:
            return f"the log of {logs}, from the first write"
        database = f"the {'previous state of the ' * self.database.is_previous}database of {self.host}"
        if self.mended:
            return f"{database}, with {counted(self.mended, 'value')} from the log"
        return f"the log of {logs} over {database}" if logs else database


def replays_of(hosts: Sequence[DataFiles], with_logs: Sequence[DataFiles]) -> list[Replay]:
    """Return the replays from the databases of `hosts` and the logs of `with_logs`, which have one history; best first.

    Every entry of the newest log is applied, as if its member were elected: the volumes that are lost may have had it.
    """
    stretches = [entries for each in with_logs for entries in each.stretches]
    chains = chains_of(stretches)
    replays = []
    for database in (each for files in hosts for each in files.databases):
        parts = next(filter(None, (_after(database, chain) for chain in chains)), ())
        end = parts[-1].entries.end if parts else _end_of(database, stretches)
        replays.append(Replay(database.source, database, parts, end))
    if whole := next((chain for chain in chains if chain[0].entries.begins_empty), None):
        host = next((each.name for each in hosts if each.name == whole[-1].entries.source), hosts[0].name)
        replays.append(Replay(host, None, whole, whole[-1].entries.end))
    return sorted(replays, key=lambda replay: replay.rank, reverse=True)


def chains_of(stretches: Sequence[Entries]) -> list[tuple[Part, ...]]:
    """Return the longest log that ends with each stretch, the newest first."""
    return [_chain_to(top, stretches) for top in sorted(stretches, key=lambda each: each.end, reverse=True)]


def _chain_to(top: Entries, stretches: Sequence[Entries]) -> tuple[Part, ...]:
    """Raft: logs with the same term at an index agree up to there."""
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


def writes_beyond(replay: Replay, files: DataFiles) -> int:
    """Return the most writes that files of the same history show, and that this replay does not apply.

    An entry that cannot be read counts as a write if a later entry or the commit index shows that it existed.
    """
    term, index = replay.end
    stretches = files.stretches
    ends = [each.end for each in stretches] + [_end_of(each, stretches) for each in files.databases]
    # After a change of the leader, the replay's last entries may have been overwritten.
    spans = [
        (index if own == term else replay.committed, last) for own, last in ends if (own, last) > replay.end
    ]
    counts = [_most_writes(stretches, *span) for span in (*spans, (index, files.committed))]
    return max(counts) + files.overwritten_writes


def _most_writes(stretches: Sequence[Entries], after: int, last: int) -> int:
    """Count the entries of a span, without those that one stretch shows to be no writes."""
    idle = [0]
    for each in stretches:
        first, end = max(after, each.first - 1), min(last, each.last, each.committed)
        if first < end:
            idle.append(end - first - (each.writes_after(first) - each.writes_after(end)))
    return max(0, last - after - max(idle))
