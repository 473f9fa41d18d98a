"""Takes a snapshot of a survivor, and stores it outside the cluster before the member is removed.

After the removal the cluster tolerates no further failure until the new member is a voter. If a survivor fails in that
time, the user cluster is restored from this file. If REPLACE_ETCD_SNAPSHOT_DIR is set, a member is removed only after a
snapshot with a valid checksum (docs/contract.md, Order, 6).
"""

import asyncio
import json
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from temporalio import activity

from activities import Activities
from replace_etcd.cluster import POD
from replace_etcd.errors import (
    CommandFailed,
    NotStarted,
    OutcomeUnknown,
    PreconditionFailed,
    SnapshotDamaged,
    SnapshotRefused,
)
from replace_etcd.kubernetes.pods.gated_pod import pod_with_utility_container
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import counted
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import SnapshotInput, SnapshotTaken
from replace_etcd.models.target import Survivor
from replace_etcd.models.way_out import WayOut
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.runtime.gather import gather
from replace_etcd.snapshot.file import TrailingChecksum, mebibytes
from replace_etcd.snapshot.in_pod import SnapshotInPod
from replace_etcd.snapshot.on_worker import (
    SnapshotOnWorker,
    Transfer,
    Transfers,
    folder_for,
    host,
    space_problem,
)
from replace_etcd.step import HOUR, report_progress, reporting, step
from replace_etcd.toolbox import Toolbox

ATTEMPTS = 5
RUN_CHARACTERS = 8
NO_DIRECTORY = "REPLACE_ETCD_SNAPSHOT_DIR is not set, so there is nowhere to keep a snapshot"


class SnapshotActivities(Activities):
    """The step that takes the snapshot."""

    def __init__(self, tools: Toolbox) -> None:
        super().__init__(tools)
        self._transfers = Transfers(tools.settings)

    @step(
        "copy a snapshot of a survivor out of the cluster",
        attempt=2 * HOUR,
        total=4 * HOUR,
        waits=True,
        interruptible=True,
    )
    async def take_snapshot(self, input: SnapshotInput) -> SnapshotTaken:
        """Copy a survivor's snapshot through the utility Pod to this worker; skipped without a snapshot directory.

        Idempotent: every attempt starts from the beginning, with its own file. The step changes nothing in the cluster,
        so a retry does not wait for the commands or the lease of an earlier attempt.
        """
        directory = self._tools.settings.snapshot_dir
        if directory is None and input.required:
            raise SnapshotRefused(
                f"{NO_DIRECTORY}, and require_snapshot asks for one",
                remedies=[WayOut.of("set it").then_start_again()],
            )
        if directory is None:
            return SnapshotTaken(note=f"skipped: {NO_DIRECTORY}")
        async with (
            fenced(self._tools, input, changes=False) as attempt,
            self._turn(directory, attempt) as transfer,
        ):
            await attempt.check_before_change()
            attempt.settled()
            source = SnapshotInPod(self._tools, input, attempt.token)
            survivor = await self._reserve_space(input, source, transfer)
            try:
                with _refused_after_last_attempt():
                    snapshot = await self._take(input, attempt, source, survivor, transfer)
            except OutcomeUnknown:
                await attempt.end()
                raise
        return SnapshotTaken(
            snapshot=snapshot,
            note=f"{mebibytes(snapshot.size)} of {survivor.pod} at revision {snapshot.revision},"
            f" {counted(snapshot.total_keys, 'key')}, at {snapshot.host}:{snapshot.path}",
        )

    def _turn(self, directory: Path, attempt: Attempt) -> AbstractAsyncContextManager[Transfer]:
        async def show_progress() -> None:
            await attempt.check_before_change()
            attempt.settled()

        report_progress("waiting until other snapshots have been copied")
        return self._transfers.turn(directory, show_progress)

    async def _utility_pod_must_exist(self, input: SnapshotInput) -> None:
        name = pod_with_utility_container(input.target, self._tools.settings)
        pod = await self._tools.cluster.get(POD, name, input.target.user_cluster)
        if pod is None or pod["metadata"]["uid"] != input.utility_uid:
            raise PreconditionFailed("somebody deleted the utility Pod, or replaced it by another one")

    async def _reserve_space(
        self, input: SnapshotInput, source: SnapshotInPod, transfer: Transfer
    ) -> Survivor:
        """Choose the survivor; `SnapshotRefused` unless the utility Pod and this worker have space for its database."""
        survivor, db_size = await self._choose(input)
        try:
            free = await source.clean_up()
        except NotStarted:
            await self._utility_pod_must_exist(input)
            raise
        node = input.target.utility_node or input.target.node
        in_pod = space_problem(f"{SCRATCH} (ephemeral storage of {node})", free, db_size)
        problems = [each for each in (in_pod, self._transfers.reserve(transfer, db_size)) if each]
        if problems:
            raise SnapshotRefused(Failure.of(*problems))
        return survivor

    async def _choose(self, input: SnapshotInput) -> tuple[Survivor, int]:
        """Return a survivor and its database size. Followers come before the busier leader; retries rotate."""
        target = input.target
        usable = [survivor for survivor in target.survivors if survivor.client_urls]
        if not usable:
            raise SnapshotRefused("no survivor advertises a client URL that another pod could use")
        status = await self._survivors.status(target, usable[0].pod)
        usable.sort(key=lambda survivor: survivor.member_id == status.leader_id)
        survivor = usable[(activity.info().attempt - 1) % len(usable)]
        if survivor.member_id != status.member_id:
            status = await self._survivors.status(target, survivor.pod)
        return survivor, status.db_size

    async def _take(
        self,
        input: SnapshotInput,
        attempt: Attempt,
        source: SnapshotInPod,
        survivor: Survivor,
        transfer: Transfer,
    ) -> Snapshot:
        report_progress(f"snapshot of {survivor.pod}: being written to the utility Pod")
        await source.save(await source.reachable_url(survivor))
        with _directory_errors():
            path = await asyncio.to_thread(self._path, input, survivor, transfer.directory)
            with SnapshotOnWorker(path) as destination:
                transfer.file = destination
                total = mebibytes(transfer.size)
                with reporting(lambda: f"received {mebibytes(destination.checksum.size)} of {total}"):
                    (size, status), _ = await gather(source.status(), destination.receive(source.stream))
                _must_be_complete(destination.checksum, size)
                await attempt.check_before_change()
                snapshot = Snapshot(
                    host=host(),
                    path=str(destination.path),
                    size=destination.checksum.size,
                    sha256=destination.checksum.sha256,
                    revision=status.revision,
                    total_keys=status.total_keys,
                )
                description = _description(input, survivor, destination.checksum, snapshot)
                await asyncio.to_thread(destination.keep, description)
                attempt.settled()
        return snapshot

    def _path(self, input: SnapshotInput, survivor: Survivor, directory: Path) -> Path:
        run = input.fence.run_id[:RUN_CHARACTERS]
        folder = folder_for(directory, input.target.user_cluster, run)
        return folder / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{run}-{survivor.pod}.db"


