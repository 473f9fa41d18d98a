"""Checks whether a bound claim and its PersistentVolume are usable; no I/O."""

from replace_etcd.kubernetes.objects import Claim, PersistentVolume

RETAIN = "Retain"
KEPT_FOR = "replace-etcd/kept-for"  # on a volume that a member has left: its former user and reclaim policy


def trial_claim_name(claim: str) -> str:
    """Return the name of the trial claim, which tries out the volume that this claim's successor will get."""
    return f"{claim}-next"


def claim_problem(claim: Claim) -> str:
    """Return why a new pod cannot use the claim; empty if the claim is usable."""
    if claim.is_terminating:
        return f"claim {claim.name} is being deleted since {claim.deletion_timestamp}"
    return "" if claim.phase in ("", "Bound") else f"claim {claim.name} is {claim.phase}, not Bound"


def volume_problem(name: str, volume: PersistentVolume | None) -> str:
    """Return why a new pod cannot use the PersistentVolume of a bound claim; empty if the volume is usable."""
    if volume is None:
        return f"PersistentVolume {name} does not exist"
    if volume.is_terminating:
        return f"PersistentVolume {name} is being deleted since {volume.deletion_timestamp}"
    if volume.phase in ("Failed", "Released"):
        return ": ".join(filter(None, [f"PersistentVolume {name} is {volume.phase}", volume.message]))
    return ""
