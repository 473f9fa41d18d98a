"""Checks whether a bound claim and its PersistentVolume are usable; no I/O."""

from replace_etcd.cluster import Object

RETAIN = "Retain"
KEPT_FOR = "replace-etcd/kept-for"  # on a volume that a member has left: its former user and reclaim policy


def trial_claim_name(claim: str) -> str:
    """Return the name of the claim with which the successor of this claim's volume is tried."""
    return f"{claim}-next"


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


def claims_of(pod: Object) -> list[str]:
    """Return the names of the claims that a pod mounts."""
    volumes = pod["spec"].get("volumes") or []
    return [each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each]
