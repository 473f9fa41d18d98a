"""The decisions that the start of held-back pods makes between its observations of etcd. No I/O.

A recovery creates the held-back pods one after another, and then waits until etcd has settled.
"""

from replace_etcd.etcd.etcdctl import alarms_in
from replace_etcd.models.recovery import HeldBack
from replace_etcd.observation.value import MemberEvidence, Observation


def has_quorum(observed: Observation) -> bool:
    """Whether etcd has a quorum. Ready members that reject our login count, because checking a login takes a quorum."""
    denying = sum(member.denies_status and member.is_ready for member in observed.members)
    return observed.has_majority or denying >= observed.quorum


def is_election_open(observed: Observation) -> bool:
    """Whether enough pods exist to elect a leader, and etcd has none yet."""
    return not has_quorum(observed) and len(observed.pods) >= observed.quorum


def starting_pods(held_back: HeldBack, observed: Observation) -> list[str]:
    """Return the held-back pods that have been created, and in which etcd does not run yet."""
    created = [member for member in observed.members if member.pod and member.name in held_back.pods]
    return [member.name for member in created if not member.is_running]


def is_settled(held_back: HeldBack, observed: Observation) -> bool:
    """Whether waiting is over for the held-back members, and for the other running members with sound data."""
    running = [member for member in map(observed.member, held_back.sound) if member.is_running]
    return all(map(_is_settled, [*running, *map(observed.member, held_back.pods)]))


def _is_settled(member: MemberEvidence) -> bool:
    """Whether the member serves, and its pod is Ready, or cannot become Ready because of an alarm."""
    if member.status and alarms_in(member.status):
        return True
    return member.is_ready and bool(member.status or member.denies_status)
