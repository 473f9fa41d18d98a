"""The earlier shapes of a recovery's target."""

from typing import Any

from replace_etcd.models.recovery import UNNAMED_NODE, Action, LostNode, Procedure

Fields = dict[str, Any]


def with_procedure(target: Fields) -> Fields:
    """Releases up to 0.6.0 store no procedure. In their targets, the first of these parts that is set decides."""
    if "procedure" in target:
        return target
    repair, renaming = _part(target, "repair"), _part(target, "renaming")
    is_repair = repair and not repair.get("is_part_of_restore")
    signs = {
        Procedure.FREE_SPACE: is_repair and repair.get("space"),
        Procedure.CHANGE_TEMPLATE: is_repair,
        Procedure.UPDATE_PEER_URLS: renaming.get("quorum_of"),
        Procedure.START_PODS: target.get("held_back"),
        Procedure.ADD_MEMBERS: target.get("addition"),
        Procedure.SET_PASSWORD: target.get("password_change"),
        Procedure.UNDO: target.get("action") == Action.UNDO,
        Procedure.DELETE_OLD_DATA: target.get("action") == Action.DELETE_OLD_DATA,
    }
    procedure = next((procedure for procedure, sign in signs.items() if sign), Procedure.RESTORE)
    return target | {"procedure": procedure.value}


def with_volume(lost_node: Fields) -> Fields:
    """Releases up to 0.4.0 store the volume only as a part of the name."""
    name = str(lost_node.get("name"))
    if not name.startswith(UNNAMED_NODE):
        return lost_node
    return lost_node | LostNode.of_volume(name.removeprefix(UNNAMED_NODE)).model_dump(include={"volume"})


def with_certain_revision(record: Fields) -> Fields:
    """Lower the source's revision to one that the restored members are certain to have.

    Up to release 0.4.0, it includes the entries that the opened copy had added itself. Only the record is upgraded,
    because the audit shows the revision that the approver saw.
    """
    target = _part(record, "recovery")
    match source := _part(target, "source"):
        case {"revision": int(revision), "own_entries": int(own_entries)}:
            certain = source | {"revision": revision - own_entries, "own_entries": 0}
            return record | {"recovery": target | {"source": certain}}
    return record


def _part(fields: Fields, name: str) -> Fields:
    return part if isinstance(part := fields.get(name), dict) else {}
