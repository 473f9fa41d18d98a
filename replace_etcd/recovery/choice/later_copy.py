"""Decides whether the restore waits for a copy of the source's snapshot, and describes the copy that can wait."""

import asyncio
import hashlib
from pathlib import Path

from replace_etcd.models.recovery import RecoveryRequest, RecoveryTarget
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import SnapshotToCopy
from replace_etcd.recovery.choice.source import file_of
from replace_etcd.recovery.volumes.fetching import name_of_copy
from replace_etcd.recovery.volumes.pod import SHELL
from replace_etcd.recovery.volumes.volume import SOURCE, MemberVolume
from replace_etcd.settings import Settings
from replace_etcd.snapshot.on_worker import host


async def plan_copy(
    settings: Settings, target: RecoveryTarget, request: RecoveryRequest, holder: MemberVolume
) -> dict[str, Snapshot | SnapshotToCopy]:
    """Return the fields of the examination's result that stand for the copy; none if the restore has to wait for it.

    The `holder` has the snapshot. If it lacks its volume so far, its Pod is replaced after the stop.
    """
    loses_snapshot = not (holder.has_data or target.is_provisional)
    if request.dry_run or target.source is None or target.gives_data_up or loses_snapshot:
        return {}
    if request.from_snapshot:
        path, _ = await asyncio.to_thread(file_of, settings, request.from_snapshot)
        return {"given": await asyncio.to_thread(_described, path, target.source.revision)}
    size = await holder.size_of(SOURCE)
    name = name_of_copy(target, "recovery")
    to_copy = SnapshotToCopy(
        user_cluster=target.user_cluster,
        pod=holder.pod_name,
        pod_uid=holder.pod_uid,
        containers=[SHELL],
        path_in_pod=SOURCE,
        snapshot=Snapshot(host=host(), path=name, size=size, sha256="", revision=target.source.revision),
    )
    return {"to_copy": to_copy}


def _described(path: Path, revision: int) -> Snapshot:
    """Local mode links the person's file into the snapshot directory, and removes that link after the run."""
    with path.open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        return Snapshot(
            host=host(), path=str(path.resolve()), size=file.tell(), sha256=sha256, revision=revision
        )
