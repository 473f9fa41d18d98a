"""The IDs that `snapshot restore` derives from the peer URLs and the token (etcd's package `membership`). No I/O."""

import hashlib

from replace_etcd.etcd.etcdctl import hexadecimal
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget


def member_id(target: RecoveryTarget, member: RecoveryMember) -> str:
    """The member's ID in the new cluster."""
    return hexadecimal(int.from_bytes(_of_member(target, member)))


def cluster_id(target: RecoveryTarget) -> str:
    """The ID of the new cluster. It differs from the old ID, so a member with old data is rejected."""
    members = sorted(_of_member(target, member) for member in target.members)
    return hexadecimal(int.from_bytes(_digest(b"".join(members))))


def initial_cluster(target: RecoveryTarget) -> str:
    """The value of `--initial-cluster`."""
    return ",".join(f"{each.name}={url}" for each in target.members for url in each.peer_url.split(","))


def _of_member(target: RecoveryTarget, member: RecoveryMember) -> bytes:
    return _digest("".join([*sorted(member.peer_url.split(",")), target.token]).encode())


def _digest(content: bytes) -> bytes:
    return hashlib.sha1(content, usedforsecurity=False).digest()[:8]
