"""Checks that a snapshot still exists: a worker's disk can be lost, and so can a file in a Pod."""

import asyncio
from pathlib import Path
from typing import NamedTuple

from replace_etcd.etcd.client import output_of
from replace_etcd.kubernetes.cluster import POD, ReadOnly
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER
from replace_etcd.models.result import Snapshot
from replace_etcd.models.steps import SnapshotToCopy
from replace_etcd.snapshot.in_pod import PREPARE_SECONDS, SIZE
from replace_etcd.snapshot.on_worker import host
from replace_etcd.steps.toolbox import Toolbox


class Absence(NamedTuple):
    """Why a worker cannot confirm a snapshot's file. Both fields are empty if the file exists or none is expected."""

    loss: str = ""
    doubt: str = ""
    """Set if another worker wrote the file: it may be on that worker's local disk, or lost with that worker."""


async def absence_on_worker(snapshot: Snapshot | None) -> Absence:
    """Check that this worker sees the snapshot's file with its full size."""
    if snapshot is None or await asyncio.to_thread(_size_of, Path(snapshot.path)) == snapshot.size:
        return Absence()
    if snapshot.host == host():
        return Absence(loss=f"the snapshot {snapshot.path} on {snapshot.host} is gone or incomplete")
    unseen = f"the snapshot {snapshot.path} of {snapshot.host} cannot be found from {host()}"
    return Absence(doubt=f"{unseen}, and may be lost")


async def why_not_in_pod(tools: Toolbox, source: SnapshotToCopy | None) -> str:
    """Return why the Pod no longer has the file; empty if it has. The Pod's utility container must still run."""
    if source is None:
        return ""
    pod = await tools.cluster.get(POD, source.pod, source.user_cluster)
    if pod is None or pod.uid != source.pod_uid or pod.is_terminating:
        return f"pod {source.pod} was deleted, and the snapshot with that Pod"
    command = ReadOnly(["/bin/sh", "-c", SIZE, "sh", source.path_in_pod])
    answer = await tools.cluster.execute(
        source.user_cluster, source.pod, CONTAINER, command, seconds=PREPARE_SECONDS
    )
    is_whole = int(output_of("stat", answer)) == source.snapshot.size
    return "" if is_whole else f"the snapshot {source.path_in_pod} in pod {source.pod} is gone or incomplete"


def _size_of(path: Path) -> int | None:
    try:
        return path.stat().st_size
    except OSError:  # also a volume that has failed, or that this worker may not read
        return None
