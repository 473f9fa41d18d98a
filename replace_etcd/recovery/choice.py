"""Chooses the data to restore, and decides whether a restore is needed at all. No I/O.

The Raft index orders the members of one cluster exactly. But it says nothing across clusters, and members that were
wiped form a new cluster with the *same* ID, because the ID follows from the flags. So the highest revision selects the
history, and the Raft index selects the member within that history.
"""

from collections.abc import Collection, Sequence

from replace_etcd.models.recovery import Candidate, Reading

EMPTY_REVISION = 1
"""The revision of a cluster to which nothing was ever written."""
BUMP = 1_000_000_000
"""etcd's suggestion: more than any client can have seen beyond the newest data that is left."""
_PREFERENCE = list(Reading)


def can_be_source(candidate: Candidate) -> bool:
    """Whether the candidate's data was opened, and is not an empty cluster's."""
    is_opened = candidate.reading not in (Reading.NONE, Reading.SERVING)
    return is_opened and (candidate.revision > EMPTY_REVISION or candidate.reading is Reading.FILE)


def choose(candidates: Sequence[Candidate], wanted: str | None = None) -> Candidate | None:
    """Return the `wanted` candidate, or else the one with the newest data; None if that cannot be a source."""
    usable = [each for each in candidates if can_be_source(each) and wanted in (None, each.name)]
    if not usable:
        return None
    top = max(usable, key=lambda each: (each.revision, -_PREFERENCE.index(each.reading)))
    if top.reading is not Reading.COPY:
        return top
    peers = [
        each
        for each in usable
        if (each.reading, each.cluster_id) == (top.reading, top.cluster_id)
        and each.revision >= certain_revision(top)
    ]
    return max(peers, key=lambda each: each.raft_index)


def certain_revision(candidate: Candidate) -> int:
    """A revision that the member had reached before its copy was opened."""
    return candidate.revision - candidate.own_entries


def is_newer(candidate: Candidate, source: Candidate, before: Candidate) -> bool:
    """Whether a member has got writes that the source lacks, since it was examined as `before`."""
    known = max(source.revision, before.revision)
    if before.raft_index and candidate.raft_index:
        return candidate.raft_index > before.raft_index and candidate.revision > known
    return certain_revision(candidate) > known


def sound_members(candidates: Sequence[Candidate], newest: Candidate, unsound: Collection[str]) -> list[str]:
    """Return the pods that could run on their data together with the newest data, and so need no restore."""
    return [
        each.name
        for each in candidates
        if each.reading in (Reading.SNAPSHOT, Reading.COPY)
        and can_be_source(each)
        and each.name not in unsound
        and not each.has_other_history
        and newest.cluster_id in ("", each.cluster_id)
    ]


def revision_bump(candidates: Sequence[Candidate], source: Candidate) -> int:
    """Return the bump that also passes the highest revision on any volume, as after an earlier restore."""
    return BUMP + max(each.revision for each in candidates) - source.revision


def with_verdict(candidate: Candidate, source: Candidate | None, *, is_wanted: bool) -> Candidate:
    """Return the candidate with the reason why it was chosen, or was not."""
    return candidate.model_copy(update={"verdict": _verdict(candidate, source, is_wanted=is_wanted)})


def _verdict(candidate: Candidate, source: Candidate | None, *, is_wanted: bool) -> str:
    if candidate.reading is Reading.NONE:
        return candidate.problem
    if source and candidate.name == source.name:
        return "as requested" if is_wanted else "the newest data"
    if candidate.revision <= EMPTY_REVISION:
        return "it is an empty cluster's"
    return _compared(candidate, source) if source else "it was not requested"


def _compared(candidate: Candidate, source: Candidate) -> str:
    if source.cluster_id and candidate.cluster_id not in ("", source.cluster_id):
        return f"it belongs to another cluster, {candidate.cluster_id}"
    if candidate.has_other_history:
        return "its history differs, as after a wipe"
    if candidate.revision == source.revision:
        return "it has no write that the source lacks"
    ahead = candidate.revision - source.revision
    return f"it is {abs(ahead)} revisions {'AHEAD of' if ahead > 0 else 'behind'} the source"


def describe(candidate: Candidate) -> str:
    """Return the candidate for a plan: `etcd-2 (revision 512, Raft index 530, copy of its volume): the newest data`."""
    if candidate.reading is Reading.NONE:
        return f"{candidate.name}: {candidate.verdict}"
    facts = [
        f"revision {candidate.revision}",
        f"Raft index {candidate.raft_index}" if candidate.raft_index else "",
        "" if candidate.reading is Reading.FILE else candidate.reading.value,
    ]
    return f"{candidate.name} ({', '.join(filter(None, facts))}): {candidate.verdict}"
