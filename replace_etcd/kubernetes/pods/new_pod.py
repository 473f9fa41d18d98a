"""The pod that the StatefulSet controller creates next for a replica, and whether the API server admits it.

The failed pod proves nothing about its successor: it was made from an earlier template, and was admitted under earlier
policies.
"""

import copy
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from replace_etcd.cluster import POD, AdminCluster, Object
from replace_etcd.errors import Conflict, Forbidden, Invalid
from replace_etcd.kubernetes.placement.resources import fits_quota_without
from replace_etcd.kubernetes.shapes.flag_in_config_map import is_in_config_map
from replace_etcd.kubernetes.shapes.pod_template import in_pod, read_pointer
from replace_etcd.models.plan import FlagPlace

REMOVED_BY_KUBERNETES = ("foregroundDeletion", "orphan")
NOT_ASKED = ("does not support dry run", 'cannot create resource "pods"')
"""Refusals that are about the dry run or about the worker, and say nothing about the pod."""


def new_pod(stateful_set: Object, name: str) -> Object:
    """Return the pod as the controller sends it under `OnDelete`: from the template, with its identity and claims."""
    metadata, spec = stateful_set["metadata"], stateful_set["spec"]
    template = copy.deepcopy(spec["template"])
    own = template.get("metadata") or {}
    labels = {
        **(own.get("labels") or {}),
        "statefulset.kubernetes.io/pod-name": name,
        "apps.kubernetes.io/pod-index": name.rpartition("-")[2],
        "controller-revision-hash": (stateful_set.get("status") or {}).get("updateRevision", ""),
    }
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "controller": True}
    claims = [each["metadata"]["name"] for each in spec.get("volumeClaimTemplates") or []]
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}"}} for claim in claims]
    volumes += [each for each in template["spec"].get("volumes") or [] if each["name"] not in claims]
    identity = {"hostname": name, "subdomain": spec.get("serviceName", "")}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "generateName": f"{metadata['name']}-",
            "namespace": metadata["namespace"],
            "labels": labels,
            "annotations": own.get("annotations") or {},
            "finalizers": own.get("finalizers") or [],
            "ownerReferences": [{**owner, "name": metadata["name"], "uid": metadata["uid"]}],
        },
        "spec": {**template["spec"], **identity, "volumes": volumes},
    }


def with_existing(pod: Object, flag: FlagPlace) -> Object:
    """Return the pod with the flag as the replacement sets it; the copy of a ConfigMap does not exist yet."""
    edited = copy.deepcopy(pod)
    path, _, last = in_pod(flag).rpartition("/")
    if not is_in_config_map(flag):
        parent = read_pointer(edited, path)
        parent[int(last) if isinstance(parent, list) else last] = flag.existing
    return edited


@dataclass(frozen=True)
class Admission:
    """The answer to a dry run: the API server's words if it refuses the pod, or if it could not be asked."""

    refused: str = ""
    unknown: str = ""


async def try_admission(cluster: AdminCluster, pod: Object, leaving: list[Object]) -> Admission:
    """Create the pod in a dry run; the `leaving` pods will have given their share of a quota back by then.

    The API server finds a name taken only after every admission plug-in has agreed, and asks the quota last.
    """
    try:
        await cluster.create(POD, pod, pod["metadata"]["namespace"], dry_run=True)
    except Conflict:
        return Admission()
    except (Forbidden, Invalid) as error:
        if any(words in error.message for words in NOT_ASKED):
            return Admission(unknown=error.message)
        return Admission(refused="" if fits_quota_without(error.message, leaving) else error.message)
    return Admission()


async def as_admitted(cluster: AdminCluster, pod: Object) -> Object:
    """Return the pod with what admission adds: priority, default requests, tolerations, a namespace's node selector.

    The API server returns it only for a free name. If it refuses that pod, as under a full quota, nothing is added.
    """
    metadata = pod["metadata"]
    free = {**pod, "metadata": {**metadata, "name": f"{metadata['generateName']}999999"}}
    try:
        admitted = await cluster.create(POD, free, metadata["namespace"], dry_run=True)
    except (Conflict, Forbidden, Invalid):
        return pod
    return {**pod, "spec": admitted["spec"]}


def all_containers(spec: Object) -> list[Object]:
    """Return the init containers and the containers of a pod."""
    return [*(spec.get("initContainers") or []), *spec["containers"]]


def required_keys(pod: Object) -> dict[tuple[str, str], set[str]]:
    """Return the Secrets and ConfigMaps without which the kubelet starts no container, by kind and name, with keys."""
    found: dict[tuple[str, str], set[str]] = {}
    for kind, reference in _references(pod["spec"]):
        if reference and not reference.get("optional"):
            keys = found.setdefault((kind, reference.get("secretName") or reference["name"]), set())
            keys |= {each["key"] for each in [reference, *(reference.get("items") or [])] if "key" in each}
    return found


def _references(spec: Object) -> Iterator[tuple[str, Object | None]]:
    containers = all_containers(spec)
    mounted = {mount["name"] for each in containers for mount in each.get("volumeMounts") or []}
    volumes = [volume for volume in spec.get("volumes") or [] if volume["name"] in mounted]
    sources = [
        *volumes,
        *(source for volume in volumes for source in (volume.get("projected") or {}).get("sources") or []),
        *(source for each in containers for source in each.get("envFrom") or []),
        *(entry.get("valueFrom") or {} for each in containers for entry in each.get("env") or []),
    ]
    for source in sources:
        for kind, field in (("Secret", "secret"), ("ConfigMap", "configMap")):
            yield from ((kind, source.get(field + suffix)) for suffix in ("", "Ref", "KeyRef"))


def lasting_finalizers(pod: Object, survivors: list[Object]) -> list[str]:
    """Return the finalizers that probably keep the pod from ending.

    A finalizer that every survivor has belongs to a controller, which is expected to remove it.
    """
    shared = [set(each["metadata"].get("finalizers") or []) for each in survivors]
    expected = set.intersection(*shared) if shared else set()
    return [
        each
        for each in pod["metadata"].get("finalizers") or []
        if each not in {*expected, *REMOVED_BY_KUBERNETES}
    ]


def overdue_seconds(pod: Object, now: datetime | None) -> float:
    """Return for how long a deleted pod has outlived its grace period; 0 if it is not deleted."""
    end = pod["metadata"].get("deletionTimestamp")
    return max(0.0, (now - datetime.fromisoformat(end)).total_seconds()) if end and now else 0.0
