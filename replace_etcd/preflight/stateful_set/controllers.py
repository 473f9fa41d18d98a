"""Preflight: finds who else replaces members or manages the StatefulSet, and decides who adds the new member.

Two parties must never change the membership at the same time. The first check selects the variant of the replacement
(`replace_etcd.models.variants`).
"""

from datetime import UTC, datetime, timedelta

from replace_etcd.cluster import FIELD_MANAGER, USER_CLUSTER, Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.field_owners import FieldOwner, appliers, is_run_by_people, owners
from replace_etcd.kubernetes.edits.patches import replaced
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.kubernetes.shapes.known_shapes import recognise
from replace_etcd.models.discovery import JoinMethod
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState

NAME = "who replaces members"
OWNER = "owner of the StatefulSet"
ADDS = "replace-etcd, which also adds the new one"
MANAGER = "no other manager"
SOON = timedelta(minutes=1)


def refuse_if_others_replace(state: PreflightState, stateful_set: Object) -> bool:
    """Refuse the StatefulSet if something else replaces its members, and return whether it was refused.

    An image that only adds the new member is no reason to refuse: the replacement does the rest, and waits for the
    image.
    """
    etcd = read_etcd(stateful_set)
    if etcd is None:
        return False
    signs = ", ".join(etcd.evidence)
    # An unfinished replacement may have set `existing` itself. That does not change who adds the member.
    begun = state.begun
    flag_was_edited = etcd.joins_by_itself and begun is not None and begun.joining.edits_flag
    if etcd.join_method is JoinMethod.ADDED or flag_was_edited:
        product = f"{etcd.recognised_as}: {signs}" if signs else "no known product"
        state.findings.ok(NAME, f"{ADDS} ({product})")
        return False
    found = f"{etcd.namespace}/{etcd.name}: {signs}"
    if etcd.join_method is JoinMethod.IMAGE:
        state.joins_by_itself, state.is_reconciled = True, etcd.is_reconciled
        evidence = f"{etcd.recognised_as} adds members by itself in {found}"
        state.findings.ok(NAME, f"{evidence}; it adds the new one, and replace-etcd does the rest")
        return False
    evidence = f"{etcd.recognised_as} manages {found}"
    state.findings.refuse(NAME, evidence, f"its own way: {etcd.own_way}", fatal=True)
    return True


def warn_of_unknown_owners(state: PreflightState) -> None:
    """Warn of an owner whose controller is not known: it may revert the edits, or change the membership itself.

    Operators do not always mark their reference as the controller, so every custom resource counts.
    """
    known = recognise(state.stateful_set, state.etcd_container)[0].owner
    owners = [
        f"{owner['kind']} {owner['name']} ({owner['apiVersion']})"
        for owner in state.stateful_set["metadata"].get("ownerReferences") or []
        if (group := owner["apiVersion"].rpartition("/")[0]) or owner.get("controller")
        if not (known and group == known) and group != USER_CLUSTER.group
    ]
    if owners and state.in_place:
        evidence = f"{', '.join(owners)} owns {state.stateful_set_name}, and may restart pods or change etcd's members"
        way_out = "if its controller does either, pause it until the replacement has ended"
        state.findings.warn(OWNER, evidence, way_out)
    elif owners:
        evidence = (
            f"{', '.join(owners)} owns {state.stateful_set_name}; it is not known whether its controller reverts"
            " edits of the StatefulSet, restarts pods, or changes etcd's members"
        )
        state.findings.warn(OWNER, evidence, "pause that controller until the replacement has ended")


def check_managers(state: PreflightState) -> None:
    """Refuse if a controller applies the flag or the update strategy, because it would overwrite the edit.

    A tool that people run by hand causes only a warning.
    """
    if not state.edit_policy.allows_edits:
        why = "in place" if state.in_place else "its controller would undo an edit, so"
        state.findings.ok(MANAGER, f"{why} nothing is edited")
        return
    for tool, sign, pause in appliers(state.stateful_set):
        evidence = f"{tool} manages {state.stateful_set_name} ({sign}); a sync may restart a survivor"
        state.findings.warn(tool, evidence, f"use --procedure in-place, or pause it first: {pause}")
    found = owners(state.stateful_set, state.joining.edited_fields(state.flag))
    others = [owner for owner in found if owner.manager != FIELD_MANAGER]
    applying = [owner for owner in others if owner.applies]
    controllers = [owner for owner in applying if not is_run_by_people(owner)]
    if controllers:
        state.findings.refuse(MANAGER, _listed(controllers), _remove_ownership(state))
    elif applying:
        tools = " and ".join(sorted({owner.manager for owner in applying}))
        way_out = f"do not run {tools} for this StatefulSet until the end: it would overwrite the edit"
        state.findings.warn(MANAGER, _listed(applying), way_out)
    elif recent := _recent(state, others):
        way_out = "if that is a controller, pause it: it could revert the edit, and the run would roll back"
        state.findings.warn(MANAGER, f"just edited by {', '.join(recent)}", way_out)
    else:
        state.findings.ok(MANAGER, "nobody applies the flag or updateStrategy")


def _remove_ownership(state: PreflightState) -> WayOut:
    change = [replaced("/metadata/managedFields", [{}])]
    return WayOut(
        sentence="use --procedure in-place; or pause it, then remove its ownership",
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
