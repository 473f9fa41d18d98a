"""Opens the data of a member, or of a file, as a candidate for the restore. No member's files are changed."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from replace_etcd.errors import CommandFailed, PreconditionFailed, SnapshotDamaged
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.etcdctl import MemberStatus, etcdctl
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH, access_in_utility_pod
from replace_etcd.models.recovery import THE_FILE, Candidate, Reading, RecoveryTarget, VolumeFacts
from replace_etcd.recovery.choice import certain_revision
from replace_etcd.recovery.files import build, read_files
from replace_etcd.recovery.history import Files, Way, ways_of
from replace_etcd.recovery.opened_copy import PROBE_SECONDS, OpenedCopy, new_directory, opened
from replace_etcd.recovery.pod import SHELL
from replace_etcd.recovery.volume import CHUNK_BYTES, WAL_BYTES, MemberVolume
from replace_etcd.runtime.gather import gather
from replace_etcd.settings import Settings
from replace_etcd.snapshot.archive import unpacked
from replace_etcd.snapshot.file import DIGEST, SECTOR, size_of_database
from replace_etcd.snapshot.on_worker import host

SAVE_SECONDS = 600
DAMAGED = "its database has other data than was written"
OF_THE_POD = ("no space left on device", "cannot allocate memory", "disk quota exceeded")
"""Errors that say nothing about the data."""


class Reader:
    """Opens candidates, and keeps them open until `stack` is closed."""

    def __init__(self, target: RecoveryTarget, settings: Settings, stack: AsyncExitStack) -> None:
        self._target, self._settings, self._stack = target, settings, stack
        self.copies: dict[str, OpenedCopy] = {}
        """The running copy of each candidate that could be opened."""
        self.files: dict[str, Files] = {}
        self.ways: dict[str, Way] = {}
        """The way in which each member's copy was made."""
        self.snapshots: dict[str, str] = {}
        """For each member that answers, the file in its Pod with its snapshot."""
        self.serving: Collection[str] = ()
        """The members that have a quorum."""
        self._volumes: dict[str, MemberVolume] = {}

    async def read_member(self, volume: MemberVolume, status: MemberStatus | None = None) -> Candidate:
        """Read one member; `status` if the member answers."""
        return (await self.read_members([volume], {volume.member.pod: status} if status else {}))[0]

    async def read_members(
        self, volumes: Sequence[MemberVolume], statuses: Mapping[str, MemberStatus], *, whole: bool = False
    ) -> list[Candidate]:
        """Open the best that the files of each volume give by themselves."""
        self._volumes |= {each.member.pod: each for each in volumes}
        answering = [each for each in volumes if each.member.pod in statuses.keys() - self.snapshots.keys()]
        await gather(*(self._save_snapshot(each, statuses[each.member.pod]) for each in answering))
        found = await read_files(volumes, self.snapshots, whole=whole)
        self.files |= {each.pod: each for each in found}
        for pod in (each.pod for each in found if each.pod in self.ways):
            del self.ways[pod], self.copies[pod]
        for files in (each for each in found if each.pod in statuses):
            files.log.cluster_id = statuses[files.pod].cluster_id
        return [*await gather(*map(self._read_alone, found))]

    async def _read_alone(self, files: Files) -> Candidate:
        if files.has_data:
            # Room for a file, its restored directory, and the snapshot of that.
            await self._volumes[files.pod].must_have_room(SCRATCH, 3 * files.size + WAL_BYTES)
            if found := await self.open_best(ways_of([files], [files])):
                return self.use(*found)
        usual = "no database fits its log" if files.has_data else "it is an empty cluster's"
        problem = "; ".join(_damage_of(files)) if files.size or files.log.files else "it has no data"
        return _candidate(files, problem=files.problem or problem or usual)

    async def open_best(self, ways: Sequence[Way]) -> tuple[Way, OpenedCopy] | None:
        """Open the first way on which etcd starts. A database on which it does not start is not tried again."""
        for way in ways:
            files = self.files[way.pod]
            if way.database and way.database in files.damaged:
                continue
            directory, logs = new_directory(), {pod: each.log for pod, each in self.files.items()}
            try:
                has_requests = await build(way, directory, self._volumes, logs)
                copy = await self._stack.enter_async_context(opened(self._volumes[way.pod], directory))
            except (CommandFailed, SnapshotDamaged) as error:
                if any(words in str(error).lower() for words in OF_THE_POD):
                    raise PreconditionFailed(f"the data of {way.pod} could not be opened: {error}") from error
                files.damaged += filter(None, [way.database])
                files.database_problem = files.database_problem or str(error)
                continue
            if way.database and not has_requests:
                copy.unchanged_snapshot = self.snapshots.get(way.pod, "")
            return way, copy
        return None

    def use(self, way: Way, copy: OpenedCopy) -> Candidate:
        """Make this copy the candidate of the volume in whose Pod it runs."""
        files, self.ways[way.pod], self.copies[way.pod] = self.files[way.pod], way, copy
        reading = Reading.SNAPSHOT if way.database and way.pod in self.snapshots else Reading.COPY
        if reading is Reading.COPY and not way.parts and (files.log.damage or not files.has_whole_log):
            reading = Reading.DATABASE
        if way.pod in self.serving:
            reading = Reading.SERVING
        is_own = all(part.entries.pod == way.pod for part in way.parts)
        is_usual = is_own and way.database is not None and not way.database.is_previous
        return _candidate(
            files,
            reading=reading,
            term=way.end[0],
            raft_index=way.end[1],
            way="" if is_usual else str(way),
            problem=DAMAGED if way.is_damaged else "; ".join(_damage_of(files)),
            is_damaged=way.is_damaged,
            **_contents(copy),
        )

    async def starts_as_it_is(self, pod: str) -> bool:
        """Whether etcd starts on an unchanged copy of a volume, as the member itself would have to."""
        volume, directory = self._volumes[pod], new_directory()
        try:
            await volume.copy_to(directory)
            async with opened(volume, directory):
                return True
        except (CommandFailed, SnapshotDamaged):
            return False

    async def read_file(self, volume: MemberVolume, path: Path, size: int) -> Candidate:
        """Read a snapshot file of the worker, in any member's Pod. A database file without a checksum is accepted."""
        directory = new_directory()
        try:
            async with unpacked(path, self._settings) as file:
                size, whole = await asyncio.to_thread(_sizes_of, file)
                # A truncated snapshot has lost its checksum, too. etcd may start on it, and hangs in `snapshot save`.
                if size < whole:
                    problem = f"{path} is truncated: it has {size} of at least {whole} bytes"
                    return Candidate(name=THE_FILE, problem=problem)
                await volume.must_have_room(SCRATCH, 3 * size + WAL_BYTES)
                await volume.send(file, f"{directory}.db")
            has_checksum = size % SECTOR == DIGEST
            await volume.restore(
                f"{directory}.db", directory, *([] if has_checksum else ["--skip-hash-check"])
            )
            self.copies[THE_FILE] = copy = await self._stack.enter_async_context(opened(volume, directory))
        except (CommandFailed, SnapshotDamaged) as error:
            return Candidate(name=THE_FILE, problem=f"{path} cannot be restored: {error}")
        copy.unchanged_snapshot = f"{directory}.db" if has_checksum else ""
        return Candidate(name=THE_FILE, reading=Reading.FILE).model_copy(update=_contents(copy))

    async def compare_history(self, candidate: Candidate, newest: Candidate) -> Candidate:
        """Return the candidate, marked if it disagrees with the newest data at a revision that both have."""
        if candidate.name not in self.copies or candidate.name == newest.name:
            return candidate
        revision = min(certain_revision(candidate), certain_revision(newest))
        differs = await differ(self.copies[candidate.name], self.copies[newest.name], revision)
        return candidate.model_copy(update={"has_other_history": differs})

    async def _save_snapshot(self, volume: MemberVolume, status: MemberStatus) -> None:
        """`snapshot save` would wait for an unreachable member, and for a login, which needs a quorum."""
        access, url = access_in_utility_pod(self._target, self._settings), volume.member.client_url
        file = f"{new_directory()}.db"
        await volume.must_have_room(SCRATCH, 3 * status.db_size + WAL_BYTES)
        try:
            for words, seconds in (
                (["endpoint", "status"], PROBE_SECONDS),
                (["snapshot", "save", file], SAVE_SECONDS),
            ):
                command = etcdctl(words, access, endpoint=url, seconds=seconds)
                output_of(f"etcdctl {' '.join(words[:2])}", await volume.run(SHELL, command))
        except CommandFailed:
            return  # the database file on its volume is read instead
        await volume.shell("chmod", 'chmod a+r "$1"', file)
        self.snapshots[volume.member.pod] = file


