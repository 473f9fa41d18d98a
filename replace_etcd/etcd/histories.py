"""The one judgement of whether two sets of etcd data have one history. `diagnose`, `start` and `recover` all ask here.

Neither a revision nor a cluster ID says so. Members that were wiped form a new cluster with the *same* ID, because the
ID follows from the flags, and a busy client of that cluster soon raises its revision above that of the real data. So
every answer rests on something that both sides have: a hash, a log entry, a member or a write. Compaction and purging
remove such evidence, and then the answer is that the two cannot be compared.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, StrEnum, auto
from itertools import permutations, product
from typing import Protocol

from replace_etcd.etcd.etcdctl import HashKv
from replace_etcd.etcd.raft_entries import Entries
from replace_etcd.runtime.gather import gather

EMPTY_REVISION = 1
"""The revision of a cluster to which nothing was ever written."""
LONGEST_KEY_SHOWN = 80


class Relation(StrEnum):
    """How two sets of data are related."""

    SAME = "the same history"
    BEHIND = "behind"
    """One side has a beginning of the other side's history."""
    ANOTHER = "another history"
    UNKNOWN = "cannot be compared"


@dataclass(frozen=True)
class Comparison:
    """A relation, and its evidence as a clause."""

    relation: Relation
    why: str
    behind: str = ""
    """The name of the side that is behind."""
    doubts_value: bool = False
    """Whether `why` names a key whose value may be damaged on one side."""

    @property
    def is_one_history(self) -> bool:
        """Whether one side is known to have everything that the other side has."""
        return self.relation in (Relation.SAME, Relation.BEHIND)

    def has_more(self, name: str) -> bool:
        """Whether this side is known to be ahead, or to have a history of its own."""
        return self.relation is Relation.ANOTHER or (self.relation is Relation.BEHIND and self.behind != name)


@dataclass(frozen=True)
class Write:
    """One version of a key."""

    key: bytes
    value: bytes | None
    """None if only the existence of this version is known."""
    revision: int = 0
    """0 for a request in a log, which has no revision, and may have failed."""
    created: int = 0
    version: int = 0


@dataclass(frozen=True)
class Past:
    """What a member's status, or its files, say at a glance. A field is 0 or empty where that is not known."""

    name: str
    has_data: bool | None
    """Whether a key was ever written; None if the files cannot be read."""
    cluster_id: str = ""
    member_id: str = ""
    release: str = ""
    serves: bool = False
    """Whether this is the data of a quorum, which has every entry that was ever committed in its history."""
    index: int = 0
    term: int = 0
    """With `index`, the last entry that is known to be committed."""
    applied: int = 0
    """The index at which `revision` and `members` hold."""
    revision: int = 0
    members: Mapping[str, bool | None] = field(default_factory=dict)
    """By ID, whether each listed member has ever served; None if the list does not say."""
    removed: frozenset[str] = frozenset()
    log: Sequence[Entries] = ()


@dataclass(frozen=True)
class Versions:
    """What one side has of a key."""

    writes: Sequence[Write]
    is_complete: bool
    """Whether the revision in question is not compacted, so that a write at that revision would be among `writes`."""


class Witness(Protocol):
    """Data that answers questions about its past: a running member, or the files on a volume."""

    @property
    def past(self) -> Past:
        """The facts that need no question."""

    @property
    def most_questions(self) -> int:
        """How many writes one comparison may look up here."""

    async def hash_at(self, revision: int) -> HashKv | None:
        """Return the hash of the keyspace at a revision; None if there is none."""

    async def writes_near(self, other: Past, /) -> list[Write]:
        """Return some writes from around the point that the other side has reached, the newest first."""

    async def versions_of(self, write: Write) -> Versions:
        """Return the versions of a key that bear on this write."""


class _Trace(Enum):
    """What one side shows of a write that the other side has."""

    PRESENT = auto()
    RELATED = auto()
    """The key was created at the same revision, or has the value that a log has for it."""
    OTHER_VALUE = auto()
    CONTRADICTED = auto()
    NONE = auto()


async def compare(one: Witness, other: Witness) -> Comparison:
    """Return how two sets of data are related. A quorum must have been asked for its status after the other side."""
    pasts = one.past, other.past
    return (
        _by_absence_of_data(*pasts)
        or await _by_hashes(one, other)
        or _by_identity(*pasts)
        or _by_logs(*pasts)
        or _by_positions(*pasts)
        or _by_members(*pasts)
        or await _by_writes(one, other)
    )


