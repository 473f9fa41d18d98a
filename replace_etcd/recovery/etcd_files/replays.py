"""Combines the databases and logs on the volumes into replays, so that a restore keeps the most writes. No I/O.

After a crash, the newest sound database and the newest log entries may lie on different volumes. A recovery reads
each data directory into `DataFiles`. To choose the source, it calls `drop_idle_forks`, ranks the combinations with
`replays_of`, and estimates with `writes_beyond` how many writes a replay would lose.

- An *original* is the `.broken` copy that etcd keeps when it cuts a log file at a torn record.
- An *idle* entry is not a write; the empty first entry of a new leader is an example.
- An *idle fork* consists of idle entries that etcd has appended to a log that had lost its end.
- A *chain* is a log without gaps, joined from parts of stretches that may lie on different volumes.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from replace_etcd.etcd.raft_entries import Entries
from replace_etcd.models.in_words import counted
from replace_etcd.recovery.etcd_files.database import Database
from replace_etcd.recovery.etcd_files.wal import ORIGINAL, Log, first_index_of


@dataclass(eq=False)
class DataFiles:
    """The contents of one data directory: its log and its database."""

    name: str
    log: Log
    originals: list[Log] = field(default_factory=list)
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
    """When the log was last modified, or the database if there is no log, in seconds since the epoch."""
    skips_entries: bool = False
    """Whether the log has older entries, which were not read because every database has applied them."""
    replays_in_pod: bool = False
    """Whether etcd replays the skipped entries in this volume's own Pod, to confirm the only database."""
    has_idle_fork: bool = False
    """Whether an idle fork was removed from `log`."""
    has_only_users: bool = False
    """Whether no volume has a key, so that the users and roles in these files are the data."""

    @property
    def has_data(self) -> bool:
        """Whether the files show that a key was written, or have the users of an etcd without keys."""
        has_keys = any(log.has_writes for log in self.logs) or any(
            database.revision for database in self.databases
        )
        return has_keys or self.has_only_users

    @property
    def is_unreadable(self) -> bool:
        """Whether a part that cannot be read may have data."""
        return bool(self.problem or self.log.damage or (self.size and self.database_problem))

    @property
    def logs(self) -> list[Log]:
        """The log and its originals. An original is left out if the log has other entries at the same indexes."""
        return [self.log, *(original for original in self.originals if not self._is_overwritten(original))]

    @property
    def stretches(self) -> list[Entries]:
        """All readable entries."""
        return [entries for log in self.logs for entries in log.stretches]

    @property
    def applied(self) -> int:
        """The index of the newest database."""
        return max((database.index for database in self.databases), default=0)

    @property
    def committed(self) -> int:
        """The last index that the member is known to have committed."""
        return max(self.applied, *(log.committed for log in self.logs))

    @property
    def idle_entries(self) -> int:
        """How many consecutive idle entries the committed log is known to end with."""
        index = self.committed
        for entries in self.stretches:
            if entries.first <= index <= entries.committed:
                last_write = next((at for at in reversed(entries.writes) if at <= index), entries.first - 1)
                return index - last_write
        return 0

    @property
    def overwritten_writes(self) -> int:
        """An upper bound of the writes that only an original has, because etcd has continued without them."""
        lost = [
            entries
            for original in self.originals
            if self._is_overwritten(original)
            for entries in original.stretches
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
        if self.has_idle_fork or any(
            max(original.last, original.committed) > reached for original in self.originals
        ):
            return "etcd has started on its log without the end of that log"
        if reached < max(self.applied, log.committed):
            return f"its log ends at entry {reached}, although entry {self.committed} was committed"
        if log.lacks_last_file or (log.is_truncated and not self._last_original):
            return f"its log ends early, in {log.files[-1]}"
        return ""

    def has_no_write_until(self, index: int) -> bool:
        """Whether the log has every entry from 1 to `index`, and none is a write, as after an unused restore."""
        return any(
            stretch.first == 1
            and stretch.last >= index
            and stretch.writes_after(0) == stretch.writes_after(index)
            for stretch in self.stretches
        )

    @property
    def has_whole_log(self) -> bool:
        """Whether the readable entries are known to end where the member stopped writing.

        etcd cuts a damaged end off the last file. So the original is judged instead, unless a newer write has followed.
        """
        original = self._last_original
        last_written = original if original and not self._has_written_since(original) else self.log
        is_short = last_written.is_truncated and not (original and last_written is self.log)
        reaches_commit = max(last_written.last, self.log.snapshot_index) >= max(self.committed, 1)
        has_lost_end = is_short or last_written.has_damaged_end or last_written.lacks_last_file
        return reaches_commit and not (has_lost_end or self.problem or (self.has_idle_fork and not original))

    def has_writes_after(self, term: int, index: int) -> bool:
        """Whether the files may have a write that follows this entry."""
        writes = ((stretch.term_at(at), at) for stretch in self.stretches for at in stretch.writes[-1:])
        return self.applied > index or self.committed > index or max(writes, default=(0, 0)) > (term, index)

    @property
    def _last_original(self) -> Log | None:
        """The original of the log's last file, if etcd has cut that file."""
        names = [name + ORIGINAL for name in self.log.files[-1:]]
        return next((original for original in self.originals if original.files == names), None)

    def _has_written_since(self, original: Log) -> bool:
        """Whether the log has a write that is newer than the original's last entry."""
        writes = (
            (stretch.term_at(index), index) for stretch in self.log.stretches for index in stretch.writes[-1:]
        )
        term, index = max(writes, default=(0, 0))
        return (term, index) > original.end and index >= first_index_of(original.files[0])

    def _is_overwritten(self, original: Log) -> bool:
        return any(
            earlier.agrees_with(current) is False
            for earlier in original.stretches
            for current in self.log.stretches
        )

    def _has_entry(self, entries: Entries, index: int) -> bool:
        return any(stretch.term_at(index) == entries.term_at(index) for stretch in self.log.stretches)


def drop_idle_forks(found: Sequence[DataFiles]) -> None:
    """Remove each idle fork from these `DataFiles`, in memory only.

    Members that have lost committed entries can still elect a leader, whose first entries have a higher term and no
    data. By Raft's order those would displace the lost entries, which another file still has.
    """
    for files in found:
        for entries in files.log.stretches[-1:]:
            end = _last_before_fork(files, entries, [other for other in found if other.has_data])
            if end < entries.last:
                _rewind(files, entries, end)


def _last_before_fork(files: DataFiles, entries: Entries, all_files: Sequence[DataFiles]) -> int:
    """Return the index of the last entry before an idle fork; the end of `entries` if no fork is evident.

    A fork is evident if a database or a log of the same cluster has committed other entries at the same indexes.
    """
    # The log has entries of a later term at indexes that the member's own database had applied already. etcd skips
    # such entries, so it has acknowledged no write among them.
    for database in files.databases[:1]:
        if entries.last <= database.index and entries.terms[-1] > database.term > 0:
            return entries.first - 1 + sum(term <= database.term for term in entries.terms)
    last_write = entries.writes[-1] if entries.writes else entries.first - 1
    same_cluster = [other for other in all_files if other.log.cluster_id in ("", files.log.cluster_id)]
    for other in _files_that_may_share_entry(entries, last_write, same_cluster):
        for database in other.databases[:1]:
            index = min(entries.last, database.index)
            if index > last_write and entries.term_at(index) > database.term > 0:
                return last_write
        for theirs in (stretch for log in (other.log, *other.originals) for stretch in log.stretches):
            if _displaces_committed(entries, theirs, last_write):
                return last_write
    return entries.last


def _files_that_may_share_entry(
    entries: Entries, index: int, all_files: Sequence[DataFiles]
) -> list[DataFiles]:
    """Return the files whose history may contain the entry at `index`, even if their log no longer has that index."""
    term = entries.term_at(index)
    differing = [
        stretch
        for files in all_files
        for stretch in files.log.stretches
        if _differ_at(entries, stretch, index)
    ]

    def excludes_entry(theirs: Entries) -> bool:
        if theirs.last < index:
            return False
        has_earlier_term = theirs.committed >= index and 0 < theirs.term_at(theirs.committed) < term
        return has_earlier_term or any(
            theirs is stretch or theirs.agrees_with(stretch) for stretch in differing
        )

    return [
        files
        for files in all_files
        if not any(map(excludes_entry, files.log.stretches))
        and not any(database.index >= index and 0 < database.term < term for database in files.databases[:1])
    ]


def _displaces_committed(entries: Entries, theirs: Entries, last_write: int) -> bool:
    """Whether `entries` has an idle entry after `last_write` at an index where `theirs` has committed another entry."""
    index = min(entries.last, theirs.committed)
    if index <= last_write:
        return False
    term = entries.term_at(index)
    their_term = theirs.term_at(max(index, theirs.first)) if theirs.first <= theirs.committed else 0
    return term > their_term > 0 or (term == their_term and _differ_at(entries, theirs, index))


def _differ_at(stretch: Entries, other: Entries, index: int) -> bool:
    both_have_entry = stretch.term_at(index) and other.term_at(index)
    return bool(both_have_entry) and stretch.digest_at(index) != other.digest_at(index)


def _rewind(files: DataFiles, entries: Entries, end: int) -> None:
    """Forget the entries after `end`, and treat each database that has applied them as if it had stopped at `end`."""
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
        """The pod whose volume has the host's data. The name of kept data begins with that pod, as in `etcd-0/…`."""
        return self.host.partition("/")[0]

    @property
    def damage(self) -> str:
        """The proof that the database is damaged; empty without one."""
        return self.database.damage if self.database else ""

    @property
    def committed(self) -> int:
        """The last index of this replay that is known to be committed."""
        committed = (min(part.entries.committed, part.last) for part in self.parts)
        return max([self.database.index if self.database else 0, *committed])

    @property
    def rank(self) -> tuple[tuple[int, int], bool, bool, bool, int]:
        """The sort key of replays; the best replay has the highest rank.

        The newest last entry decides, even with a damaged database. Among equals, a sound database is preferred; then
        a current state, because a later transaction may have reused the pages of the previous state; then the newest
        database, which opens faster than a whole log.
        """
        database = self.database
        is_current = not (database and database.is_previous)
        return self.end, not self.damage, is_current, database is not None, database.index if database else 0

    def __str__(self) -> str:
        logs = " and ".join(sorted({part.entries.source for part in self.parts}))
        if self.database is None:
            return f"the log of {logs}, from the first write"
        database = f"the database of {self.host}"
        if self.database.is_previous:
            database = f"the previous state of {database}"
        if self.mended:
            return f"{database}, with {counted(self.mended, 'value')} from the log"
        return f"the log of {logs} over {database}" if logs else database


def replays_of(hosts: Sequence[DataFiles], with_logs: Sequence[DataFiles]) -> list[Replay]:
    """Return the replays of the databases of `hosts` with the logs of `with_logs`, the best replay first.

    All these files must have one history. Each database gets the newest chain that continues it. A chain that begins
    with the cluster's first entry also gives a replay without a database.

    Uncommitted entries are applied too, as if their member were elected leader: together with the lost volumes, a
    majority may have had those entries.
    """
    stretches = [entries for files in with_logs for entries in files.stretches]
    chains = chains_of(stretches)
    replays = []
    for database in (state for files in hosts for state in files.databases):
        parts = next(filter(None, (_parts_after(database, chain) for chain in chains)), ())
        end = parts[-1].entries.end if parts else _end_of(database, stretches)
        replays.append(Replay(database.source, database, parts, end))
    if whole_log := next((chain for chain in chains if chain[0].entries.begins_empty), None):
        host = next(
            (files.name for files in hosts if files.name == whole_log[-1].entries.source), hosts[0].name
        )
        replays.append(Replay(host, None, whole_log, whole_log[-1].entries.end))
    return sorted(replays, key=lambda replay: replay.rank, reverse=True)


def chains_of(stretches: Sequence[Entries]) -> list[tuple[Part, ...]]:
    """Return for each stretch the longest chain that ends with that stretch, the newest chain first."""
    return [
        _chain_to(top, stretches) for top in sorted(stretches, key=lambda stretch: stretch.end, reverse=True)
    ]


def _chain_to(top: Entries, stretches: Sequence[Entries]) -> tuple[Part, ...]:
    """Return the chain that ends with `top`, extended backwards for as long as a stretch has the preceding entry.

    In Raft, logs with the same term at an index agree up to that index. So a stretch with the preceding entry fits if
    that entry is committed, or if the stretch has the chain's first term at that entry or at the next.
    """
    parts = [Part(top, top.first, top.last)]
    while True:
        index = parts[0].first
        term = parts[0].entries.terms[0]
        earlier = [
            stretch
            for stretch in stretches
            if 0 < stretch.term_at(index - 1) <= term
            and (
                term in (stretch.term_at(index), stretch.term_at(index - 1)) or index - 1 <= stretch.committed
            )
        ]
        if not earlier:
            return tuple(parts)
        longest = min(earlier, key=lambda stretch: (stretch.first, not stretch.begins_empty))
        parts.insert(0, Part(longest, longest.first, index - 1))


def _parts_after(database: Database, chain: tuple[Part, ...]) -> tuple[Part, ...]:
    """Return the entries that follow a database; none after a gap, or if a later leader has overwritten them."""
    index = database.index
    if not index or not chain[0].first <= index + 1 <= chain[-1].last:
        return ()
    parts = tuple(part._replace(first=max(part.first, index + 1)) for part in chain if part.last > index)
    logged_term = next((part.entries.term_at(index) for part in chain if part.first <= index <= part.last), 0)
    has_other_term = logged_term != 0 and database.term not in (0, logged_term)
    is_stale = parts[0].entries.term_at(index + 1) < database.term or has_other_term
    return () if is_stale else parts


def _end_of(database: Database, stretches: Iterable[Entries]) -> tuple[int, int]:
    """Return the term and index of a database's last entry. For etcd 3.4, the term is taken from the logs."""
    terms = (stretch.term_at(min(database.index, stretch.last)) for stretch in stretches)
    return database.term or max(terms, default=0), database.index


def writes_beyond(replay: Replay, files: DataFiles) -> int:
    """Return an upper bound of the writes that files of the same history show, and that the replay lacks.

    An entry that cannot be read counts as a write if a later entry or the commit index shows that it existed.
    """
    term, index = replay.end
    stretches = files.stretches
    ends = [stretch.end for stretch in stretches] + [
        _end_of(database, stretches) for database in files.databases
    ]
    # After a change of the leader, the replay's last entries may have been overwritten.
    spans = [
        (index if last_term == term else replay.committed, last)
        for last_term, last in ends
        if (last_term, last) > replay.end
    ]
    counts = [_most_writes(stretches, *span) for span in (*spans, (index, files.committed))]
    return max(counts) + files.overwritten_writes


def _most_writes(stretches: Sequence[Entries], after: int, last: int) -> int:
    """Return an upper bound of the writes after `after` up to `last`: all entries but those proved to be idle."""
    idle_counts = [0]
    for stretch in stretches:
        first = max(after, stretch.first - 1)
        end = min(last, stretch.last, stretch.committed)
        if first < end:
            idle_counts.append(end - first - (stretch.writes_after(first) - stretch.writes_after(end)))
    return max(0, last - after - max(idle_counts))
