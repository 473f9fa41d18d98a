"""The PodDisruptionBudget as it was, and the strict one that replaces it for the time of a replacement."""

import json
from typing import Any

from replace_etcd.cluster import AdminCluster, Kind, Object, Patch
from replace_etcd.errors import Forbidden, PreconditionFailed
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.models.plan import Backup
from replace_etcd.models.steps import BudgetInput
from replace_etcd.settings import Settings

# Fields that the server sets, and refuses or ignores in a POST: a backup with a resourceVersion cannot be created.
SERVER_FIELDS = ("resourceVersion", "uid", "creationTimestamp", "generation", "managedFields", "selfLink")
TEMPORARY = "replace-etcd/temporary-budget-of"
INSTEAD_OF = (
    "replace-etcd/instead-of"  # the original spec, so that it can be restored even if the record is lost
)
ANNOTATIONS = (TEMPORARY, INSTEAD_OF)
STAYS_STRICT = "PodDisruptionBudget {} admits no eviction until the replacement is finished"


def usual_budget_name(stateful_set: str, settings: Settings) -> str:
    """Return the name of the budget for a StatefulSet, unless another one selects its pods."""
    return settings.pdb if stateful_set == settings.stateful_set else f"{stateful_set}-pdb"


def controller_of(budget: Object) -> str | None:
    """Return the controller that makes the budget, and would make it again; None if there is none."""
    owners = budget["metadata"].get("ownerReferences") or []
    return next((f"{o['kind']} {o['name']}" for o in owners if o.get("controller")), None)


def without_server_fields(budget: Object) -> Object:
    """Return a backup that can be created again: names, labels, annotations, owners and spec."""
    metadata = {key: value for key, value in budget["metadata"].items() if key not in SERVER_FIELDS}
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata,
        "spec": budget["spec"],
    }


def backup_of(budget: Object | None, recorded: Backup | None) -> Backup:
    """Return the budget to restore: the one that exists, or, if that is temporary or deleted, the one of the record."""
    if budget is not None and not is_temporary(budget):
        return Backup(manifest=without_server_fields(budget))
    if recorded is not None:
        return recorded
    spec = (budget["metadata"]["annotations"] if budget else {}).get(INSTEAD_OF)
    if budget is None or spec is None:
        return Backup()
    manifest = without_server_fields(budget) | {"spec": json.loads(spec)}
    annotations = {k: v for k, v in budget["metadata"]["annotations"].items() if k not in ANNOTATIONS}
    return Backup(manifest=manifest | {"metadata": manifest["metadata"] | {"annotations": annotations}})


def is_ours_to_restore(budget: Object | None, recorded: Backup | None) -> bool:
    """Whether a replacement that has a backup of the budget has deleted it, or made it strict."""
    changed = budget is None or is_temporary(budget)
    return changed and recorded is not None and recorded.manifest is not None


def temporary_annotations(input: BudgetInput) -> dict[str, str]:
    """Return the annotations of a temporary budget."""
    backup = input.backup.manifest
    return {TEMPORARY: input.fence.workflow_id} | ({INSTEAD_OF: json.dumps(backup["spec"])} if backup else {})


def may_be_deleted(budget: Object, input: BudgetInput) -> bool:
    """Return True; `PreconditionFailed` if the budget is neither temporary nor the one that was backed up."""
    backup = input.backup.manifest
    if is_temporary(budget):  # left by an earlier run; it would block the eviction
        return True
    if (
        backup is None
        or budget["spec"] != backup["spec"]
        or budget["metadata"]["uid"] != input.target.pdb_uid
    ):
        raise PreconditionFailed(f"PodDisruptionBudget {input.target.pdb} has changed since it was backed up")
    return True


def strict_patch(budget: Object, input: BudgetInput) -> Patch:
    """Return the patch that makes the budget admit no eviction; empty if it is temporary, or somebody else's."""
    backup = input.backup.manifest
    if is_temporary(budget) or backup is None or budget["spec"] != backup["spec"]:
        return []
    annotations = {**(budget["metadata"].get("annotations") or {}), **temporary_annotations(input)}
    return [
        added("/metadata/annotations", annotations),
        added("/spec", strict_spec(budget["spec"]["selector"])),
    ]


def restoring_patch(budget: Object, wanted: Object) -> Patch:
    """Return the patch from the temporary budget to the backup; empty if it is restored, or somebody else's.

    A controller may have restored the spec, but not removed our annotations.
    """
    ours = (strict_spec(wanted["spec"]["selector"]), wanted["spec"])
    if not is_temporary(budget) or budget["spec"] not in ours:
        return []
    annotations = wanted["metadata"].get("annotations") or {}
    return [added("/metadata/annotations", annotations), added("/spec", wanted["spec"])]


def missing_budget(name: str) -> str:
    """Say that there is no budget, as before the replacement."""
    way_out = "if somebody deleted it by step 2 of the runbook, apply its backup"
    return f"there is no PodDisruptionBudget {name}, as before the replacement; {way_out}"


def strict_spec(selector: Object) -> Object:
    """Return the spec of a budget that admits no eviction."""
    return {"selector": selector, "maxUnavailable": 0}


def is_temporary(budget: Object) -> bool:
    """Whether a replacement has made the budget, or made it strict."""
    return TEMPORARY in (budget["metadata"].get("annotations") or {})


async def with_existing_owners(cluster: AdminCluster, manifest: Object) -> Object:
    """Return the manifest without owners that do not exist: the garbage collector would delete the budget at once.

    An owner that this worker may not read is left out as well: a budget without an owner still protects the pods.
    """
    metadata: dict[str, Any] = dict(manifest["metadata"])
    owners = metadata.pop("ownerReferences", None) or []
    existing = [owner for owner in owners if await _exists(cluster, owner, metadata["namespace"])]
    return manifest | {"metadata": metadata | ({"ownerReferences": existing} if existing else {})}


async def _exists(cluster: AdminCluster, owner: Object, namespace: str) -> bool:
    kind = Kind(owner["apiVersion"], owner["kind"].lower() + "s", owner["kind"])
    try:
        found = await cluster.get(kind, owner["name"], namespace)
    except Forbidden:
        return False
    return found is not None and bool(found["metadata"]["uid"] == owner["uid"])
