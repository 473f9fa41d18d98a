"""The patches that scale a workload to zero and back; no I/O. Annotations keep what has to be restored.

With `whenScaled: Delete`, scaling a StatefulSet down would delete its claims. The policy changes in the same patch as
the size, so that the controller never sees one change without the other.
"""

from replace_etcd.kubernetes.cluster import Patch
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.objects import StatefulSet, Workload

REPLICAS = "replace-etcd/replicas-before-restore"
WHEN_SCALED = "replace-etcd/when-scaled-before-restore"
POLICY = "persistentVolumeClaimRetentionPolicy"


def size_of(workload: Workload) -> int:
    """The number of replicas; for a workload that a recovery has stopped, the number before that."""
    return int(workload.replicas or workload.annotations.get(REPLICAS, 0))


def with_size(workload: StatefulSet, size: int) -> StatefulSet:
    """Return the workload as it would be with this number of replicas."""
    return workload.with_spec({"replicas": size})


def scaled_up(size: int, workload: Workload | None) -> Patch:
    """Return the patch after which the workload has at least this number of replicas."""
    return [added("/spec/replicas", size)] if workload and workload.replicas < size else []


def is_stopped_by_recovery(workload: Workload) -> bool:
    """Whether a recovery has stopped the workload and not started it again, even if somebody else has scaled it up."""
    return REPLICAS in workload.annotations


def scaled_to_zero(workload: Workload | None) -> Patch:
    """Return the patch that stops the workload; empty if it has no replicas."""
    if workload is None or not workload.replicas:
        return []
    noted, patch = {REPLICAS: str(size_of(workload))}, [added("/spec/replicas", 0)]
    if StatefulSet(workload).claim_policy_when_scaled == "Delete":
        noted[WHEN_SCALED] = "Delete"
        patch.append(added(f"/spec/{POLICY}/whenScaled", "Retain"))
    return [*patch, added("/metadata/annotations", workload.annotations | noted)]


def scaled_back(workload: Workload | None, at_least: int = 0) -> Patch:
    """Return the patch that undoes `scaled_to_zero`. A size that somebody else has set since then stays."""
    if workload is None:
        return []
    noted, size = workload.annotations, size_of(workload) or at_least
    patch = [] if size == workload.replicas else [added("/spec/replicas", size)]
    if WHEN_SCALED in noted:
        patch.append(added(f"/spec/{POLICY}/whenScaled", noted[WHEN_SCALED]))
    others = {key: value for key, value in noted.items() if key not in (REPLICAS, WHEN_SCALED)}
    return patch if others == noted else [*patch, added("/metadata/annotations", others)]
