"""Decides whether the source's snapshot may be copied to the worker after the restore, to shorten the outage.

The snapshot is first saved in a recovery Pod. Its transfer to the worker is not postponed if that Pod is about to be
replaced, or if old data will not stay on its volume (`gives_data_up`), so that only the worker's copy would keep it.
"""

import asyncio
import hashlib
from pathlib import Path

from replace_etcd.models.recovery import RecoveryRequest, RecoveryTarget
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import SnapshotToCopy
from replace_etcd.recovery.restore.part import restore_in
from replace_etcd.recovery.restore.source import file_of
from replace_etcd.recovery.volumes.fetching import name_of_copy
from replace_etcd.recovery.volumes.pod import SHELL
from replace_etcd.recovery.volumes.volume import SOURCE, MemberVolume
from replace_etcd.settings import Settings
from replace_etcd.snapshot.on_worker import host


async def postponed_copy(
    settings: Settings, target: RecoveryTarget, request: RecoveryRequest, holder: MemberVolume
) -> SnapshotToCopy | Snapshot | None:
    """Return the copy to make once etcd serves; None if the restore has to wait for the copy.

    The file of `--from-snapshot` needs no copy, and is returned as a `Snapshot`. The Pod of `holder` has the source's
    snapshot. If that Pod does not mount its volume yet, it is replaced after the members stop, and loses the snapshot.
    """
    restore = restore_in(target)
    # A provisional restore reads the volumes again after the members stop, and then saves a new snapshot.
    loses_snapshot = not (holder.has_data or restore.is_provisional)
    if request.dry_run or restore.source is None or target.gives_data_up or loses_snapshot:
        return None
    if request.from_snapshot:
        path, _ = await asyncio.to_thread(file_of, settings, request.from_snapshot)
        return await asyncio.to_thread(_describe_file, path, restore.source.revision)
    size = await holder.size_of(SOURCE)
    name = name_of_copy(target, "recovery")
    return SnapshotToCopy(
        user_cluster=target.user_cluster,
        pod=holder.pod_name,
        pod_uid=holder.pod_uid,
        containers=[SHELL],
        path_in_pod=SOURCE,
        snapshot=Snapshot(host=host(), path=name, size=size, sha256="", revision=restore.source.revision),
    )


def _describe_file(path: Path, revision: int) -> Snapshot:
    """Describe a snapshot file by its checksum and its resolved path.

    Local mode links the person's file into the snapshot directory, and removes that link after the run.
    """
    with path.open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        return Snapshot(
            host=host(), path=str(path.resolve()), size=file.tell(), sha256=sha256, revision=revision
        )
