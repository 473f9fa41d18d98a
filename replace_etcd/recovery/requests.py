"""Reads and writes the requests in etcd's log (`InternalRaftRequest`). No I/O.

A log has requests, not their effects: only one branch of a transaction runs, and any request may fail.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from replace_etcd.recovery.protobuf import field, fields_in, fields_of, message

_RANGE, _PUT, _TRANSACTION, _COMPACTION, _LEASE_GRANT, _ALARM, _LEASE_CHECKPOINT = 3, 4, 6, 7, 8, 10, 11
_DELETION = 5
_HEADER = 100
"""Every v3 request has a header."""
_AUTH_ENABLE, _AUTH_DISABLE, _AUTHENTICATE, _AUTH_STATUS = 1000, 1011, 1012, 1013
_CLUSTER_VERSION = 1300
_OF_CLUSTER = {_CLUSTER_VERSION, 1301, 1302, 9900}
_WITHOUT_DATA = {_RANGE, _COMPACTION, _ALARM, _LEASE_CHECKPOINT, _AUTHENTICATE, _AUTH_STATUS}
_BEGINNINGS_OF_PUTS = (field(_PUT, b"")[:1], field(_TRANSACTION, b"")[:1])
_BEGINNING_OF_GRANT = field(_LEASE_GRANT, b"")[:1]
YEAR_SECONDS = 365 * 24 * 3600
VERSION_WITHOUT_STORED_CHECKPOINTS = b"3.5.0"


class Put(NamedTuple):
    """A put that a request asks for."""

    key: bytes
    value: bytes
    is_unconditional: bool
    """Whether only authentication or an alarm could reject it: it has no condition, lease or option."""
    keeps_value: bool


def may_put(request: bytes) -> bool:
    """Whether a request is a put or a transaction."""
    return request[:1] in _BEGINNINGS_OF_PUTS


def is_replayed(request: bytes) -> bool:
    """Whether a request is of the v3 API. Others change the members, which a restore replaces, or v2 keys."""
    if may_put(request):
        return True
    parts = fields_of(request)[1]
    return _HEADER in parts and not _OF_CLUSTER & parts.keys()


def is_write(request: bytes) -> bool:
    """Whether a request may change keys, leases or users."""
    return may_put(request) or (is_replayed(request) and not _WITHOUT_DATA & fields_of(request)[1].keys())


def changes_admission(request: bytes) -> bool:
    """Whether a request may turn authentication or an alarm on or off. Action 0 only lists the alarms."""
    parts = {} if may_put(request) else fields_of(request)[1]
    changes_alarm = bool(fields_of(parts.get(_ALARM, b""))[0].get(1))
    return changes_alarm or bool({_AUTH_ENABLE, _AUTH_DISABLE} & parts.keys())


def puts_in(request: bytes) -> Iterator[Put]:
    """Yield the puts of a request, those of both branches of a transaction included."""
    is_plain = request[:1] == _BEGINNINGS_OF_PUTS[0]
    for part in _operations(request, _PUT, 2):
        options, strings = fields_of(part)
        has_options = bool(options.keys() - {4})  # asking for the previous value changes nothing
        yield Put(
            strings.get(1, b""), strings.get(2, b""), is_plain and not has_options, bool(options.get(5))
        )


class Deletion(NamedTuple):
    """A deletion that a request asks for. Without `end` it is of one key, and a zero byte is no upper limit."""

    key: bytes
    end: bytes

    def among(self, keys: set[bytes]) -> set[bytes]:
        """Return those of the keys that the deletion covers."""
        if not self.end:
            return keys & {self.key}
        return {key for key in keys if self.key <= key and (key < self.end or self.end == b"\0")}


def deletions_in(request: bytes) -> Iterator[Deletion]:
    """Yield the deletions of a request, those of both branches of a transaction included."""
    for part in _operations(request, _DELETION, 3):
        strings = fields_of(part)[1]
        yield Deletion(strings.get(1, b""), strings.get(2, b""))


def _operations(
    request: bytes, kind: int, kind_inside: int, transaction: int = _TRANSACTION
) -> Iterator[bytes]:
    """An operation in a transaction has other field numbers than a request."""
    for number, part in fields_in(request):
        if number == kind and isinstance(part, bytes):
            yield part
        elif number == transaction and isinstance(part, bytes):
            for branch, operation in fields_in(part):
                if branch in (2, 3) and isinstance(operation, bytes):
                    yield from _operations(operation, kind_inside, kind_inside, 4)


def granted_leases(request: bytes) -> list[int]:
    """Return the ID of the lease that a request grants, if any. etcd fills in the ID before it logs the request."""
    if request[:1] != _BEGINNING_OF_GRANT:
        return []
    return [fields_of(fields_of(request)[1][_LEASE_GRANT])[0].get(2, 0)]


def suspending_leases(leases: Collection[int], cluster_version: bytes) -> list[bytes]:
    """Return requests after which these leases do not expire in this process, and which leave nothing in the data.

    A checkpoint sets the time that a lease has left. etcd stores that time only in a cluster of version 3.6 or later,
    so such a cluster has version 3.5 for the one request.
    """
    if not leases:
        return []
    checkpoints = b"".join(field(1, message(lease, YEAR_SECONDS)) for lease in leases)
    suspension = _request(_LEASE_CHECKPOINT, checkpoints)
    if not cluster_version or cluster_version.startswith((b"3.4.", b"3.5.")):
        return [suspension]
    lower = _request(_CLUSTER_VERSION, message(VERSION_WITHOUT_STORED_CHECKPOINTS))
    return [lower, suspension, _request(_CLUSTER_VERSION, message(cluster_version))]


def _request(kind: int, body: bytes) -> bytes:
    return field(kind, body) + field(_HEADER, message(1))
