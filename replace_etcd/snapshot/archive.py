"""Unpacks a snapshot in gzip or zstd, a tar archive, or both. The format is detected from the content, not the name."""

import asyncio
import gzip
import shutil
import tarfile
import tempfile
import zlib
from collections.abc import AsyncIterator
from compression import zstd
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import IO, cast

from replace_etcd.models.errors import SnapshotDamaged
from replace_etcd.models.in_words import size_in_words
from replace_etcd.settings import Settings
from replace_etcd.snapshot.file import MARGIN, size_of_database

LARGEST_UNPACKED = 16 * 2**30
"""Twice the largest database that etcd recommends. The limit covers all files of an archive together."""
CHUNK_BYTES = 2**20
_GZIP, _TAR = b"\x1f\x8b", b"ustar"
_ZSTD = (b"\x28\xb5\x2f\xfd", b"\x50\x2a\x4d\x18")  # pzstd begins with a skippable frame
_NOT_READ = {b"PK\x03\x04": "zip", b"\xfd7zXZ": "xz", b"BZh": "bzip2"}


@asynccontextmanager
async def unpacked(path: Path, settings: Settings) -> AsyncIterator[Path]:
    """Yield the path of the plain snapshot, a temporary file if it was packed; `SnapshotDamaged` if unpacking fails."""
    if not await asyncio.to_thread(_is_packed, path):
        yield path
        return
    with tempfile.NamedTemporaryFile(dir=settings.snapshot_dir, prefix=".unpacked-") as file:
        try:
            await asyncio.to_thread(_unpack, path, file)
        except (OSError, EOFError, zlib.error, zstd.ZstdError, tarfile.TarError) as error:
            raise SnapshotDamaged("it cannot be unpacked", said=str(error)) from error
        yield Path(file.name)


def _is_packed(path: Path) -> bool:
    with path.open("rb") as file:
        beginning = file.read(512)
    if tool := next((tool for magic, tool in _NOT_READ.items() if beginning.startswith(magic)), ""):
        raise SnapshotDamaged(f"it is compressed with {tool}: unpack it first")
    return beginning.startswith((_GZIP, *_ZSTD)) or beginning[257:].startswith(_TAR)


def _unpack(path: Path, target: IO[bytes]) -> None:
    with ExitStack() as stack:
        source: IO[bytes] = stack.enter_context(path.open("rb"))
        magic = _peek(source)
        if magic.startswith((_GZIP, *_ZSTD)):
            decompress = gzip.open if magic.startswith(_GZIP) else zstd.open
            source = cast("IO[bytes]", stack.enter_context(decompress(source)))
        if _peek(source)[257:].startswith(_TAR):
            _copy_from_archive(stack.enter_context(tarfile.open(fileobj=source, mode="r|")), target)
        else:
            _copy(source.read(CHUNK_BYTES), source, target)
        # gzip and zstd verify their checksum at the end of the stream, which lies behind the last file of an archive.
        while source.read(CHUNK_BYTES):
            _must_fit(source.tell())
    target.flush()


def _peek(source: IO[bytes]) -> bytes:
    beginning = source.read(512)
    source.seek(0)
    return beginning


def _copy_from_archive(archive: tarfile.TarFile, target: IO[bytes]) -> None:
    """Copy the archive's only snapshot to `target`. No name in the archive is used as a path."""
    names = list[str]()
    for member in archive:
        _must_fit(member.offset_data + member.size)
        source = archive.extractfile(member) if member.isfile() else None
        if source and size_of_database(beginning := source.read(CHUNK_BYTES)):
            if names:
                raise SnapshotDamaged(
                    f"it has several snapshots, {names[0]!r} and {member.name!r}: unpack one"
                )
            names.append(member.name)
            _copy(beginning, source, target)
    if not names:
        raise SnapshotDamaged("the archive has no file that is a snapshot of etcd")


def _copy(chunk: bytes, source: IO[bytes], target: IO[bytes]) -> None:
    if not (size := size_of_database(chunk)):
        raise SnapshotDamaged("it does not unpack to a snapshot of etcd")
    _must_fit(size)
    if size + MARGIN > (free := shutil.disk_usage(target.name).free):
        raise SnapshotDamaged(
            f"it unpacks to {size_in_words(size)}, but the snapshot directory has {size_in_words(free)} free"
        )
    while chunk:
        target.write(chunk)
        _must_fit(target.tell())
        chunk = source.read(CHUNK_BYTES)


def _must_fit(size: int) -> None:
    if size > LARGEST_UNPACKED:
        raise SnapshotDamaged(f"it unpacks to more than {LARGEST_UNPACKED // 2**30} GiB, which is the limit")
