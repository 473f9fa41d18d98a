"""Retains a member's old PersistentVolume, so that it outlives the deletion of its claim."""

from replace_etcd.kubernetes.cluster import VOLUME, Patch
from replace_etcd.kubernetes.edits.patches import ChangePermit, added, guarded_patch, replaced, tested
from replace_etcd.kubernetes.objects import PersistentVolume
from replace_etcd.kubernetes.placement.binding import KEPT_FOR, RETAIN
from replace_etcd.models.errors import NotYet
from replace_etcd.runs.toolbox import Toolbox

POLICY = "persistentVolumeReclaimPolicy"


async def keep_volume(tools: Toolbox, permit: ChangePermit, name: str, claim: str, node: str) -> None:
    """Set the volume's reclaim policy to Retain, so that it outlives its claim; annotate the original policy."""

    def decide(found: PersistentVolume | None) -> Patch:
        if found is None:
            return []
        policy, annotations = found.reclaim_policy, found.annotations
        why = (
            f"{claim} until its member left this volume on {node}; its reclaim policy was {policy}."
            " Delete this volume when nobody needs its data."
        )
        noted = {KEPT_FOR: why, **annotations}
        if policy == RETAIN and noted == annotations:
            return []
        return [
            tested(f"/spec/{POLICY}", policy),
            replaced(f"/spec/{POLICY}", RETAIN),
            added("/metadata/annotations", noted),
        ]

    await guarded_patch(tools, permit, VOLUME, name, None, change=decide)
    volume = await tools.cluster.get(VOLUME, name)
    if volume is not None and volume.reclaim_policy != RETAIN:
        raise NotYet(
            f"somebody reverted the reclaim policy of PersistentVolume {name}, so its claim was not deleted"
        )
