"""Reads the data of each member, or of a file, as a candidate for the restore. No member's files are changed.

A member is read in the best way that works: a snapshot if it still answers, else a copy of its directory, else its
database file alone, which lacks the writes that are only in the write-ahead log.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

from replace_etcd.errors import CommandFailed, PreconditionFailed, SnapshotDamaged
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.etcdctl import MemberStatus, etcdctl
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH, access_in_utility_pod
from replace_etcd.models.recovery import THE_FILE, Candidate, Reading, RecoveryTarget
from replace_etcd.recovery.choice import certain_revision
from replace_etcd.recovery.opened_copy import OpenedCopy, new_directory, opened
from replace_etcd.recovery.pod import SHELL
from replace_etcd.recovery.volume import WAL_BYTES, MemberVolume
from replace_etcd.settings import Settings
from replace_etcd.snapshot.file import DIGEST, SECTOR, size_of_database

CHUNK_BYTES = 2**18
PROBE_SECONDS, SAVE_SECONDS = 5, 600


class Reader:
    """Opens candidates, and keeps them open until `stack` is closed."""

    def __init__(self, target: RecoveryTarget, settings: Settings, stack: AsyncExitStack) -> None:
        self._target, self._settings, self._stack = target, settings, stack
        self.copies: dict[str, OpenedCopy] = {}
        """The running copy of each candidate that could be opened."""

    async def read_member(self, volume: MemberVolume, status: MemberStatus | None = None) -> Candidate:
        """Read one member; `status` if the member answers."""
        database, log, fingerprint = await volume.inspect()
        found, problems = Candidate(name=volume.member.pod, fingerprint=fingerprint), []
        # Room for a file, its restored directory, and the snapshot of that.
        await volume.must_have_room(
            SCRATCH, 3 * max(database, status.db_size if status else 0) + log + WAL_BYTES
        )
        readings = {Reading.SNAPSHOT: status, Reading.COPY: log, Reading.DATABASE: database}
        for reading in (each for each, is_possible in readings.items() if is_possible):
            directory = new_directory()
            try:
                await self._make(volume, reading, directory)
                copy = await self._open(found.name, volume, directory)
            except (CommandFailed, SnapshotDamaged) as error:
                problems.append(f"{reading.value}: {error}")
                continue
            identity = dict[str, object]()
            if reading is Reading.COPY:
                # `--force-new-cluster` has committed one entry for the removal of each other member.
                raft_index = max(1, copy.commit_index - (len(self._target.members) - 1))
                identity = {"cluster_id": copy.status.cluster_id, "raft_index": raft_index}
            elif reading is Reading.SNAPSHOT and status:
                copy.unchanged_snapshot = f"{directory}.db"
                identity = {"cluster_id": status.cluster_id, "raft_index": status.raft_index}
            fields = _contents(copy) | identity | {"reading": reading, "problem": "; ".join(problems)}
            return found.model_copy(update=fields)
        return found.model_copy(update={"problem": problems[0] if problems else "it has no data"})

    async def read_file(self, volume: MemberVolume, path: Path, size: int) -> Candidate:
        """Read a snapshot file of the worker, in any member's Pod. A database file without a checksum is accepted."""
        directory, has_checksum = new_directory(), size % SECTOR == DIGEST
        # A truncated snapshot has lost its checksum, too. etcd may start on it, and then hangs in `snapshot save`.
        if size < (whole := await asyncio.to_thread(_whole_size, path)):
            return Candidate(
                name=THE_FILE, problem=f"{path} is truncated: it has {size} of at least {whole} bytes"
            )
        await volume.must_have_room(SCRATCH, 3 * size + WAL_BYTES)
        await volume.upload(f"{directory}.db", size, chunks_of(path))
        try:
            await volume.restore(
                f"{directory}.db", directory, *([] if has_checksum else ["--skip-hash-check"])
            )
            copy = await self._open(THE_FILE, volume, directory)
        except (CommandFailed, SnapshotDamaged) as error:
            return Candidate(name=THE_FILE, problem=f"{path} cannot be restored: {error}")
        copy.unchanged_snapshot = f"{directory}.db" if has_checksum else ""
        return Candidate(name=THE_FILE, reading=Reading.FILE).model_copy(update=_contents(copy))

    async def compare_history(self, candidate: Candidate, newest: Candidate) -> Candidate:
        """Return the candidate, marked if it disagrees with the newest data at a revision that both have."""
        revision = min(certain_revision(candidate), certain_revision(newest))
        if candidate.name not in self.copies or candidate.name == newest.name or revision < 1:
            return candidate
        own, other = [await self.copies[each.name].hash_at(revision) for each in (candidate, newest)]
        differs = bool(
            own and other and own.compact_revision == other.compact_revision and own.hash != other.hash
        )
        return candidate.model_copy(update={"has_other_history": differs})

    async def _make(self, volume: MemberVolume, reading: Reading, directory: str) -> None:
        file = f"{directory}.db"
        if reading is Reading.COPY:
            await volume.copy_to(directory)
        elif reading is Reading.SNAPSHOT:
            await self._save_snapshot(volume, file)
            await volume.restore(file, directory)
        else:
            await volume.shell("copying the database", 'cp "$data/member/snap/db" "$1"', file)
            await volume.restore(file, directory, "--skip-hash-check")

    async def _save_snapshot(self, volume: MemberVolume, file: str) -> None:
        """`snapshot save` would wait for an unreachable member, and for a login, which needs a quorum."""
        access, url = access_in_utility_pod(self._target, self._settings), volume.member.client_url
        for words, seconds in (
            (["endpoint", "status"], PROBE_SECONDS),
            (["snapshot", "save", file], SAVE_SECONDS),
        ):
            command = etcdctl(words, access, endpoint=url, seconds=seconds)
            output_of(f"etcdctl {' '.join(words[:2])}", await volume.run(SHELL, command))

    async def _open(self, name: str, volume: MemberVolume, directory: str) -> OpenedCopy:
        self.copies[name] = await self._stack.enter_async_context(opened(volume, directory))
        return self.copies[name]


def _contents(copy: OpenedCopy) -> dict[str, object]:
    own_entries = max(0, copy.status.raft_applied_index - copy.commit_index)
    return {"revision": copy.status.revision, "own_entries": own_entries}


def _whole_size(path: Path) -> int:
    with path.open("rb") as file:
        return size_of_database(file.read(CHUNK_BYTES))


def file_of(settings: Settings, name: str) -> tuple[Path, int]:
    """Return the path and size of a snapshot in the worker's directory; a request must not read any other file."""
    directory = settings.snapshot_dir
    path = (directory or Path()) / name
    if directory is None or ".." in path.parts or not path.is_relative_to(directory):
        raise PreconditionFailed(
            f"{name} is not in the worker's snapshot directory, {directory}: copy it there"
        )
    if not path.is_file() or not (size := path.stat().st_size):
        raise PreconditionFailed(f"{path} is empty, or does not exist on this worker")
    return path, size


async def chunks_of(path: Path) -> AsyncIterator[bytes]:
    """Yield the content of a file."""
    with await asyncio.to_thread(path.open, "rb") as file:
        while chunk := await asyncio.to_thread(file.read, CHUNK_BYTES):
            yield chunk
