"""The IDs that `snapshot restore` derives from the peer URLs and the token. No I/O."""

from replace_etcd.etcd.first_ids import first_cluster_id, first_member_id
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget


def member_id(target: RecoveryTarget, member: RecoveryMember) -> str:
    """The member's ID in the new cluster."""
    return first_member_id(member.peer_url.split(","), target.token)


def cluster_id(target: RecoveryTarget) -> str:
    """The ID of the new cluster. It differs from the old ID, so a member with old data is rejected."""
    return first_cluster_id(member_id(target, member) for member in target.members)


def initial_cluster(target: RecoveryTarget) -> str:
    """The value of `--initial-cluster`."""
    return ",".join(f"{each.name}={url}" for each in target.members for url in each.peer_url.split(","))
