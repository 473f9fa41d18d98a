"""Brings the source's snapshot to each volume, and restores it there beside the member's data.

One recovery Pod has the source's snapshot at the path `SOURCE`, and the worker may have a copy. A volume is *prepared*
once it has the complete restored directory. No member uses that directory before the switch.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from replace_etcd.models.errors import SnapshotDamaged
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.result import Snapshot
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.restore.part import restore_in
from replace_etcd.recovery.volumes.distribution import distribute, state_in, state_on_worker
from replace_etcd.recovery.volumes.fetching import fetch_snapshot
from replace_etcd.recovery.volumes.pods import mount
from replace_etcd.recovery.volumes.volume import SOURCE, MemberVolume
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox


async def copy_to_worker(
    tools: Toolbox, target: RecoveryTarget, volume: MemberVolume, path: str = SOURCE
) -> Snapshot:
    """Copy a snapshot out of a recovery Pod: that of the source, or at another `path`, that of the serving members."""
    restore = restore_in(target)
    revision = restore.source.revision if restore.source and path == SOURCE else restore.serving_revision
    return await fetch_snapshot(tools, target, volume, path, revision)


async def prepare_volumes(
    tools: Toolbox,
    attempt: Attempt,
    target: RecoveryTarget,
    volumes: Sequence[MemberVolume],
    unprepared: list[MemberVolume],
) -> None:
    """Restore the snapshot on each unprepared volume. If the snapshot is lost, copy a prepared volume's data."""
    restore = restore_in(target)
    path = Path(restore.snapshot_path)
    source = next((volume for volume in volumes if volume.is_source), None)
    # `wanted` identifies the data in the source's snapshot, and so shows which Pods have that snapshot already.
    wanted = await state_on_worker(path) or (await state_in(source) if source else None)
    if wanted is None and (prepared := [volume for volume in volumes if volume not in unprepared]):
        # Prefer a volume that is not switched, because etcd may have changed the data on a switched volume.
        unused = [volume for volume in prepared if not await volume.has_begun_to_switch()]
        await gather(*(_copy_restored(attempt, volume, (unused or prepared)[0]) for volume in unprepared))
        return

    async def on_worker() -> Path:
        nonlocal path
        if not await asyncio.to_thread(path.is_file):  # no copy was made, or another worker has that file
            holder = source or await mount(tools, attempt, target, restore.source_pod, before_stop=True)
            path = Path((await copy_to_worker(tools, target, holder)).path)
        return path

    if (wanted := wanted or await state_on_worker(await on_worker())) is None:
        raise SnapshotDamaged(f"{path} cannot be read")
    await attempt.check_before_change()
    attempt.settled()  # a snapshot in a Pod changes no volume
    await distribute(wanted, volumes, unprepared, on_worker)
    await gather(*(_restore(attempt, volume) for volume in unprepared))


async def _restore(attempt: Attempt, volume: MemberVolume) -> None:
    size = await volume.size_of(SOURCE)
    await attempt.check_before_change()
    await volume.prepare(attempt.token, size)
    attempt.settled()


async def _copy_restored(attempt: Attempt, volume: MemberVolume, other: MemberVolume) -> None:
    await attempt.check_before_change()
    size = await volume.receive_restored(other)
    await attempt.check_before_change()
    await volume.prepare(attempt.token, size, is_received=True)
    attempt.settled()
