"""Reads how much a Pod of ours may write to its scratch directory. `df` shows the node's disk, not the Pod's limits.

Admission may add such a limit, and the kubelet evicts a Pod that exceeds it.
"""

from replace_etcd.kubernetes.objects import Object, PodTemplate
from replace_etcd.kubernetes.placement.resources import limit_of_empty_dir
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, SCRATCH
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.remedy import Remedy
from replace_etcd.snapshot.file import space_needed

WITHOUT_LIMIT = Remedy.of(
    "exempt that Pod from the policy that limits its emptyDir or its ephemeral storage",
    why="REPLACE_ETCD_POD_LABELS gives the Pod labels by which a policy can recognise it",
).otherwise("if a LimitRange sets that limit, raise its default and its maximum for ephemeral-storage")


def scratch_limit(pod: PodTemplate) -> int:
    """Return the bytes that an admitted Pod of ours may have in `SCRATCH`; 0 if only the disk limits them."""
    mounts = [mount for each in pod.all_containers if each.name == CONTAINER for mount in each.mounts]
    return next((limit_of_empty_dir(pod, mount.name) for mount in mounts if mount.path == SCRATCH), 0)


def with_room(resources: Object, database_bytes: int) -> Object:
    """Return `resources` that ask for a snapshot's room. GKE Autopilot takes the request as the limit."""
    room = {
        "ephemeral-storage": str(space_needed(database_bytes + database_bytes // 4))
    }  # etcd may grow meanwhile
    return {part: resources.get(part, {}) | room for part in ("requests", "limits")}


def why_snapshot_exceeds_limit(pod: PodTemplate, database_bytes: int) -> Failure | None:
    """Return why the kubelet would evict this admitted Pod for a snapshot. The plan and the step both ask this."""
    limit, needed = scratch_limit(pod), space_needed(database_bytes)
    if not limit or limit >= needed:
        return None
    cause = (
        f"pod {pod.name} may write {size_in_words(limit)} to {SCRATCH}, but a snapshot of"
        f" {size_in_words(database_bytes)} needs {size_in_words(needed)}"
    )
    return Failure(cause=cause, remedies=[WITHOUT_LIMIT])
