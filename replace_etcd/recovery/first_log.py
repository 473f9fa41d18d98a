"""Writes and reads the beginning of etcd's write-ahead log, which names the member and its cluster; no I/O.

An etcd without a log joins only if `--initial-cluster` names exactly the listed members and the state is `existing`,
which no pod template says while several members are missing. An etcd with a log ignores both options. So a learner gets
the log that etcd itself writes first, before it has heard from a leader; the leader then sends it everything else.

The format is that of `wal.Create` in etcd's `server/storage/wal`, and is the same from 3.4 to 3.7.
"""

import re
import struct

FILE = f"{0:016x}-{0:016x}.wal"
_METADATA, _CHECKSUM, _SNAPSHOT = 1, 4, 5
_CASTAGNOLI = 0x82F63B78
_VARINT = rb"[\x80-\xff]{0,9}[\x00-\x7f]"
_IDS = re.compile(rb"\x08\x01\x10%b\x1a.\x08%b\x10(%b)" % (_VARINT, _VARINT, _VARINT), re.DOTALL)


def first_log(member_id: str, cluster_id: str) -> bytes:
    """Return the log of a member that has no entry yet, and has never voted."""
    records = {
        _CHECKSUM: b"",
        _METADATA: _numbers(int(member_id, 16), int(cluster_id, 16)),
        _SNAPSHOT: _numbers(0, 0),
    }
    log, covered = b"", b""
    for kind, data in records.items():
        covered += data
        record = _numbers(kind, _crc32c(covered)) + (b"\x1a" + _varint(len(data)) + data if data else b"")
        padding = -len(record) % 8
        log += struct.pack("<Q", len(record) | (padding and 0x80 | padding) << 56) + record + bytes(padding)
    return log


def cluster_id_in(beginning: bytes) -> str:
    """Return the cluster ID in the first bytes of any file of a log; empty if they are damaged."""
    found = _IDS.search(beginning)
    return f"{sum((byte & 0x7F) << 7 * place for place, byte in enumerate(found[1])):x}" if found else ""


def _numbers(first: int, second: int) -> bytes:
    """Encode the protobuf fields 1 and 2."""
    return b"\x08" + _varint(first) + b"\x10" + _varint(second)


def _varint(number: int) -> bytes:
    return bytes([number & 0x7F | 0x80]) + _varint(number >> 7) if number > 0x7F else bytes([number])


def _crc32c(data: bytes) -> int:
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ (_CASTAGNOLI if value & 1 else 0)
    return value ^ 0xFFFFFFFF
