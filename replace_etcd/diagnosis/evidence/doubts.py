"""Finds what is known against a member that serves: it is not Ready, lags, has a slow disk, or restarts. No I/O.

Such a member has not failed, and a replacement would not cure it. But its cluster is not healthy either.
"""

from datetime import datetime, timedelta
from typing import NamedTuple

from replace_etcd.diagnosis.evidence.etcd_log import slow_syncs
from replace_etcd.diagnosis.evidence.quoting import quoted
from replace_etcd.diagnosis.evidence.readiness import why_not_ready
from replace_etcd.diagnosis.evidence.slowness import Slowness, slow_members
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.etcd_diagnosis import Doubt
from replace_etcd.models.failure import Failure
from replace_etcd.observation.replica import RECENTLY
from replace_etcd.observation.value import MemberEvidence, Observation

LAG = 5000
"""With more committed entries than this waiting to be applied, etcd itself rejects writes."""
SLOW_SYNCS = 3
RESTARTS = 3
FIRST_STARTS = timedelta(minutes=2)
"""A chart's start script may exit several times until the name of its new pod resolves."""


class Suspicion(NamedTuple):
    """The doubts about one member: `text` follows the pod's name, and `parts` has the evidence in separate fields."""

    text: str
    parts: Failure


Sign = tuple[str, str] | None
"""A clause, and its evidence."""


def doubts_about(observed: Observation) -> list[Doubt]:
    """Return each member against which something is known, with the evidence."""
    return [Doubt(pod=pod, finding=each.text) for pod, each in suspicions_about(observed).items()]


def suspicions_about(observed: Observation) -> dict[str, Suspicion]:
    """Return the doubts by pod. A slow disk explains the other signs, so `parts` then has only the slow disk."""
    newest = max((status.raft_index for status in observed.statuses.values()), default=0)
    suspicions = {}
    for member in observed.members:
        unready, slow = _awaits_hand_over(member) or _not_ready(member, observed.now), _slow_disk(member)
        signs = [*filter(None, (unready, _lags(member, newest), slow, _restarts(member, observed.now)))]
        if member.status and signs:
            text = ", and ".join(
                f"{clause} ({evidence})" if evidence else clause for clause, evidence in signs
            )
            clauses, evidence = zip(*([slow] if slow else signs), strict=True)
            suspicions[member.name] = Suspicion(
                text, Failure(cause=", and ".join(clauses), findings=[*filter(None, evidence)])
            )
    return suspicions


def unexplained_slowness(observed: Observation) -> dict[str, Slowness]:
    """Return the members that serve slowly, except those whose slow disk explains that."""
    slow = slow_members(observed)
    return {pod: slowness for pod, slowness in slow.items() if not has_slow_disk(observed.member(pod))}


def _awaits_hand_over(member: MemberEvidence) -> Sign:
    return (
        (f"runs in Pod {member.runs_in} until its replacement is finished", "")
        if member.learner_pod
        else None
    )


def _not_ready(member: MemberEvidence, now: datetime) -> Sign:
    unready = why_not_ready(member, now)
    return (unready.clause, "; ".join(unready.evidence)) if unready else None


def _lags(member: MemberEvidence, newest: int) -> Sign:
    behind = newest - (member.status.raft_applied_index or member.status.raft_index) if member.status else 0
    return (f"is {behind} Raft entries behind", "") if behind > LAG else None


def has_slow_disk(member: MemberEvidence) -> bool:
    """Whether the member's log, or that of its previous run, shows a slow disk."""
    return any(len(slow_syncs(log)) >= SLOW_SYNCS for log in (member.logs.current, member.logs.previous))


def _slow_disk(member: MemberEvidence) -> Sign:
    lines = slow_syncs(member.logs.current)
    return (
        ("has a slow disk", f"{quoted(lines[-1])}, {len(lines)} times") if len(lines) >= SLOW_SYNCS else None
    )


def has_restarted_lately(member: MemberEvidence, now: datetime) -> bool:
    """Whether etcd's container keeps restarting. Restarts count only if the last one was recent."""
    return _restarts(member, now) is not None


def _restarts(member: MemberEvidence, now: datetime) -> Sign:
    status = member.container_status
    ended = status.previous_termination
    count, at = status.restarts, ended.finished_at
    if count < RESTARTS or not at or now - at > RECENTLY:
        return None
    created = (member.pod or Pod()).created_at
    is_of_start = created and at - created < FIRST_STARTS
    # When a probe ends etcd, the exit code is 0 or that of a signal.
    has_given_up = 0 < (ended.exit_code or 0) < 128 and ended.reason != "OOMKilled"
    if is_of_start and has_given_up:
        return None
    how = f"{ended.reason or 'ended'}, exit code {ended.exit_code}"
    return f"has restarted {count} times, last at {ended.finish_timestamp}", how
