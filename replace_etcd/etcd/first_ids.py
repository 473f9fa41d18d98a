"""Computes the IDs of a new or restored cluster and its first members, as etcd's package `membership` does."""

import hashlib
from collections.abc import Iterable

from replace_etcd.etcd.etcdctl import hexadecimal

DEFAULT_TOKEN = "etcd-cluster"  # noqa: S105 - etcd's default of --initial-cluster-token


def first_member_id(peer_urls: Iterable[str], token: str) -> str:
    """Return the ID of a member that founds a cluster. A member that is added later gets another ID."""
    return _digest("".join([*sorted(peer_urls), token]).encode())


def first_cluster_id(member_ids: Iterable[str]) -> str:
    """Return the ID of a cluster with these founding members. Later changes of membership do not alter it."""
    return _digest(b"".join(sorted(int(each, 16).to_bytes(8) for each in member_ids)))


def _digest(content: bytes) -> str:
    return hexadecimal(int.from_bytes(hashlib.sha1(content, usedforsecurity=False).digest()[:8]))
