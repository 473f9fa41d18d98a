"""Fetches from the volumes what `history` needs to know, and builds the data directory of a way in a recovery Pod.

The directory is a restored snapshot whose log continues with the way's entries. So etcd itself applies them, whichever
volumes they come from, and the copy has no peers.
"""

import asyncio
import posixpath
import zlib
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from itertools import pairwise

import google_crc32c

from replace_etcd.errors import CommandFailed, NotYet
from replace_etcd.recovery import database, wal
from replace_etcd.recovery.history import Files, Part, Way
from replace_etcd.recovery.volume import MemberVolume
from replace_etcd.runtime.gather import gather

LARGEST_LOG_FILE = 2**28
BATCH_BYTES = 2**23
LARGEST_ENTRY = 2**25
READINGS, META_BYTES = 3, 2 * 4096
DISK_ERRORS = (
    "input/output error",
    "i/o error",
    "structure needs cleaning",
    "stale file handle",
    "bad message",
)
LIST = r"""
for file in "$data"/member/snap/db "$data"/member/snap/*.snap.db "$log"/*.wal; do
  [ ! -f "$file" ] || [ ! -s "$file" ] || echo "$(stat -L -c '%s %Y' "$file") ${file##*/}"
done
! grep -qs '"Path":"/1/' "$data"/member/snap/*.snap || echo 0 0 v2
"""
# The last file of a log is mostly zeros.
FETCH = r"""
if command -v gzip >/dev/null; then printf z; gzip -1 <"$log/$1"; else printf -; cat "$log/$1"; fi
"""
# $1 the file, $2 its copy, $3 the size of a page; for the previous state, $4 the number of the newer meta page.
# Every transaction ends with a meta page, so the copy is whole if both pages have stayed the same.
COPY_DATABASE = r"""
metas() { head -c $(($3 * 2)) "$1" | md5sum; }
for _ in 1 2 3 4 5; do
  before=$(metas "$@")
  cp "$1" "$2"
  [ "$before" = "$(metas "$@")" ] || continue
  chmod a+r "$2"
  [ $# = 3 ] || dd if=/dev/zero of="$2" bs="$3" seek="$4" count=1 conv=notrunc 2>/dev/null
  echo whole
  break
done
"""


async def read_files(
    volumes: Sequence[MemberVolume], snapshots: Mapping[str, str], *, whole: bool = False
) -> list[Files]:
    """Read each volume; a member with one of the `snapshots` has that file as its database.

    Unless the logs are wanted `whole`, their files are read from the oldest index of any database on.
    """
    found = await gather(*(read_databases(each, snapshots.get(each.member.pod)) for each in volumes))
    databases = [each for files, _ in found for each in files.databases]
    oldest = 0 if whole else min((each.index for each in databases), default=0)
    one_at_a_time = asyncio.Lock()  # a file takes 64 MB of memory

    async def read_log(volume: MemberVolume, files: Files, names: list[str]) -> None:
        files.log.applied = {each.index for each in databases}
        skipped = _applied_files(names, oldest)
        files.skips_files = skipped > 0
        for name in names[skipped:]:
            try:
                packed = await volume.fetch(f"reading {name}", FETCH, name, limit=LARGEST_LOG_FILE)
            except CommandFailed as error:
                files.problem = _of_the_disk(error)
                continue
            async with one_at_a_time:
                await asyncio.to_thread(_add, files.log, name, packed)

    await gather(*(read_log(volume, *each) for volume, each in zip(volumes, found, strict=True)))
    return [files for files, _ in found]


