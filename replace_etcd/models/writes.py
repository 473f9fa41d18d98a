"""The first statement of a result: whether etcd takes writes, as far as a step has observed that."""

from collections.abc import Iterable

from replace_etcd.models.in_words import enumerated

TRIED = "etcd takes writes"
POSSIBLE = "etcd can take writes: it has a leader and reports no alarm"
WITHOUT_QUORUM = "etcd takes no writes"
UNKNOWN = "it is not known whether etcd takes writes"
BLOCKING_ALARMS = ("NOSPACE", "CORRUPT")


def by_errors(errors: Iterable[str]) -> str:
    """Say whether an etcd that has a quorum takes writes, from the errors in its members' status."""
    said = " ".join(errors)
    if alarms := [each for each in BLOCKING_ALARMS if each in said]:
        return f"etcd refuses writes, because of the alarm {enumerated(alarms)}"
    return UNKNOWN if said else POSSIBLE
