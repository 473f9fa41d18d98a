"""Finds the field managers that own fields of an object, from `metadata.managedFields`; no I/O.

A manager that *applies* a field (server-side apply, as GitOps tools do) overwrites our edit at its next apply; a
manager that only updated the field does not
(https://kubernetes.io/docs/reference/using-api/server-side-apply/#field-management).
"""

import json
from collections.abc import Iterator
from datetime import datetime
from typing import Any

from replace_etcd.kubernetes import flux
from replace_etcd.kubernetes.argo_cd import ARGO_CD, UNKNOWN, tracked_by
from replace_etcd.kubernetes.cluster import USER_CLUSTER
from replace_etcd.kubernetes.objects import OwnerReference, Resource
from replace_etcd.models import Message
from replace_etcd.models.healer import Healer

APPLY = "Apply"
RUN_BY_PEOPLE = ("kubectl", "helm", "Terraform", "pulumi")
"""Prefixes of the default field manager names of tools that people run by hand."""
APPLIERS = {
    ARGO_CD: (
        ("argocd.argoproj.io/", "argocd-"),
        "note the sync policy, pause each parent Application or ApplicationSet, and run"
        " `argocd app set {name} --sync-policy none` (with --source-position 1 for several sources)",
    ),
    "Flux": (("kustomize.toolkit.fluxcd.io/",), flux.how_to_pause("kustomization", flux.KUSTOMIZATION)),
    "Flux's helm-controller": (
        ("helm.toolkit.fluxcd.io/",),
        flux.how_to_pause("helmrelease", flux.HELM_RELEASE),
    ),
    "Fleet": (("objectset.rio.cattle.io/",), "set spec.paused in its GitRepo"),
    "Config Sync": (("configsync.gke.io/", "configmanagement.gke.io/"), "scale its reconciler to 0"),
    "kapp-controller": (("kapp.k14s.io/app",), "run `kctrl app pause -a {name}`"),
}
"""For each tool, the beginnings of its labels, annotations and field managers, and how it is paused."""
PAUSE_OF_OWNER = {"ApplicationSet": "turn automated sync off in its template"}


class FieldOwner(Message):
    """A field manager, and those of the requested fields that it owns."""

    manager: str
    operation: str
    time: datetime | None = None
    fields: list[str]

    @property
    def applies(self) -> bool:
        """Whether the manager uses server-side apply, and so overwrites edits at its next apply."""
        return self.operation == APPLY


def is_run_by_people(owner: FieldOwner) -> bool:
    """Whether the manager is a tool that applies only when somebody runs it, and not a controller."""
    return owner.manager.startswith(RUN_BY_PEOPLE) and not owner.manager.endswith("-controller")


def owners(found: Resource, pointers: list[str]) -> list[FieldOwner]:
    """Return the managers of the fields at these JSON pointers; a list of unnamed items counts as one field."""
    paths = {pointer: _path(found.json, pointer) for pointer in pointers}
    answer = []
    for entry in found.managed_fields:
        if entry.subresource:
            continue
        owned = [pointer for pointer, path in paths.items() if _owns(entry.fields, path)]
        if owned:
            answer.append(
                FieldOwner(
                    manager=entry.manager, operation=entry.operation, time=entry.written_at, fields=owned
                )
            )
    return answer


def _path(document: Any, pointer: str) -> list[str]:
    """Convert a JSON pointer to the notation of fieldsV1: `f:name`, and `k:{"name":"x"}` for an item of a list."""
    steps = []
    for part in pointer.strip("/").split("/"):
        if not isinstance(document, list):
            steps.append(f"f:{part}")
            document = document.get(part, {}) if isinstance(document, dict) else {}
            continue
        document = document[int(part)]
        if not isinstance(document, dict) or "name" not in document:
            break
        steps.append("k:" + json.dumps({"name": document["name"]}, separators=(",", ":")))
    return steps


def _owns(fields: Any, path: list[str]) -> bool:
    for step in path:
        if not isinstance(fields, dict) or step not in fields:
            return False
        fields = fields[step]
    return True


def controlling_owners(found: Resource) -> list[OwnerReference]:
    """Return the owners that may revert an edit: the controller, and any owner outside the core API group.

    Operators do not always mark their reference as the controller. An OnPremUserCluster does not count, because the
    vendor's own runbook edits its StatefulSet.
    """
    return [
        owner
        for owner in found.owners
        if (group := owner.api_version.rpartition("/")[0]) or owner.is_controller
        if group != USER_CLUSTER.group
    ]


def healers_of(found: Resource) -> list[Healer]:
    """Return the controllers and tools that would revert an edit, judging only by the object's own metadata."""
    controllers = [
        Healer(
            name=f"the controller of {owner.kind} {owner.name}",
            pause=PAUSE_OF_OWNER.get(owner.kind, ""),
        )
        for owner in controlling_owners(found)
    ]
    return [*controllers, *(Healer(name=tool, pause=pause) for tool, _, pause in appliers(found))]


def appliers(stateful_set: Resource) -> Iterator[tuple[str, str, str]]:
    """Yield each tool that would undo an edit, the label, annotation or manager that shows it, and how to pause it.

    With client-side apply such a tool owns no field, but it marks the object.
    """
    marks = stateful_set.labels | stateful_set.annotations
    signs = [*marks, *(entry.manager for entry in stateful_set.managed_fields)]
    for tool, (prefixes, pause) in APPLIERS.items():
        if found := [sign for sign in signs if sign.startswith(prefixes)]:
            values = {
                key.rpartition("/")[2]: value for key, value in marks.items() if key.startswith(prefixes)
            }
            name = (tracked_by(stateful_set) if tool == ARGO_CD else values.get("name")) or UNKNOWN
            yield tool, found[0], pause.format(name=name, namespace=values.get("namespace", "NAMESPACE"))
