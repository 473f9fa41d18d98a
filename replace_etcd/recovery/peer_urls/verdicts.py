"""The decisions that the update of peer URLs makes between its reads. No I/O.

If the volumes are copies, the original cluster may still run at the old URLs under the same member IDs. A follower
would forward `member update` to a leader there, so the update goes only to a leader in this StatefulSet.
"""

from collections.abc import Mapping

from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.models.errors import NotYet, PreconditionFailed
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import PeerUrlChange, Renaming


def own_leader(renaming: Renaming, following: Mapping[str, MemberStatus], stateful_set: str) -> str:
    """Return the leader's pod among the `following` pods. Raise if it is not there, or leads another cluster."""
    leader = next((pod for pod, status in following.items() if status.leader_id == status.member_id), None)
    if leader is None:
        raise NotYet(f"no pod of {stateful_set} has the leader")
    if following[leader].cluster_id != renaming.quorum_of:
        raise PreconditionFailed(f"{leader} leads another cluster by now, {following[leader].cluster_id}")
    return leader


def is_at_old_urls(change: PeerUrlChange, members: list[Member]) -> bool:
    """Whether the member is still listed as in the plan. Only then is the member updated."""
    return _listed_urls(change, members) == change.old


def must_be_at_new_urls(change: PeerUrlChange, members: list[Member]) -> None:
    """Raise if the member is not listed at its new peer URLs, as after somebody else has updated or removed it."""
    if (listed := _listed_urls(change, members)) != change.new:
        raise PreconditionFailed(f"member {change.member_id} is listed at {listed or 'no URL'} by now")


def _listed_urls(change: PeerUrlChange, members: list[Member]) -> str:
    """Return the member's peer URLs. The new URLs count in any order, because etcd sorts them."""
    urls = next((member.peer_urls for member in members if member.id == change.member_id), [])
    return change.new if set(urls) == set(change.new.split(",")) else ",".join(urls)
