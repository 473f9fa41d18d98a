"""Checks whether a claim has a usable PersistentVolume, or could be bound to an existing volume; no I/O.

https://kubernetes.io/docs/concepts/storage/persistent-volumes/#binding
"""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.placement.resources import quantity

NO_PROVISIONER = "kubernetes.io/no-provisioner"
RETAIN = "Retain"
KEPT_FOR = "replace-etcd/kept-for"  # on a volume left on a dead node: its former user and reclaim policy


def fits_claim(volume: Object, wanted: Object) -> bool:
    """Whether a PersistentVolume is unbound and satisfies the spec of a claim."""
    offered = volume["spec"]
    return (
        not offered.get("claimRef")
        and not volume["metadata"].get("deletionTimestamp")
        and (offered.get("storageClassName") or "") == (wanted.get("storageClassName") or "")
        and (offered.get("volumeMode") or "Filesystem") == (wanted.get("volumeMode") or "Filesystem")
        and set(wanted["accessModes"]) <= set(offered["accessModes"])
        and quantity(offered["capacity"]["storage"]) >= quantity(wanted["resources"]["requests"]["storage"])
    )


def claim_problem(claim: Object) -> str:
    """Return why a new pod cannot use the claim; empty if the claim is usable."""
    name, phase = claim["metadata"]["name"], (claim.get("status") or {}).get("phase", "Bound")
    if since := claim["metadata"].get("deletionTimestamp"):
        return f"claim {name} is being deleted since {since}"
    return "" if phase == "Bound" else f"claim {name} is {phase}, not Bound"


def volume_problem(name: str, volume: Object | None) -> str:
    """Return why a new pod cannot use the PersistentVolume of a bound claim; empty if the volume is usable."""
    if volume is None:
        return f"PersistentVolume {name} does not exist"
    if since := volume["metadata"].get("deletionTimestamp"):
        return f"PersistentVolume {name} is being deleted since {since}"
    status = volume.get("status") or {}
    if status.get("phase") in ("Failed", "Released"):
        return ": ".join(
            filter(None, [f"PersistentVolume {name} is {status['phase']}", status.get("message")])
        )
    return ""
