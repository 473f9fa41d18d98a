"""Recognises a cluster that most of its members have left, as by a preStop hook that removes them; no I/O.

The rest is no majority of the pods, but it is the whole member list: it has a quorum and serves every acknowledged
write. To call that a lost quorum would send people to a restore, which loses writes.
"""

from collections.abc import Mapping

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.evidence import Evidence
from replace_etcd.etcd.etcdctl import NOBODY, MemberStatus
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.shapes.known_shapes import accepts_learners
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis, Problem
from replace_etcd.models.plan import Member
from replace_etcd.models.way_out import WayOut

WHICH_DATA = (
    "restore nothing. If the remaining members were started anew or with --force-new-cluster, first make sure that"
    " they have the right data"
)
ADD_AGAIN = (
    f"{WHICH_DATA}. Then add the members again as learners, one at a time; `replace-etcd plan` says how"
)


def pods_without_vote(
    evidence: Evidence, following: Mapping[str, MemberStatus], listed: list[Member]
) -> list[str]:
    """Return the pods without a voter, if every voter that has ever started answers; else none.

    A pod that follows another leader may have the real data, and the member list that was read may be the wrong one.
    """
    voting = {pod: status.member_id for pod, status in following.items() if not status.learner}
    voters = {member.id for member in listed if member.started and not member.learner}
    others = [status for pod, status in evidence.statuses.items() if pod not in following]
    if not voters or voters != set(voting.values()) or any(status.leader_id != NOBODY for status in others):
        return []
    return [member.name for member in evidence.members if member.name not in voting]


def pods_that_left(evidence: Evidence, following: Mapping[str, MemberStatus]) -> list[str]:
    """Return the pods without a voter, if so many have none that a replacement cannot add them."""
    left, pods = (
        pods_without_vote(evidence, following, evidence.majority.members or []),
        len(evidence.members),
    )
    return left if pods - len(left) < quorum(pods) else []


def recovery_adds_members(stateful_set: Object, container: Object) -> bool:
    """Whether `recover` can add members: a learner's data must outlive its pod, and nothing else may add that pod."""
    return bool(stateful_set["spec"].get("volumeClaimTemplates")) and accepts_learners(
        stateful_set, container
    )


def add_by_recovery(stateful_set: Object) -> WayOut:
    """Return the remedy for members that have left. The recovery compares the data on their volumes first."""
    namespace, name = stateful_set["metadata"]["namespace"], stateful_set["metadata"]["name"]
    return WayOut(
        sentence="restore nothing. A recovery checks that no volume has newer data, and adds the members as learners",
        commands=[f"replace-etcd recover --user-cluster {namespace} --stateful-set {name}"],
    )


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
    by_recovery = recovery_adds_members(
        evidence.stateful_set, evidence.container or {"name": evidence.members[0].container}
    )
    return EtcdDiagnosis(
        cure=Cure.REPAIR,
        summary=summary,
        failed=failed,
        way_out=add_by_recovery(evidence.stateful_set) if by_recovery else WayOut(sentence=ADD_AGAIN),
        problem=Problem.MEMBERS_LEFT,
    )