def _applied_files(names: Sequence[str], index: int) -> int:
    """Count the first files that end so long before an index that no checked value of a database is in them."""
    count, share = 0, wal.SEGMENT_BYTES // (2 * database.CHECKED_BYTES)
    for first, end in pairwise(int(name[17:33], 16) for name in names):
        if end + min(wal.CHECKED_ENTRIES, (end - first) // share) > index:
            break
        count += 1
    return count


def _of_the_disk(error: CommandFailed) -> str:
    """Return an error of the disk. Any other error is raised: a volume is never given up on a guess."""
    if not any(words in str(error).lower() for words in DISK_ERRORS):
        raise error
    return str(error)


def _add(log: wal.Log, name: str, packed: bytes) -> None:
    unpack = partial(zlib.decompressobj(wbits=31).decompress, max_length=LARGEST_LOG_FILE)
    log.add(name, unpack(packed[1:]) if packed[:1] == b"z" else packed[1:])


async def read_databases(
    volume: MemberVolume, snapshot: str | None = None, leaves: int = database.CHECKED_LEAVES
) -> tuple[Files, list[str]]:
    """Return the files with an empty log, and the names of the log's files."""
    pod = volume.member.pod
    files, lines = Files(pod, wal.Log(pod), has_snapshot=bool(snapshot)), []
    try:
        lines = [line.split(" ", 2) for line in (await volume.shell("listing the files", LIST)).splitlines()]
        files.fingerprint = await volume.fingerprint()
    except CommandFailed as error:
        files.problem = _of_the_disk(error)
    files.written_at = max((int(time) for _, time, _ in lines), default=0)
    files.log.has_v2_keys = any(name == "v2" for *_, name in lines)
    sizes = {f"{volume.data}/member/snap/{name}": int(size) for size, _, name in lines if name.endswith("db")}
    if snapshot:
        sizes = {snapshot: await volume.size_of(snapshot)}
    files.size, files.database_problem = max(sizes.values(), default=0), "it is missing or empty"
    for path, size in sizes.items():
        try:
            states, problem = await _states_at_rest(volume, path, size, 1 if snapshot else leaves)
        except CommandFailed as error:
            states, problem = [], _of_the_disk(error)
            files.problem = problem
        # etcd creates an empty database at each start at which it finds none.
        files.databases += [each for each in states[: 1 if snapshot else 2] if each.index or each.revision]
        files.database_problem = problem
    files.databases.sort(key=lambda each: (each.is_previous, -each.index))
    return files, sorted(name for *_, name in lines if wal.FILE_NAME.fullmatch(name))


async def _states_at_rest(
    volume: MemberVolume, path: str, size: int, leaves: int
) -> tuple[list[database.Database], str]:
    """Read again if etcd has written meanwhile, because a reused page looks like damage."""
    for _ in range(READINGS):
        file = database.File(path, size, partial(volume.read, path))
        found = await database.states_of(volume.member.pod, file, leaves)
        metas = await file.at(0, min(size, META_BYTES))
        if await volume.read(path, 0, len(metas)) == metas:
            break
        size = await volume.size_of(path)
    return found


async def build(
    way: Way, directory: str, volumes: Mapping[str, MemberVolume], logs: Mapping[str, wal.Log]
) -> bool:
    """Make the data directory of a way in the Pod of `way.pod`, and return whether its log has requests."""
    volume, file = volumes[way.pod], f"{directory}/member/wal/{wal.FIRST_FILE}"
    if way.database:
        applied = await _restore(volume, way.database, directory)
        writer = wal.Writer(await volume.read(file, 0, 4096))
        batch = bytearray()
    else:
        await volume.shell(
            "making a directory", 'umask 0; mkdir -p "$1" "$1/../snap"', posixpath.dirname(file)
        )
        writer, applied = wal.Writer(), 0
        batch = bytearray(writer.found_cluster())
    offset, has_requests = writer.size, False
    for part in (each._replace(first=max(each.first, applied + 1)) for each in way.parts):
        async for request in requests_of(part, volumes[part.entries.pod], logs[part.entries.pod]):
            batch += writer.entry(request)
            has_requests = True
            if len(batch) > BATCH_BYTES:
                await volume.write(file, offset, bytes(batch))
                offset, batch = offset + len(batch), bytearray()
    if has_requests or batch:
        await volume.write(file, offset, bytes(batch + writer.commit()))
    return has_requests


async def _restore(volume: MemberVolume, state: database.Database, directory: str) -> int:
    """Restore a database, and return its index. A member that crashes again and again writes to it at each start."""
    path, meta, copy = state.file.path, state.meta, f"{directory}.file"
    metas = await state.file.at(0, 2 * meta.page_size)

    async def is_unchanged() -> bool:
        return await volume.read(path, 0, len(metas)) == metas

    if not state.is_previous and await is_unchanged():
        try:
            await volume.restore(path, directory, "--skip-hash-check")
            if await is_unchanged():
                return state.index
        except CommandFailed as error:
            # etcd's user may not read data that somebody has restored as root.
            if "permission denied" not in str(error) and await is_unchanged():
                raise
        await volume.shell("deleting a copy", 'rm -rf "$1"', directory)
    options = [str(meta.page_size), *([str(1 - meta.number)] if state.is_previous else [])]
    found = list[database.Database]()
    if await volume.shell("copying the database", COPY_DATABASE, path, copy, *options):
        file = database.File(copy, await volume.size_of(copy), partial(volume.read, copy))
        found, _ = await database.states_of(state.pod, file, 1)
    if not found or found[0].index < state.index:
        raise NotYet(f"etcd has written to the database of {state.pod} while it was copied")
    await volume.restore(copy, directory, "--skip-hash-check")
    return found[0].index


async def requests_of(part: Part, volume: MemberVolume, log: wal.Log) -> AsyncIterator[bytes]:
    """Yield the requests of these entries that change keys, leases or users."""
    entries, content, start = part.entries, b"", 0
    for number in range(part.first - entries.first, part.last - entries.first + 1):
        place = entries.places[number]
        rest = entries.places[part.last - entries.first] - place + 2**16
        for size in (0, min(rest, BATCH_BYTES), LARGEST_ENTRY):
            if size:
                path = posixpath.join(volume.log, log.files[place >> 32])
                content, start = await volume.read(path, place % 2**32, size), place
            if record := wal.record_at(content, place - start):
                break
        request = wal.fields_of(record.data)[1].get(4, b"") if record else b""
        if not record or google_crc32c.value(request) != entries.digests[number]:
            raise NotYet(f"the log of {entries.pod} has changed while it was read")
        if wal.changes_keys(record.data):
            yield request
