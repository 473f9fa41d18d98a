"""The IDs that `snapshot restore` derives from the peer URLs and the token. No I/O.

The derivation is deterministic, so a recovery knows the IDs of the restored cluster in advance, and can tell restored
members and data from those of the old cluster.
"""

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
    return ",".join(f"{member.name}={url}" for member in target.members for url in member.peer_url.split(","))
