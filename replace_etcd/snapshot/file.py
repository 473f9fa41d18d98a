"""The file format of an etcd snapshot, and the free space that a snapshot needs. No I/O here.

etcd appends the SHA-256 of the database to the file. So a file that is 32 bytes longer than a whole number of sectors
contains its own checksum (`hasChecksum` in
https://github.com/etcd-io/etcd/blob/release-3.5/etcdutl/snapshot/v3_snapshot.go).
"""

import hashlib
import re
import struct

SECTOR = 512
DIGEST = hashlib.sha256().digest_size
MARGIN = 64 * 2**20
_META = struct.Struct("<16xI4xI28xQ")
"""Each of bbolt's first two pages: its magic number, the size of a page, and the number of pages."""
_MAGIC = 0xED0CDAED
_FREE = re.compile(r"\s\d+\s+\d+\s+(?P<free>\d+)\s+(?:\d+%|-)\s")


def size_of_database(beginning: bytes) -> int:
    """Return the least size of a database that begins with these bytes; 0 if they are not those of a database."""
    magic, page_size, pages = _META.unpack_from(beginning.ljust(_META.size))
    if magic != _MAGIC:
        return 0
    # Either of the two pages may be the newer one.
    magic, _, other = _META.unpack_from(beginning[page_size:].ljust(_META.size))
    return int(page_size * max(pages, other if magic == _MAGIC else 0))


class TrailingChecksum:
    """Checks a snapshot while it is received, in chunks of any size; it keeps only the last 32 bytes."""

    def __init__(self) -> None:
        self.size = 0
        self._content = hashlib.sha256()
        self._tail = b""

    def feed(self, chunk: bytes) -> None:
        """Add the next chunk of the file to the checksum."""
        self.size += len(chunk)
        pending = self._tail + chunk
        self._content.update(memoryview(pending)[:-DIGEST])
        self._tail = pending[-DIGEST:]

    @property
    def is_present(self) -> bool:
        """Whether the size is that of a file with a checksum."""
        return self.size > DIGEST and self.size % SECTOR == DIGEST

    @property
    def is_valid(self) -> bool:
        """Whether the last 32 bytes are the SHA-256 of all preceding bytes."""
        return self.is_present and self._tail == self._content.digest()

    @property
    def sha256(self) -> str:
        """The SHA-256 of the whole file, as `sha256sum` prints it."""
        whole = self._content.copy()
        whole.update(self._tail)
        return whole.hexdigest()

    @property
    def appended(self) -> str:
        """The checksum that etcd appended."""
        return self._tail.hex()


def space_needed(db_size: int) -> int:
    """Return the free bytes that a snapshot needs; the database grows while it is taken."""
    return db_size + db_size // 10 + MARGIN


def free_bytes(df: str) -> int:
    """Read the output of `df -Pk` for one file system (POSIX: one line below the heading, in blocks of 1024 bytes)."""
    found = _FREE.search((df.splitlines() or [""])[-1])
    if found is None:
        raise ValueError(f"unexpected output of df -Pk: {df!r}")
    return int(found["free"]) * 1024


def mebibytes(size: int) -> str:
    """Format a size in bytes as MiB; below 1 MiB, as KiB."""
    return f"{size / 2**20:.1f} MiB" if size >= 2**20 else f"{size // 1024} KiB"
