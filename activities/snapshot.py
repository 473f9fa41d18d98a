"""The snapshot: a copy of the data, kept outside of the cluster before the member is removed.

After the removal the cluster tolerates no further failure until the new member is a voter. If a survivor fails then,
the user cluster is restored from this file. A setting says where it is kept; if it is set, a member is removed only
after a snapshot with a valid checksum (docs/contract.md, Order, 6).
"""

import asyncio
import json
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from temporalio import activity

from replace_etcd.cluster import POD
from replace_etcd.errors import (
    CommandFailed,
    NotStarted,
    OutcomeUnknown,
    PreconditionFailed,
    SnapshotDamaged,
    SnapshotRefused,
)
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.utility_pod import SCRATCH, utility_pod_name
from replace_etcd.models.orders import SnapshotOrder, SnapshotTaken
from replace_etcd.models.plan import Survivor
from replace_etcd.models.result import Snapshot
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.snapshot.file import SnapshotStatus, TrailingChecksum, mebibytes
from replace_etcd.snapshot.in_pod import SnapshotInPod
from replace_etcd.snapshot.on_worker import (
    SnapshotOnWorker,
    Transfer,
    Transfers,
    folder_for,
    host,
    space_problem,
    worker_side,
)
from replace_etcd.step import HOUR, report_progress, step
from replace_etcd.toolbox import Toolbox

__all__ = ["SnapshotActivities", "worker_side"]

ATTEMPTS = 5
RUN_CHARACTERS = 8
REPORT_EVERY = 4 * 2**20
NOWHERE = "REPLACE_ETCD_SNAPSHOT_DIR is not set, so there is nowhere to keep a snapshot"


