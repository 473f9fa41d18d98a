"""Log files and databases for the tests of this folder."""

import struct

import google_crc32c

from replace_etcd.recovery.etcd_files import messages, wal
from replace_etcd.recovery.etcd_files.database import Database
from replace_etcd.recovery.etcd_files.replays import DataFiles

IDLE = "idle"
"""In place of a value: the empty entry with which a leader begins."""


def encoded(message, **fields):
    return getattr(messages, message)(**fields).SerializeToString()


def content_of(*records, cluster=1):
    """A record is (index, term), perhaps with a value; a commit index; a snapshot's fields; or None for damage."""
    content, checksum = b"", 0
    first = [(wal.CHECKSUM, b""), (wal.METADATA, encoded("Metadata", member_id=1, cluster_id=cluster))]
    for record in [*first, *map(record_of, records)]:
        kind, data = record or (wal.ENTRY, b"lost")
        checksum = google_crc32c.extend(checksum, data)
        framed = encoded("Record", kind=kind, checksum=checksum, data=data)
        frame = struct.pack("<Q", wal._frame(len(framed))) + framed + bytes(-len(framed) % 8)
        content += frame if record else frame.replace(b"lost", b"LOST")
    return content


def record_of(record):
    if isinstance(record, dict):
        return wal.SNAPSHOT, encoded("Snapshot", **record)
    if isinstance(record, tuple):
        index, term, *value = record
        put = encoded("Request", put=encoded("Put", key=b"key", value=repr(value or index).encode()))
        request = b"" if value == [IDLE] else put
        return wal.ENTRY, encoded("Entry", changes_members=0, term=term, index=index, request=request)
    return record and (wal.STATE, encoded("HardState", term=1, vote=0, commit=record))


def log_of(name, content, file=wal.FIRST_FILE):
    log = wal.Log(name)
    log.add(file, content + bytes(8))
    log.is_truncated = False  # the zeros that etcd preallocates would only take time
    return log


def volume(name, *records, database=None, cluster=1, original=None):
    """`database` is an index and a term; `original` has the records of the file before etcd cut it."""
    files = DataFiles(name, log_of(name, content_of(*records, cluster=cluster)))
    files.databases = [Database(name, None, None, False, *database, compacted=2)] if database else []
    if original:
        files.originals = [log_of(name, content_of(*original), wal.FIRST_FILE + wal.ORIGINAL)]
        files.log.is_truncated = True
    return files
