"""The answers of members, from the traits of each member."""

from replace_etcd.etcd.etcdctl import NOBODY, CommandOutcome, MemberStatus
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.etcd.serving import Serving
from replace_etcd.models.errors import CommandFailed
from replace_etcd.models.plan import Member

DENIALS = {"denies": "etcdserver: permission denied", "rejects": "etcdserver: authentication failed"}


def serving_of(members):
    statuses = {
        name: MemberStatus(
            member_id=f"id-of-{name}",
            cluster_id="c",
            version="3.6.0",
            leader_id=NOBODY if "leaderless" in traits else "id-of-etcd-0",
            raft_index=9,
            raft_applied_index=1 if "lagging" in traits else 9,
            learner="learner" in traits,
            errors=["memberID:1 alarm:NOSPACE"] if "alarm" in traits else [],
        )
        for name, traits in members.items()
        if traits.isdisjoint({"silent", "down", *DENIALS})
    }
    denied = {
        name: CommandOutcome(error=CommandFailed("etcdctl", 1, DENIALS[trait]))
        for name, traits in members.items()
        for trait in traits & DENIALS.keys()
    }
    following = {name: status for name, status in statuses.items() if status.leader_id != NOBODY}
    listed = [
        Member(
            id=f"id-of-{name}",
            name="other" if "renamed" in traits else name,
            peer_urls=[],
            client_urls=[],
            learner=False,
        )
        for name, traits in members.items()
        if following and traits.isdisjoint({"learner", "removed"})
    ]
    return Serving(ClusterHealth(statuses, denied), following, listed)
