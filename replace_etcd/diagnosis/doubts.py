"""Finds what is known against a member that serves: it is not Ready, lags, has a slow disk, or restarts. No I/O.

Such a member has not failed, and a replacement would not cure it. But its cluster is not healthy either.
"""

from datetime import datetime, timedelta

from replace_etcd.diagnosis.etcd_log import slow_syncs
from replace_etcd.diagnosis.quoting import quoted
from replace_etcd.models.etcd_diagnosis import Doubt
from replace_etcd.observation.replica import RECENTLY
from replace_etcd.observation.value import MemberEvidence, Observation

UNREADY_FOR = timedelta(seconds=30)
"""A pod that has just started needs some periods of its probe."""
LAG = 5000
"""With more committed entries than this waiting to be applied, etcd itself rejects writes."""
SLOW_SYNCS = 3
RESTARTS = 3


def doubts_about(observed: Observation) -> list[Doubt]:
    """Return each member against which something is known, with the evidence."""
    newest = max((status.raft_index for status in observed.statuses.values()), default=0)
    doubts = []
    for member in observed.members:
        found = (
            _awaits_hand_over(member) or _not_ready(member, observed.now),
            _lags(member, newest),
            _slow_disk(member),
            _restarts(member, observed.now),
        )
        if member.status and any(found):
            doubts.append(Doubt(pod=member.name, finding=", and ".join(filter(None, found))))
    return doubts


def _awaits_hand_over(member: MemberEvidence) -> str:
    return f"runs in Pod {member.runs_in} until its replacement is finished" if member.learner_pod else ""


def _not_ready(member: MemberEvidence, now: datetime) -> str:
    conditions = ((member.pod or {}).get("status") or {}).get("conditions") or []
    unready = (each for each in conditions if (each["type"], each["status"]) == ("Ready", "False"))
    since = next((each.get("lastTransitionTime") for each in unready), None)
    is_lasting = since and now - datetime.fromisoformat(since) > UNREADY_FOR
    return f"is not Ready since {since}" if is_lasting else ""


def _lags(member: MemberEvidence, newest: int) -> str:
    behind = newest - (member.status.raft_applied_index or member.status.raft_index) if member.status else 0
    return f"is {behind} Raft entries behind" if behind > LAG else ""


def has_slow_disk(member: MemberEvidence) -> bool:
    """Whether the member's log, or that of its previous run, shows a slow disk."""
    return any(len(slow_syncs(log)) >= SLOW_SYNCS for log in (member.logs.current, member.logs.previous))


def _slow_disk(member: MemberEvidence) -> str:
    lines = slow_syncs(member.logs.current)
    return f"has a slow disk ({quoted(lines[-1])}, {len(lines)} times)" if len(lines) >= SLOW_SYNCS else ""


def _restarts(member: MemberEvidence, now: datetime) -> str:
    status = member.container_status
    ended = (status.get("lastState") or {}).get("terminated") or {}
    count, at = status.get("restartCount", 0), ended.get("finishedAt")
    if count < RESTARTS or not at or now - datetime.fromisoformat(at) > RECENTLY:
        return ""
    how = f"{ended.get('reason', 'ended')}, exit code {ended.get('exitCode')}"
    return f"has restarted {count} times, last at {at} ({how})"
