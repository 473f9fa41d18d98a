"""Preflight: finds other field managers of the StatefulSet fields that the replacement edits."""

from datetime import UTC, datetime, timedelta

from replace_etcd.cluster import FIELD_MANAGER
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.field_owners import FieldOwner, is_run_by_people, owners
from replace_etcd.kubernetes.edits.patches import replaced
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState

NAME = "no other manager"
SOON = timedelta(minutes=1)


def check_managers(state: PreflightState) -> None:
    """Refuse if a controller applies the flag or the update strategy, because it would overwrite the edit.

    A tool that people run by hand causes only a warning.
    """
    if not state.edit_policy.allows_edits:
        state.findings.ok(NAME, "its controller would undo an edit, so nothing is edited")
        return
    found = owners(state.stateful_set, state.joining.edited_fields(state.flag))
    others = [owner for owner in found if owner.manager != FIELD_MANAGER]
    applying = [owner for owner in others if owner.applies]
    controllers = [owner for owner in applying if not is_run_by_people(owner)]
    if controllers:
        state.findings.refuse(NAME, _listed(controllers), _remove_ownership(state))
    elif applying:
        tools = " and ".join(sorted({owner.manager for owner in applying}))
        way_out = f"do not run {tools} for this StatefulSet until the end: it would overwrite the edit"
        state.findings.warn(NAME, _listed(applying), way_out)
    elif recent := _recent(state, others):
        way_out = "if that is a controller, pause it: it could revert the edit, and the run would roll back"
        state.findings.warn(NAME, f"just edited by {', '.join(recent)}", way_out)
    else:
        state.findings.ok(NAME, "nobody applies the flag or updateStrategy")


def _remove_ownership(state: PreflightState) -> WayOut:
    change = [replaced("/metadata/managedFields", [{}])]
    return WayOut(
        sentence="pause it, then remove its ownership",
        commands=[kubectl_commands.patch(state.namespace, "statefulset", state.stateful_set_name, change)],
    )


def _listed(applying: list[FieldOwner]) -> str:
    return "; ".join(f"{owner.manager} applies {', '.join(owner.fields)}" for owner in applying)


def _recent(state: PreflightState, others: list[FieldOwner]) -> list[str]:
    """Return the field managers that edited the fields within the last minute, other than by creating the object."""
    made = state.stateful_set["metadata"].get("creationTimestamp", "")
    return [
        f"{owner.manager} at {owner.time:%H:%M:%S}"
        for owner in others
        if owner.time and owner.time > datetime.fromisoformat(made) and datetime.now(UTC) - owner.time < SOON
    ]