def _by_absence_of_data(one: Past, other: Past) -> Comparison | None:
    for past in (one, other):
        if past.has_data is None:
            return Comparison(Relation.UNKNOWN, f"the files of {past.name} cannot be read")
    if not (one.has_data or other.has_data):
        return Comparison(Relation.SAME, "no key was ever written to either")
    for past in (one, other):
        if not past.has_data:
            return Comparison(Relation.BEHIND, f"no key was ever written to {past.name}", past.name)
    return None


async def _by_hashes(one: Witness, other: Witness) -> Comparison | None:
    """Equal hashes at the last revision of one side show that the other side has all its writes, in any cluster."""
    first = min(one.past, other.past, key=lambda past: past.revision)
    if not first.revision:
        return None
    own, theirs = await gather(one.hash_at(first.revision), other.hash_at(first.revision))
    if not (own and theirs and own.compact_revision == theirs.compact_revision):
        return None
    if own.hash == theirs.hash:
        why = f"their hashes are equal at revision {first.revision}"
        if one.past.revision == other.past.revision:
            return Comparison(Relation.SAME, why)
        return Comparison(Relation.BEHIND, why, first.name)
    # Releases differ in which compacted rows they hash.
    if own.compact_revision <= 0 or one.past.release == other.past.release:
        return Comparison(Relation.ANOTHER, f"their hashes differ at revision {first.revision}")
    return None


def _by_identity(one: Past, other: Past) -> Comparison | None:
    if one.cluster_id and other.cluster_id and one.cluster_id != other.cluster_id:
        why = f"{one.name} belongs to cluster {one.cluster_id}, and {other.name} to {other.cluster_id}"
        return Comparison(Relation.ANOTHER, why)
    return None


def _by_logs(one: Past, other: Past) -> Comparison | None:
    """Agreement proves one history only as far as both logs reach."""
    verdicts = [(a.agrees_with(b), min(a.last, b.last)) for a, b in product(one.log, other.log)]
    if any(agrees is False for agrees, _ in verdicts):
        return Comparison(Relation.ANOTHER, "their logs have different entries at the same index")
    if any(agrees and last >= min(one.index, other.index) for agrees, last in verdicts):
        return _one_history(one, other, "their logs agree")
    return None


def _by_positions(one: Past, other: Past) -> Comparison | None:
    """In one history a committed entry never changes, and its term is no lower than that of the entries before."""
    for own, theirs in permutations((one, other)):
        if theirs.serves and (own.index > theirs.index or own.revision > theirs.revision):
            why = f"{own.name} has committed entries that the quorum of {theirs.name} has not reached"
            return Comparison(Relation.ANOTHER, why)
        in_log = {each.term_at(own.index) for each in theirs.log if own.index <= each.committed} - {0}
        is_later_term = own.index <= theirs.index and own.term > theirs.term > 0
        if own.term and (is_later_term or in_log - {own.term}):
            why = f"entry {own.index} of {own.name} has term {own.term}, which {theirs.name} contradicts"
            return Comparison(Relation.ANOTHER, why)
    return None


def _by_members(one: Past, other: Past) -> Comparison | None:
    """In one history a member that has served stays marked so, and a removed member never returns."""
    for own, theirs in permutations((one, other)):
        if own.index > theirs.applied:
            continue
        if _has_served(own) and theirs.members.get(own.member_id) is False:
            return Comparison(
                Relation.ANOTHER, f"{own.name} has never served in the cluster of {theirs.name}"
            )
        if returned := sorted(own.removed & theirs.members.keys()):
            why = f"{own.name} has removed member {returned[0]}, which {theirs.name} still has"
            return Comparison(Relation.ANOTHER, why)
    return None


def _has_served(past: Past) -> bool:
    """The first leader has term 2."""
    has_served = past.members.get(past.member_id)
    return past.term > 1 if has_served is None else has_served