def _must_be_complete(checksum: TrailingChecksum, size: int) -> None:
    if checksum.size != size:
        raise SnapshotDamaged(f"the snapshot is incomplete: received {checksum.size} of {size} bytes")
    if not checksum.is_valid:
        raise SnapshotDamaged(f"the snapshot of {size} bytes does not match the checksum that etcd appended")


def _description(
    input: SnapshotInput, survivor: Survivor, checksum: TrailingChecksum, snapshot: Snapshot
) -> str:
    """Describe the snapshot as JSON, for a person who finds the file years later."""
    target, fence = input.target, input.fence
    more = {
        "sha256_appended_by_etcd": checksum.appended,
        "user_cluster": target.user_cluster,
        "taken_of": survivor.pod,
        "member_id": survivor.member_id,
        "etcd_version": target.etcd_version,
        "taken_at": datetime.now(UTC).isoformat(timespec="seconds"),
        "before_the_replacement_of": target.replica,
        "workflow_id": fence.workflow_id,
        "run_id": fence.run_id,
    }
    return json.dumps(snapshot.model_dump() | more, indent=1) + "\n"


@contextmanager
def _directory_errors() -> Iterator[None]:
    """Turn errors of the worker's own disk into `SnapshotRefused`, since a retry would fail too."""
    try:
        yield
    except OSError as error:
        raise SnapshotRefused(f"the snapshot cannot be written on {host()}", said=str(error)) from error


@contextmanager
def _refused_after_last_attempt() -> Iterator[None]:
    """Retry a failed snapshot, since one survivor or one transfer may be at fault; refuse after `ATTEMPTS`."""
    try:
        yield
    except (CommandFailed, SnapshotDamaged) as error:
        if activity.info().attempt < ATTEMPTS:
            raise
        raise SnapshotRefused(error.failure.prefixed(f"no good snapshot in {ATTEMPTS} attempts")) from error
