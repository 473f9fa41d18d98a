"""Recognises a cluster that most of its members have left, as by a preStop hook that removes them; no I/O.

The rest is no majority of the pods, but it is the whole member list: it has a quorum and serves every acknowledged
write. To call that a lost quorum would send people to a restore, which loses writes.
"""

from collections.abc import Mapping

from replace_etcd.diagnosis.evidence import Evidence
from replace_etcd.etcd.etcdctl import NOBODY, MemberStatus
from replace_etcd.etcd.quorum import quorum
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis, Problem
from replace_etcd.models.way_out import WayOut

WHICH_DATA = (
    "restore nothing. If the remaining members were started anew or with --force-new-cluster, first make sure that"
    " they have the right data"
)
ADD_AGAIN = (
    f"{WHICH_DATA}. Then add the members again as learners, one at a time; `replace-etcd plan` says how"
)


def pods_that_left(evidence: Evidence, following: Mapping[str, MemberStatus]) -> list[str]:
    """Return the pods without a vote, if the voters are no majority of the pods and all of them answer; else none.

    A pod that follows another leader may have the real data, and the member list that was read may be the wrong one.
    """
    voting = {pod: status.member_id for pod, status in following.items() if not status.learner}
    listed = {member.id for member in evidence.majority.members or [] if not member.learner}
    others = [status for pod, status in evidence.statuses.items() if pod not in following]
    is_whole = bool(listed) and listed == set(voting.values())
    if not is_whole or len(listed) >= quorum(len(evidence.members)):
        return []
    if any(status.leader_id != NOBODY for status in others):
        return []
    return [member.name for member in evidence.members if member.name not in voting]


def after_members_left(evidence: Evidence, left: list[str]) -> EtcdDiagnosis:
    """Return the diagnosis of a cluster that these pods' members have left."""
    rest = ", ".join(member.name for member in evidence.members if member.name not in left)
    summary = (
        f"{', '.join(left)} are no voting members of the cluster. Its only voters run in {rest}, have a quorum, and"
        " accept writes. A replacement needs a majority of the pods, so it does not cure this yet."
    )
    failed = [
        MemberDiagnosis(pod=pod, cause=Cause.REMOVED, finding="has no voting member in the cluster")
        for pod in left
    ]
    return EtcdDiagnosis(
        cure=Cure.REPAIR,
        summary=summary,
        failed=failed,
        way_out=WayOut(sentence=ADD_AGAIN),
        problem=Problem.MEMBERS_LEFT,
    )