async def differ(one: OpenedCopy, other: OpenedCopy, revision: int) -> bool:
    """Whether two copies have different hashes at a revision. After different compactions, that cannot be known."""
    if revision < 1:
        return False
    a, b = await gather(one.hash_at(revision), other.hash_at(revision))
    return bool(a and b and a.compact_revision == b.compact_revision and a.hash != b.hash)


def _candidate(files: Files, **fields: object) -> Candidate:
    log, database = files.log, next(iter(files.databases), None)
    facts = VolumeFacts(
        member_id=log.member_id,
        members=database.members if database else [],
        first_index=min((each.first for each in log.stretches), default=0),
        last_index=log.last,
        term=max((each.end[0] for each in log.stretches), default=0),
        commit_index=log.committed,
        database_index=database.index if database else 0,
        log_damage=log.damage,
        database_damage=files.database_problem,
    )
    known = {
        "name": files.pod,
        "cluster_id": log.cluster_id,
        "fingerprint": files.fingerprint,
        "facts": facts,
    }
    return Candidate.model_validate(known | fields)


def _damage_of(files: Files) -> list[str]:
    log = [f"its log is damaged from {files.log.damage}"] if files.log.damage else []
    if not (files.log.files or files.has_snapshot):
        log = ["it has no log"]
    return [*([f"its database: {files.database_problem}"] if files.database_problem else []), *log]


def _contents(copy: OpenedCopy) -> dict[str, object]:
    return {"revision": copy.status.revision, "own_entries": copy.status.revision - copy.certain_revision}


def _sizes_of(path: Path) -> tuple[int, int]:
    with path.open("rb") as file:
        return path.stat().st_size, size_of_database(file.read(CHUNK_BYTES))


def file_of(settings: Settings, name: str) -> tuple[Path, int]:
    """Return the path and size of a snapshot in the worker's directory; a request must not read any other file."""
    directory = settings.snapshot_dir
    path = (directory or Path()) / name
    if directory is None or ".." in path.parts or not path.is_relative_to(directory):
        raise PreconditionFailed(
            f"{name} is not in the snapshot directory, {directory} on {host()}: copy it there"
        )
    if not path.is_file() or not (size := path.stat().st_size):
        raise PreconditionFailed(f"{path} is empty, or does not exist on {host()}")
    return path, size