async def _by_writes(one: Witness, other: Witness) -> Comparison:
    first, second = sorted((one, other), key=lambda each: (each.past.revision, each.past.index))
    earlier, later = first.past, second.past
    traces = await _traces(first, second)
    last = [trace for write, trace in traces if write.revision == earlier.revision]
    has_last_write = bool(last) and all(trace is _Trace.PRESENT for trace in last)
    if not has_last_write:
        traces += await _traces(second, first)
    # A damaged page changes one value. After a fork, every write differs.
    agreed = max((write.revision for write, trace in traces if trace is _Trace.PRESENT), default=0)
    changed = {write.revision: write for write, trace in traces if trace is _Trace.OTHER_VALUE}
    diverging = [write for revision, write in changed.items() if revision > agreed]
    contradicted = [write for write, trace in traces if trace is _Trace.CONTRADICTED]
    if contradicted or len(diverging) > 1:
        return Comparison(Relation.ANOTHER, _difference([*contradicted, *diverging][0]))
    if diverging:
        return _in_doubt(diverging[0])
    doubt = next(map(_in_doubt, changed.values()), None)
    if later.revision > earlier.revision > 0 and later.applied <= earlier.applied and not later.serves:
        return doubt or Comparison(Relation.UNKNOWN, f"{later.name} has more writes in no more Raft entries")
    if has_last_write:
        return _one_history(earlier, later, f"{later.name} has the last write of {earlier.name}")
    shares_log = any(a.agrees_with(b) for a, b in product(earlier.log, later.log))
    shares_key = any(trace in (_Trace.PRESENT, _Trace.RELATED) for _, trace in traces)
    if (shares_log or shares_key) and _are_of_one_cluster(earlier, later):
        return _one_history(earlier, later, "they share a past, and are members of one cluster")
    return doubt or Comparison(
        Relation.UNKNOWN, "no log entry and no write that both still have shows their order"
    )


def _are_of_one_cluster(one: Past, other: Past) -> bool:
    """Whether each member list shows the other side's member as having served, as far as both are known."""
    pairs = [(own, theirs) for own, theirs in permutations((one, other)) if own.member_id and theirs.members]
    if not pairs:  # only a log has the member's own ID
        return bool(one.members) and one.members == other.members and all(one.members.values())
    # A member that has joined since is not in the older list.
    marks = {
        theirs.members.get(own.member_id, len(pairs) > 1 and theirs.applied < own.applied)
        for own, theirs in pairs
    }
    return marks - {None} == {True}


async def _traces(source: Witness, asked: Witness) -> list[tuple[Write, _Trace]]:
    """Look up writes of `source` in `asked`. A later write still tells when its key was created."""
    reached = asked.past.revision
    writes = [
        write if write.revision <= reached else replace(write, value=None, revision=write.created, version=1)
        for write in await source.writes_near(asked.past)
        if write.created <= reached
    ]
    questions = _spread(list(dict.fromkeys(writes)), asked.most_questions)
    answers = await gather(*map(asked.versions_of, questions))
    return [(write, _trace_of(write, found)) for write, found in zip(questions, answers, strict=True)]


def _spread(writes: list[Write], count: int) -> list[Write]:
    """Return the newest writes, where a fork shows, and some from all over the rest."""
    if len(writes) <= count:
        return writes
    newest, rest = writes[: count // 2], writes[count // 2 :]
    others = count - len(newest)
    return [*newest, *(rest[(number + 1) * len(rest) // others - 1] for number in range(others))]


def _trace_of(write: Write, found: Versions) -> _Trace:  # noqa: PLR0911 - one for each kind of evidence
    if not write.revision:
        return _Trace.RELATED if any(each.value == write.value for each in found.writes) else _Trace.NONE
    if same := next((each for each in found.writes if each.revision == write.revision), None):
        if (same.created, same.version) != (write.created, write.version):
            return _Trace.CONTRADICTED
        if write.value is None:
            return _Trace.RELATED
        return _Trace.PRESENT if same.value == write.value else _Trace.OTHER_VALUE
    if found.is_complete:
        return _Trace.CONTRADICTED
    # The write is compacted, so a version that is left has to follow it, or belong to a key that was created again.
    left = [each for each in found.writes if each.created <= write.revision]
    if not left:
        return _Trace.NONE
    follow = all(each.created == write.created and each.version > write.version for each in left)
    return _Trace.RELATED if follow else _Trace.CONTRADICTED


def _difference(write: Write) -> str:
    return f"they differ in the key {shown_key(write.key)} at revision {write.revision}"


def _in_doubt(write: Write) -> Comparison:
    why = f"{_difference(write)}, and one of them may be damaged"
    return Comparison(Relation.UNKNOWN, why, doubts_value=True)


def _one_history(one: Past, other: Past, why: str) -> Comparison:
    if one.index == other.index:
        return Comparison(Relation.SAME, why)
    return Comparison(Relation.BEHIND, why, min(one, other, key=lambda past: past.index).name)


def shown_key(key: bytes) -> str:
    """Return a key for a message, quoted and shortened, and without what would begin a command in that message."""
    text = key[:LONGEST_KEY_SHOWN].decode(errors="replace")
    quoted = repr(text + "…" * (len(key) > LONGEST_KEY_SHOWN))
    return quoted.replace(";", r"\x3b").replace(": ", r":\x20")
