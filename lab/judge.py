"""Judges an operation by lost writes, leases and events, restarts of survivors, and the time without a budget.

These are pure functions of the observations. They are tested with passing and failing scenarios
(tests/unit/lab/test_judge.py), since a judge that has never reported a failure cannot be trusted.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from lab.models import ClientHarm, Judgement

LEASE_SECONDS = 10
BLOCKED_SECONDS = 6.0
"""A member that blocks renewals for this much of a lease's lifetime has caused the expiry. An election is shorter."""
NEW_ADDRESS_SECONDS = 60.0
"""The time for a new pod to start, and for DNS to forget its old address, to which followers forward renewals."""


@dataclass(frozen=True)
class Sighting:
    """One observation of a pod: its identity, its restart count, and whether it was deleted."""

    pod: str
    uid: str
    restarts: int
    deleted: bool = False
    moment: float = field(default=0.0, compare=False)


@dataclass(frozen=True)
class Presence:
    """Whether the PodDisruptionBudget existed from a given moment on."""

    moment: float
    present: bool


@dataclass(frozen=True)
class Expiry:
    """A lease that has expired although a client kept renewing it through one member."""

    member: str
    renewed_at: float
    blocked_seconds: float
    """For how much of the lease's lifetime the member ran, had a leader, and left renewals unanswered."""


@dataclass
class Watched:
    """The keys that a watch through one member has delivered for a span of revisions."""

    member: str
    after: int
    through: int
    keys: set[str] = field(default_factory=set)


def lost_leases(expiries: Iterable[Expiry], sightings: Iterable[Sighting], failed: str | None) -> list[str]:
    """Name the survivor of each lease that has expired because its renewals were blocked.

    Other expiries follow from a test's fault, from a starved client, or from a stop of a survivor. `restarts` counts
    such a stop, which fails the run unless the plan has stated it.
    """
    uids: dict[str, str] = {}
    recreations = []
    for seen in sightings:
        if seen.pod != failed and uids.get(seen.pod, seen.uid) != seen.uid:
            recreations.append(seen.moment)
        uids[seen.pod] = seen.uid
    return sorted(
        expiry.member
        for expiry in expiries
        if expiry.member != failed
        and expiry.blocked_seconds >= BLOCKED_SECONDS
        and not any(0 <= expiry.renewed_at - moment <= NEW_ADDRESS_SECONDS for moment in recreations)
    )


def missed_events(
    revisions: Mapping[str, int],
    spans: Iterable[Watched],
    read: Mapping[str, Collection[str]],
    failed: str | None,
) -> int:
    """Count the acknowledged writes that a survivor has stored, and that its watch has passed without an event."""
    return sum(
        span.after < revision <= span.through and key not in span.keys and key in read.get(span.member, ())
        for span in spans
        if span.member != failed
        for key, revision in revisions.items()
    )


def lost_writes(acknowledged: Collection[str], read: Mapping[str, Collection[str]]) -> dict[str, int]:
    """Count, for each member that could be read, the acknowledged keys that the member lacks."""
    return {member: len(set(acknowledged) - set(keys)) for member, keys in read.items()}


def lost_anywhere(acknowledged: Collection[str], read: Mapping[str, Collection[str]]) -> int:
    """Count the acknowledged keys that are missing on at least one member that could be read."""
    if not read:
        return len(set(acknowledged))
    everywhere = set.intersection(*(set(keys) for keys in read.values()))
    return len(set(acknowledged) - everywhere)


def restarts(sightings: Iterable[Sighting], failed: str | None) -> dict[str, int]:
    """Count container restarts and pod deletions since the first observation, for all pods but the failed one."""
    found: dict[str, dict[str, list[Sighting]]] = {}
    for seen in sightings:
        found.setdefault(seen.pod, {}).setdefault(seen.uid, []).append(seen)
    counts = {pod: _restarts_of(list(lives.values())) for pod, lives in found.items() if pod != failed}
    return {pod: count for pod, count in counts.items() if count}


def _restarts_of(lives: list[list[Sighting]]) -> int:
    """Count one pod's restarts since its first observation; a deletion counts once, even if the pod was recreated."""
    deleted = sum(any(seen.deleted for seen in life) for life in lives)
    known_before = lives[0][0].restarts
    in_place = sum(max(seen.restarts for seen in life) for life in lives) - known_before
    return max(deleted, len(lives) - 1) + in_place


def seconds_without(presences: Iterable[Presence], until: float) -> float:
    """Return the total time in seconds during which the PodDisruptionBudget was missing."""
    total, missing_since = 0.0, None
    for change in presences:
        if not change.present and missing_since is None:
            missing_since = change.moment
        elif change.present and missing_since is not None:
            total, missing_since = total + change.moment - missing_since, None
    return total + (until - missing_since if missing_since is not None else 0.0)


def judge(
    *,
    acknowledged: Collection[str],
    read: Mapping[str, Collection[str]],
    unread: Iterable[str],
    sightings: Iterable[Sighting],
    presences: Iterable[Presence],
    failed: str | None,
    until: float,
    clients: ClientHarm,
) -> Judgement:
    """Combine the individual results into one judgement, which names each member that could not be read."""
    restarted = restarts(sightings, failed)
    return Judgement(
        lost_writes=lost_anywhere(acknowledged, read),
        lost_by_member=lost_writes(acknowledged, read),
        unread_members=sorted(unread),
        survivor_restarts=sum(restarted.values()),
        restarted=sorted(restarted),
        seconds_without_pdb=round(seconds_without(presences, until), 3),
        clients=clients,
    )