class SnapshotActivities:
    """The step that takes the snapshot."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)
        self._transfers = Transfers(tools.settings)

    @step(attempt=2 * HOUR, total=4 * HOUR, waits=True, interruptible=True)
    async def take_snapshot(self, order: SnapshotOrder) -> SnapshotTaken:
        """Take a survivor's snapshot through the utility Pod, and keep it on this worker, if a directory is set for it.

        Every attempt starts from the beginning, with a file of its own. The step changes nothing in the cluster, so the
        next attempt waits neither for the end of its commands nor for a lease.
        """
        directory = self._tools.settings.snapshot_dir
        if directory is None and order.required:
            raise SnapshotRefused(f"{NOWHERE}, and require_snapshot asks for one: set it, then start again")
        if directory is None:
            return SnapshotTaken(note=f"skipped: {NOWHERE}")
        async with (
            fenced(self._tools, order, changes=False) as attempt,
            self._turn(directory, attempt) as transfer,
        ):
            await attempt.check_before_change()
            attempt.settled()
            source = SnapshotInPod(self._tools, order, attempt.token)
            survivor = await self._reserve_space(order, source, transfer)
            try:
                with _refused_after_last_attempt():
                    snapshot = await self._take(order, attempt, source, survivor, transfer)
            except OutcomeUnknown:
                await attempt.end()
                raise
        return SnapshotTaken(
            snapshot=snapshot,
            note=f"{mebibytes(snapshot.size)} of {survivor.pod} at revision {snapshot.revision},"
            f" {snapshot.total_keys} keys, at {snapshot.host}:{snapshot.path}",
        )

    def _turn(self, directory: Path, attempt: Attempt) -> AbstractAsyncContextManager[Transfer]:
        async def show_progress() -> None:
            await attempt.check_before_change()
            attempt.settled()

        report_progress("waiting until this worker has received other snapshots")
        return self._transfers.turn(directory, show_progress)

    async def _utility_pod_must_exist(self, order: SnapshotOrder) -> None:
        pins = order.pins
        pod = await self._tools.cluster.get(
            POD, utility_pod_name(pins, self._tools.settings), pins.user_cluster
        )
        if pod is None or pod["metadata"]["uid"] != order.utility_uid:
            raise PreconditionFailed("somebody deleted the utility Pod, or replaced it by another one")

    async def _reserve_space(
        self, order: SnapshotOrder, source: SnapshotInPod, transfer: Transfer
    ) -> Survivor:
        """Choose the survivor; `SnapshotRefused` unless the utility Pod and this worker have space for its database."""
        survivor, db_size = await self._choose(order)
        try:
            free = await source.clean_up()
        except NotStarted:
            await self._utility_pod_must_exist(order)
            raise
        in_pod = space_problem(
            f"{SCRATCH} (ephemeral storage of {order.pins.utility_node or order.pins.node})", free, db_size
        )
        problems = [each for each in (in_pod, self._transfers.refusal(transfer, db_size)) if each]
        if problems:
            raise SnapshotRefused("; ".join(problems))
        return survivor

    async def _choose(self, order: SnapshotOrder) -> tuple[Survivor, int]:
        """Choose a follower if possible, since the leader has more load, and another survivor at every attempt."""
        pins = order.pins
        usable = [survivor for survivor in pins.survivors if survivor.client_urls]
        if not usable:
            raise SnapshotRefused("no survivor advertises a client URL that another pod could use")
        status = await self._survivors.status(pins, usable[0].pod)
        usable.sort(key=lambda survivor: survivor.member_id == status.leader_id)
        survivor = usable[(activity.info().attempt - 1) % len(usable)]
        if survivor.member_id != status.member_id:
            status = await self._survivors.status(pins, survivor.pod)
        return survivor, status.db_size

    async def _take(
        self,
        order: SnapshotOrder,
        attempt: Attempt,
        source: SnapshotInPod,
        survivor: Survivor,
        transfer: Transfer,
    ) -> Snapshot:
        report_progress(f"snapshot of {survivor.pod}: being written to the utility Pod")
        await source.save(await source.reachable_url(survivor))
        size, status = await source.status()
        with _directory_errors():
            path = await asyncio.to_thread(self._path, order, survivor, transfer.directory)
            with SnapshotOnWorker(path) as target:
                transfer.file = target
                await _receive(source, target, survivor.pod, size)
                _must_be_complete(target.checksum, size)
                await attempt.check_before_change()
                snapshot = _snapshot(target, status)
                description = _description(order, survivor, target.checksum, snapshot)
                await asyncio.to_thread(target.keep, description)
                attempt.settled()
        return snapshot

    def _path(self, order: SnapshotOrder, survivor: Survivor, directory: Path) -> Path:
        run = order.fence.run_id[:RUN_CHARACTERS]
        folder = folder_for(directory, order.pins.user_cluster, run)
        return folder / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{run}-{survivor.pod}.db"


async def _receive(source: SnapshotInPod, target: SnapshotOnWorker, pod: str, size: int) -> None:
    """Receive the file; each chunk is on the disk before the next one is read."""

    async def take(chunk: bytes) -> None:
        before = target.checksum.size // REPORT_EVERY
        await asyncio.to_thread(target.write, chunk)
        if target.checksum.size // REPORT_EVERY != before:
            report_progress(f"snapshot of {pod}: received {target.checksum.size} of {size} bytes")

    await source.stream(take)


def _must_be_complete(checksum: TrailingChecksum, size: int) -> None:
    if checksum.size != size:
        raise SnapshotDamaged(f"the snapshot is incomplete: received {checksum.size} of {size} bytes")
    if not checksum.is_valid:
        raise SnapshotDamaged(f"the snapshot of {size} bytes does not match the checksum that etcd appended")


def _snapshot(target: SnapshotOnWorker, status: SnapshotStatus) -> Snapshot:
    return Snapshot(
        host=host(),
        path=str(target.path),
        size=target.checksum.size,
        sha256=target.checksum.sha256,
        revision=status.revision,
        total_keys=status.total_keys,
    )


def _description(
    order: SnapshotOrder, survivor: Survivor, checksum: TrailingChecksum, snapshot: Snapshot
) -> str:
    """Describe the snapshot as JSON, for a person who finds the file years later."""
    pins, fence = order.pins, order.fence
    more = {
        "sha256_appended_by_etcd": checksum.appended,
        "user_cluster": pins.user_cluster,
        "taken_of": survivor.pod,
        "member_id": survivor.member_id,
        "etcd_version": pins.etcd_version,
        "taken_at": datetime.now(UTC).isoformat(timespec="seconds"),
        "before_the_replacement_of": pins.replica,
        "workflow_id": fence.workflow_id,
        "run_id": fence.run_id,
    }
    return json.dumps(snapshot.model_dump() | more, indent=1) + "\n"


@contextmanager
def _directory_errors() -> Iterator[None]:
    """Turn errors of the worker's own disk into `SnapshotRefused`: another attempt would fail as well."""
    try:
        yield
    except OSError as error:
        raise SnapshotRefused(f"the snapshot cannot be written on {host()}: {error}") from error


@contextmanager
def _refused_after_last_attempt() -> Iterator[None]:
    """Let a bad snapshot be retried, since one survivor or one transfer may be the cause; the last one is a refusal."""
    try:
        yield
    except (CommandFailed, SnapshotDamaged) as error:
        if activity.info().attempt < ATTEMPTS:
            raise
        raise SnapshotRefused(f"no good snapshot in {ATTEMPTS} attempts: {error}") from error
