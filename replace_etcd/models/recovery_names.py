"""What people call each procedure of `recover`. To programs, every procedure is a recovery that ends as `recovered`."""

from typing import NamedTuple

from replace_etcd.models.recovery import RecoveryTarget


class Names(NamedTuple):
    """What people call a run, such as "the repair", and its success, such as "repaired"."""

    subject: str
    success: str


RECOVERY = Names("the recovery", "recovered")
REPAIR = Names("the repair", "repaired")
NAMES = {
    "restore": RECOVERY,
    "undo": Names("the undoing of the recovery", "undone"),
    "delete-old-data": Names("the cleanup after the recovery", "old data deleted"),
    "add-members": Names("the addition of the missing members", "members added"),
    "start-pods": Names("the start of the missing pods", "pods started"),
    "update-peer-urls": Names("the update of the peer URLs", "addresses updated"),
    "set-password": Names("the change of the root password", "password changed"),
    "free-space": REPAIR,
    "change-template": REPAIR,
}


def names_of(procedure: str) -> Names:
    """Return the names of a procedure, or of the request's action while the plan has not chosen a procedure."""
    return NAMES.get(procedure.replace("_", "-"), RECOVERY)


def procedure_in(target: RecoveryTarget) -> str:
    """Return a target's procedure as the audit spells it."""
    return target.procedure.name.lower().replace("_", "-")
