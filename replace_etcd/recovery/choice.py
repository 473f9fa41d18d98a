"""Chooses the data to restore, and says why. No I/O.

Raft orders the members of one history. Nothing orders two histories: a chatty client of an empty cluster, or the bump
of an earlier restore, raises the revision above that of real data. So only a person chooses between them.
"""

from collections.abc import Collection, Sequence

from replace_etcd.models.in_words import counted
from replace_etcd.models.recovery import Candidate, Reading

EMPTY_REVISION = 1
"""The revision of a cluster to which nothing was ever written."""
BUMP = 1_000_000_000
"""etcd's suggestion: more than any client can have seen beyond the newest data that is left."""
_PREFERENCE = list(Reading)


def can_be_source(candidate: Candidate) -> bool:
    """Whether the candidate's data was opened, and is not an empty cluster's."""
    is_opened = candidate.reading is not Reading.NONE
    return is_opened and (candidate.revision > EMPTY_REVISION or candidate.reading is Reading.FILE)


def histories(candidates: Sequence[Candidate]) -> list[list[Candidate]]:
    """Return the candidates of each history that has data."""
    numbers = sorted({each.history for each in candidates} - {0})
    return [[each for each in candidates if each.history == number] for number in numbers]


def newest_of(candidates: Sequence[Candidate]) -> Candidate | None:
    """Return the candidate of one history that has the most of it; damaged data never comes before sound data."""
    usable = [each for each in candidates if can_be_source(each) and not each.has_other_history]
    return max(
        usable,
        key=lambda each: (
            not each.is_damaged,
            each.term,
            each.raft_index,
            not each.problem,
            -_PREFERENCE.index(each.reading),
        ),
        default=None,
    )


def choose(candidates: Sequence[Candidate], wanted: str | None = None) -> Candidate | None:
    """Return the `wanted` candidate, or else the newest data of the only history; None if there is none.

    A wanted member whose own files give nothing stands for its history.
    """
    found = histories(candidates)
    if wanted is None:
        return newest_of(found[0]) if len(found) == 1 else None
    named = next((each for each in candidates if each.name == wanted), None)
    if named is None or can_be_source(named):
        return named
    return newest_of(next((each for each in found if named in each and len(found) > 1), []))


def certain_revision(candidate: Candidate) -> int:
    """A revision that the member had reached before its copy was opened."""
    return candidate.revision - candidate.own_entries


def is_newer(candidate: Candidate, source: Candidate, before: Candidate) -> bool:
    """Whether a member has got writes that the source lacks, since it was examined as `before`."""
    known = max(source.revision, before.revision)
    if candidate.reading is Reading.NONE and candidate.facts and before.facts:  # its log is all that it has
        return candidate.facts.last_index > max(before.facts.last_index, source.raft_index)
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
        and not (each.problem or each.has_other_history)
        and each.history == newest.history
    ]


def revision_bump(candidates: Sequence[Candidate], in_snapshot: int) -> int:
    """Return the bump that also passes the highest revision on any volume, as after an earlier restore.

    The bump starts from the last change `in_snapshot`, which is below its revision if deletions were compacted.
    """
    return BUMP + max(each.revision for each in candidates) - in_snapshot


def with_verdict(candidate: Candidate, source: Candidate | None, *, is_wanted: bool) -> Candidate:
    """Return the candidate with the reason why it was chosen, or was not."""
    if source and candidate.name == source.name:
        verdict = "as requested" if is_wanted else "the newest data"
    elif candidate.reading is Reading.NONE or candidate.has_other_history:
        verdict = candidate.problem or "its database is damaged, and has other data than the others"
    elif candidate.revision <= EMPTY_REVISION:
        verdict = "it is an empty cluster's"
    else:
        verdict = _compared(candidate, source) if source else "it was not requested"
    return candidate.model_copy(update={"verdict": verdict})


def _compared(candidate: Candidate, source: Candidate) -> str:
    if source.cluster_id and candidate.cluster_id not in ("", source.cluster_id):
        return f"it belongs to another cluster, {candidate.cluster_id}"
    if source.history and candidate.history not in (0, source.history):
        return "it has another history"
    if candidate.revision == source.revision:
        return "it has no readable write that the source lacks"
    count = abs(candidate.revision - source.revision)
    side = "AHEAD of" if candidate.revision > source.revision else "behind"
    return f"it is {counted(count, 'revision')} {side} the source"


def describe(candidate: Candidate) -> str:
    """Return the candidate for a plan: `etcd-2 (revision 512, Raft index 530, copy of its volume): the newest data`."""
    if candidate.reading is Reading.NONE:
        return f"{candidate.name}: {candidate.verdict}"
    facts = [
        f"revision {candidate.revision}",
        f"Raft index {candidate.raft_index}" if candidate.raft_index else "",
        "" if candidate.reading is Reading.FILE else candidate.way or candidate.reading.value,
    ]
    return f"{candidate.name} ({', '.join(filter(None, facts))}): {candidate.verdict}"


def describe_history(candidates: Sequence[Candidate]) -> str:
    """Return a history for a person who has to choose."""
    shown = newest_of(candidates) or candidates[0]
    state = (
        f"revision {shown.revision}" if can_be_source(shown) else f"it cannot be restored: {shown.problem}"
    )
    facts = [f"cluster {shown.cluster_id}" if shown.cluster_id else "", state, shown.contents]
    return f"{' and '.join(each.name for each in candidates)} ({'; '.join(filter(None, facts))})"
