"""Decides whether only a person may give up an emptyDir, which a replacement deletes with the failed pod. No I/O.

No other Pod can list, compare or keep the files of an emptyDir. So even a member whose keys the survivors have may have
the only copy of another file, such as a backup. The plan refuses for these reasons, and `diagnose` advises `--source`.
"""

from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.etcd_diagnosis import Cause


def why_to_decide(pod: Pod, container: str, volume: EmptyDir, cause: Cause | None) -> str:
    """Return what may be lost; empty if etcd has lost its data, and no other container writes to the volume."""
    writers = [
        other.name
        for other in pod.lasting_containers
        if other.name != container
        and any(mount.name == volume.name and not mount.is_read_only for mount in other.mounts)
    ]
    if cause is Cause.LOST_DATA and not writers:
        return ""
    files = f"the files of container {writers[0]}" if cause is Cause.LOST_DATA else "every file"
    return f"a replacement of {pod.name} deletes {files} in {volume}, which no other Pod can check or keep"
