"""Finds the members that form the majority, and the members that answer but disagree with it. Does no I/O.

Only a majority that follows one leader is authoritative. A member outside the majority, or with different data, counts
as failed even if it reports itself as healthy.
"""

from collections import Counter
from collections.abc import Hashable, Mapping

from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.process import why_without_leader
from replace_etcd.etcd.etcdctl import CORRUPT, MemberStatus
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.observation.value import MemberEvidence, Observation

Statuses = Mapping[str, MemberStatus]


def why_outside(member: MemberEvidence, status: MemberStatus, majority: Statuses) -> Finding:
    """Return why a member that answers does not follow the leader of the majority."""
    if not majority:
        return why_without_leader(member)
    theirs = next(iter(majority.values()))
    leads_itself = status.leader_id == status.member_id
    if status.cluster_id == theirs.cluster_id and not leads_itself:
        return why_without_leader(member)
    if status.cluster_id != theirs.cluster_id:
        text = f"belongs to another cluster ({status.cluster_id}, while the majority has {theirs.cluster_id})"
    else:
        text = "leads a cluster of its own, as after --force-new-cluster"
    revision = max(each.revision for each in majority.values())
    if status.revision > revision:
        # The others may have been wiped, and have formed a new, empty cluster: then this is the only copy of the data.
        return Finding(
            Cause.NEWER_DATA, f"{text}, and has more data (revision {status.revision}, not {revision})"
        )
    return Finding(
        Cause.OTHER_CLUSTER, f"{text}; the majority does not have the data that clients wrote to this member"
    )


def members_with_wrong_data(observed: Observation, majority: Statuses) -> dict[str, Finding]:
    """Return, by pod, the voters whose data differs from the majority's data, or that have a CORRUPT alarm."""
    needed = observed.quorum
    fingerprints, measure = _fingerprints(observed, majority)
    alarmed = {alarm.member_id for alarm in observed.majority.alarms or [] if alarm.alarm == CORRUPT}
    if len(set(fingerprints.values())) > 1:
        usual, count = Counter(fingerprints.values()).most_common(1)[0]
        versions = {majority[pod].version for pod, own in fingerprints.items() if own == usual}
        alarm = ", alarm CORRUPT" if alarmed else ""
        return {
            pod: Finding(
                Cause.DIFFERENT_DATA,
                f"has other data than the majority ({measure} {own}, not {usual}{alarm})",
            )
            for pod, own in fingerprints.items()
            # Hashes are comparable only within one etcd version, because releases differ in which data they hash.
            if own != usual and count >= needed and majority[pod].version in versions
        }
    named = [pod for pod, status in majority.items() if status.member_id in alarmed]
    if len(named) != 1 or len(majority) - 1 < needed:
        return {}
    text = "has a CORRUPT alarm, which makes etcd refuse reads and writes"
    return {named[0]: Finding(Cause.DIFFERENT_DATA, text)}


def have_different_data(observed: Observation, pods: Statuses) -> bool:
    """Whether these members are known to disagree about the data."""
    return len(set(_fingerprints(observed, pods)[0].values())) > 1


def _fingerprints(observed: Observation, statuses: Statuses) -> tuple[dict[str, Hashable], str]:
    """Return, by pod, a value that is equal for equal data, and the name of that value: "hashkv" or "revision".

    A member that has lost its newest writes cannot compute a hash at the other members' revision. The revisions are
    compared in that case, because members that have applied the same Raft entries must have the same revision.
    """
    if hashes := observed.majority.hashes:
        return {pod: f"{hashes[pod].hash:x}" for pod in statuses if pod in hashes}, "hashkv"
    voters = {pod: status for pod, status in statuses.items() if not status.learner}
    was_tried = bool(observed.majority.why_no_hashes)
    if was_tried and len({status.raft_applied_index for status in voters.values()}) == 1:
        return {pod: status.revision for pod, status in voters.items()}, "revision"
    return {}, ""
