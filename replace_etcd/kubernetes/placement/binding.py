"""Predicts which PersistentVolume a new claim gets; no I/O.

The rules are those of `FindMatchingVolume` in k8s.io/component-helpers, which the volume controller and the scheduler
share. With `WaitForFirstConsumer` the scheduler chooses a volume on a node that can run the pod. Otherwise the volume
controller takes the smallest volume at once, wherever that volume is.
"""

from dataclasses import dataclass, field
from decimal import Decimal

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.placement.scheduling import labels_of, matches_labels, volume_fits
from replace_etcd.kubernetes.placement.storage import trial_claim_name
from replace_etcd.kubernetes.quantity import quantity

NO_PROVISIONER = "kubernetes.io/no-provisioner"
BETA_CLASS = "volume.beta.kubernetes.io/storage-class"
NAMES_SHOWN = 5


@dataclass(frozen=True)
class Binding:
    """What a new claim gets: one of the free `volumes`, or a provisioned volume if there is no `problem` either."""

    volumes: list[str] = field(default_factory=list)
    problem: str = ""
    doubt: str = ""


def class_of(claim_or_volume: Object) -> str | None:
    """Return the name of the StorageClass; the beta annotation takes precedence. None means the default class."""
    annotations = claim_or_volume["metadata"].get("annotations") or {}
    name: str | None = annotations.get(BETA_CLASS, claim_or_volume["spec"].get("storageClassName"))
    return name


def matching_volumes(claim: Object, volumes: list[Object]) -> list[Object]:
    """Return the volumes that a new claim can be bound to. Volumes that are reserved for it exclude all others."""
    fitting = [volume for volume in volumes if _satisfies(volume, claim)]
    selector = claim["spec"].get("selector") or {}
    return [volume for volume in fitting if _is_reserved_for(volume, claim)] or [
        volume
        for volume in fitting
        if not volume["spec"].get("claimRef")
        and (volume.get("status") or {}).get("phase") == "Available"
        and (class_of(volume) or "") == (class_of(claim) or "")
        and matches_labels(selector, labels_of(volume))
    ]


def predict_binding(
    claim: Object, storage_class: Object | None, volumes: list[Object], nodes: list[Object]
) -> Binding:
    """Predict the binding of a new claim whose pod can run on `nodes`."""
    if name := claim["spec"].get("volumeName"):
        return Binding(problem=f"the claim's template names PersistentVolume {name}, and accepts no other")
    matching = matching_volumes(claim, volumes)
    usable = [volume for volume in matching if any(volume_fits(volume, node) for node in nodes)]
    waits = (storage_class or {}).get("volumeBindingMode") == "WaitForFirstConsumer"
    is_immediate = not waits or any(_is_reserved_for(volume, claim) for volume in matching)
    if is_immediate and matching:
        unusable = [volume for volume in matching if volume not in usable]
        safe = [volume for volume in usable if not any(_may_precede(each, volume) for each in unusable)]
        if safe:
            return Binding(volumes=_names(safe))
        return Binding(
            problem=f"the new claim is bound at once, without regard to the pod, and may get PersistentVolume"
            f" {_listed(unusable)}, which cannot be used on {_listed(nodes)}"
        )
    if storage_class is None or storage_class["provisioner"] == NO_PROVISIONER:
        return Binding(volumes=_names(usable), problem="" if usable else _none_is_free(claim, nodes))
    if problem := _provisioning_problem(claim, storage_class, nodes):
        return Binding(volumes=_names(usable), problem="" if usable else problem)
    doubt = (
        f"StorageClass {class_of(claim)} has volumeBindingMode Immediate, so its provisioner chooses the place of the"
        " new volume without regard to the pod"
    )
    return Binding(doubt="" if waits else doubt)


def _provisioning_problem(claim: Object, storage_class: Object, nodes: list[Object]) -> str:
    if claim["spec"].get("selector") is not None:
        return f"{_none_is_free(claim, nodes)}, and no volume is provisioned for a claim with a selector"
    terms = [term.get("matchLabelExpressions") or [] for term in storage_class.get("allowedTopologies") or []]
    if terms and not any(
        term and all(labels_of(node).get(each["key"]) in each["values"] for each in term)
        for term in terms
        for node in nodes
    ):
        return f"the allowedTopologies of StorageClass {class_of(claim)} exclude {_listed(nodes)}"
    return ""


def _satisfies(volume: Object, claim: Object) -> bool:
    offered, wanted = volume["spec"], claim["spec"]
    return (
        not volume["metadata"].get("deletionTimestamp")
        and (offered.get("volumeMode") or "Filesystem") == (wanted.get("volumeMode") or "Filesystem")
        and (offered.get("volumeAttributesClassName") or "")
        == (wanted.get("volumeAttributesClassName") or "")
        and set(wanted["accessModes"]) <= set(offered["accessModes"])
        and _size(volume) >= quantity(wanted["resources"]["requests"]["storage"])
    )


def _is_reserved_for(volume: Object, claim: Object) -> bool:
    """Whether the volume waits for a claim of this name, or is on trial for it. A UID means an earlier claim."""
    reference = volume["spec"].get("claimRef") or {}
    name = claim["metadata"]["name"]
    waits = reference.get("name") == name and not reference.get("uid")
    is_on_trial = reference.get("name") == trial_claim_name(name)
    return reference.get("namespace") == claim["metadata"]["namespace"] and (waits or is_on_trial)


def _may_precede(one: Object, other: Object) -> bool:
    """Whether the volume controller may prefer `one`: fewer access modes first, then the smaller size."""
    modes, other_modes = set(one["spec"]["accessModes"]), set(other["spec"]["accessModes"])
    return _size(one) <= _size(other) if modes == other_modes else len(modes) <= len(other_modes)


def _size(volume: Object) -> Decimal:
    return quantity(volume["spec"]["capacity"]["storage"])


def _none_is_free(claim: Object, nodes: list[Object]) -> str:
    size = claim["spec"]["resources"]["requests"]["storage"]
    selected = " and the labels of the claim's selector" if claim["spec"].get("selector") else ""
    name = class_of(claim) or ""
    return f"no PersistentVolume of class {name!r} with {size}{selected} is free on {_listed(nodes)}"


def _names(objects: list[Object]) -> list[str]:
    return sorted(each["metadata"]["name"] for each in objects)


def _listed(objects: list[Object]) -> str:
    return ", ".join(_names(objects)[:NAMES_SHOWN])
