"""Brings the source's snapshot to the worker, restores it beside the old data, and switches between the two."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path

from replace_etcd.cluster import POD
from replace_etcd.errors import NoProgress, PreconditionFailed, SnapshotDamaged, SnapshotRefused
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Action, RecoveryTarget
from replace_etcd.models.recovery_steps import (
    PodsInput,
    RecoveryInput,
    SwitchedVolumes,
    SwitchInput,
    TargetUpdated,
)
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery import for_recovery, in_place
from replace_etcd.recovery.answers import ask_running_members, read_stateful_set, with_quorum
from replace_etcd.recovery.pod import SHELL, recovery_pod_name
from replace_etcd.recovery.pods import mount
from replace_etcd.recovery.retries import with_few_attempts
from replace_etcd.recovery.source import chunks_of
from replace_etcd.recovery.volume import SOURCE, MemberVolume, directory_of
from replace_etcd.runtime.gather import gather
from replace_etcd.snapshot.file import mebibytes
from replace_etcd.snapshot.on_worker import SnapshotOnWorker, folder_for, host, worker_side
from replace_etcd.step import FIRST, HOUR, report_progress, step
from replace_etcd.toolbox import Toolbox

SILENCE_SECONDS = 30.0


class RecoveryDataActivities:
    """Steps that write to the members' volumes."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = for_recovery(tools)

    @step("copy the snapshot of the source to the worker", attempt=HOUR, total=2 * HOUR, interruptible=True)
    async def keep_source_snapshot(self, input: RecoveryInput) -> TargetUpdated:
        """Store the snapshot outside the cluster. Idempotent: each attempt writes its own file."""
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            snapshot = await self._fetch(attempt, input.target)
        target = input.target.model_copy(update={"snapshot_path": snapshot.path})
        return TargetUpdated(
            target=target,
            snapshot=snapshot,
            note=f"{mebibytes(snapshot.size)} at {snapshot.host}:{snapshot.path}",
        )

    @step(
        lambda input: f"restore the snapshot beside the data of {', '.join(input.pods)}",
        attempt=HOUR,
        total=2 * HOUR,
        interruptible=True,
        undo=("discard_restored_data",),
    )
    async def restore_beside_old_data(self, input: PodsInput) -> TargetUpdated:
        """Restore each member of the new cluster into a directory of its own; no member uses that directory yet.

        Idempotent: the directory gets its final name only when it is complete.
        """
        target = input.target
        async with with_few_attempts(), fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            unprepared = [volume for volume in volumes if not await volume.is_prepared()]
            path = Path(target.snapshot_path)
            if unprepared and not await asyncio.to_thread(path.is_file):  # another worker has that file
                path = Path((await self._fetch(attempt, target)).path)
            report_progress("restoring the snapshot on each volume")
            await gather(*(_restore(attempt, volume, path) for volume in unprepared))
        return TargetUpdated(
            target=target.with_members([each.member for each in volumes]), note=f"token {target.token}"
        )

    @step("look for volumes that are switched already", attempt=300, total=600)
    async def find_switched_volumes(self, input: PodsInput) -> SwitchedVolumes:
        """If there is none, set the record back to before the switch, so that every later run may roll back, too."""
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, input.target, pod) for pod in input.pods))
            pods = [each.member.pod for each in volumes if await each.has_begun_to_switch()]
            if not pods:
                await attempt.write_down(phase=Phase.STOPPING, furthest=Phase.STOPPING)
        return SwitchedVolumes(pods=pods, note=", ".join(pods) or "there is none")

    @step("switch the data on every volume", attempt=300, total=600)
    async def switch_data(self, input: SwitchInput) -> LeftInPlace:
        """Move the present data aside, and the restored data (for `undo`, the old data) into its place.

        Idempotent: marker files on each volume show how far the exchange has come.
        """
        target = input.target
        aside, following = ("undone", "old") if target.action is Action.UNDO else ("old", "new")
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, target, pod) for pod in input.pods))
            await self._must_be_stopped(target)
            await gather(*(_must_be_as_checked(each, input.fingerprints) for each in volumes))
            await attempt.check_before_change()
            try:
                await gather(*(volume.exchange(aside, following) for volume in volumes))
            except PreconditionFailed as error:
                raise NoProgress(str(error)) from error
        command = (
            f"replace-etcd recover --user-cluster {target.user_cluster} --stateful-set {target.stateful_set}"
        )
        place = f"{directory_of('POD')}/{target.token}/{aside}"
        return LeftInPlace(
            left=[
                f"the former data is in {place} on each volume; delete it with: {command} --delete-old-data"
            ]
        )

    @step("delete the restored data, which was not used", attempt=300, gives_back=True, priority=FIRST)
    async def discard_restored_data(self, input: PodsInput) -> LeftInPlace:
        """Undo `restore_beside_old_data`. Idempotent. A volume that cannot be mounted must not block the rollback."""
        target, left = input.target, list[str]()
        async with fenced(self._tools, input) as attempt:

            async def discard(pod: str) -> None:
                try:
                    volume = await mount(self._tools, attempt, target, pod)
                except NoProgress as error:
                    left.append(f"{directory_of(pod)} may be left on the volume of {pod}: {error}")
                    return
                await attempt.check_before_change()
                await volume.discard()

            # An exclusive claim can be mounted only while its member has no pod.
            members = [target.member(pod) for pod in input.pods]
            in_use = [
                each.pod for each in members if each.is_exclusive and await self._has_pod(target, each.pod)
            ]
            await gather(*(discard(pod) for pod in input.pods if pod not in in_use))
        return LeftInPlace(left=left)

    @step("delete the data that recoveries have kept", attempt=600, total=900)
    async def delete_kept_data(self, input: PodsInput) -> StepResult:
        """Delete the directory of the recoveries on each volume. Idempotent: a missing directory counts as deleted.

        The approval may be hours old, and the old data is needed again if a member has failed meanwhile.
        """
        async with fenced(self._tools, input) as attempt:
            volumes = await gather(*(mount(self._tools, attempt, input.target, pod) for pod in input.pods))
            serving = with_quorum(await ask_running_members(self._tools, input.target))
            if others := [pod for pod in input.pods if pod not in serving]:
                raise PreconditionFailed(
                    f"the old data is still needed, because {', '.join(others)} is not healthy"
                )
            await attempt.check_before_change()
            await gather(*(volume.delete_kept_data() for volume in volumes))
        return StepResult()

    async def _must_be_stopped(self, target: RecoveryTarget) -> None:
        if target.keeps_pods:
            if started := await in_place.not_stopped(self._tools, target):
                raise NoProgress(f"somebody has started etcd again in {', '.join(started)}")
            return
        stateful_set = await read_stateful_set(self._tools, target)
        if stateful_set["spec"]["replicas"] or await pods_of(self._tools, stateful_set):
            raise NoProgress(f"somebody has scaled {target.stateful_set} up again: pause its controller")

    async def _has_pod(self, target: RecoveryTarget, pod: str) -> bool:
        return await self._tools.cluster.get(POD, pod, target.user_cluster) is not None

    async def _fetch(self, attempt: Attempt, target: RecoveryTarget) -> Snapshot:
        settings = self._tools.settings
        volume = await mount(self._tools, attempt, target, target.source_pod, before_stop=True)
        size = await volume.size_of(SOURCE)
        if not size or target.source is None:
            name = recovery_pod_name(volume.member, settings)
            raise NoProgress(
                f"pod {name} no longer has the snapshot, and this worker has no {target.snapshot_path or 'copy'}"
            )
        if settings.snapshot_dir is None or (problem := await asyncio.to_thread(worker_side, settings, size)):
            raise SnapshotRefused(
                problem if settings.snapshot_dir else "REPLACE_ETCD_SNAPSHOT_DIR is not set"
            )
        run = target.token[-8:]
        folder = await asyncio.to_thread(folder_for, settings.snapshot_dir, target.user_cluster, run)
        name = f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{run}-{attempt.token[:4]}-recovery.db"
        with SnapshotOnWorker(folder / name) as file:
            await volume.stream(
                SHELL,
                ["cat", SOURCE],
                lambda chunk: asyncio.to_thread(file.write, chunk),
                silence=SILENCE_SECONDS,
            )
            if file.checksum.size != size or not file.checksum.is_valid:
                raise SnapshotDamaged(f"received {file.checksum.size} of {size} bytes, or a wrong checksum")
            snapshot = Snapshot(
                host=host(),
                path=str(file.path),
                size=size,
                sha256=file.checksum.sha256,
                revision=target.source.revision,
            )
            await asyncio.to_thread(file.keep, snapshot.model_dump_json(indent=1))
        return snapshot


async def _must_be_as_checked(volume: MemberVolume, fingerprints: dict[str, str]) -> None:
    """A member may have run, and accepted writes, between the check and the switch. A new `emptyDir` has no log."""
    pod = volume.member.pod
    if pod not in fingerprints or await volume.has_begun_to_switch():
        return
    if await volume.fingerprint() not in (fingerprints[pod], ""):
        raise NoProgress(f"etcd has run in {pod} since its data was checked: pause whatever has started it")


async def _restore(attempt: Attempt, volume: MemberVolume, path: Path) -> None:
    size = (await asyncio.to_thread(path.stat)).st_size
    await attempt.check_before_change()
    if not volume.is_source or await volume.size_of(SOURCE) != size:
        await volume.must_have_room(SCRATCH, size)
        await volume.upload(SOURCE, size, chunks_of(path))
    await attempt.check_before_change()
    await volume.prepare(attempt.token, size)
    attempt.settled()
