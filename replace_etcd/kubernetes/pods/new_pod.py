"""Predicts the next pod that the StatefulSet controller creates for a replica, and tests its admission.

The failed pod proves nothing about its successor: it may come from an earlier template, and was admitted under earlier
policies.
"""

import copy
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from replace_etcd.cluster import POD, AdminCluster, Object
from replace_etcd.errors import Conflict, Forbidden, Invalid
from replace_etcd.kubernetes.edits.held_pod import FINALIZER
from replace_etcd.kubernetes.placement.resources import fits_quota_without
from replace_etcd.kubernetes.shapes.flag_in_config_map import is_in_config_map
from replace_etcd.kubernetes.shapes.pod_template import in_pod, write_pointer
from replace_etcd.models.flag import FlagPlace

REMOVED_BY_KUBERNETES = ("foregroundDeletion", "orphan")
ADMITTED_SCC = "openshift.io/scc"
REQUIRED_SCC = "openshift.io/required-scc"
"""OpenShift chooses a SecurityContextConstraint also by who creates the pod, unless the pod requires one."""
NOT_ASKED = ("does not support dry run", 'cannot create resource "pods"')
"""Errors that concern the dry run or the worker's permissions, and so say nothing about the pod's admission."""


def new_pod(stateful_set: Object, name: str) -> Object:
    """Return the pod that the controller would create under `OnDelete`: the template, with identity and claims."""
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
            "ownerReferences": [{**owner, "name": metadata["name"], "uid": metadata.get("uid", "")}],
        },
        "spec": {**template["spec"], **identity, "volumes": volumes},
    }


def with_existing(pod: Object, flag: FlagPlace) -> Object:
    """Return the pod with the initial cluster state `existing`.

    If the state comes from a ConfigMap, the pod is unchanged, because the ConfigMap's copy does not exist yet.
    """
    edited = copy.deepcopy(pod)
    if not is_in_config_map(flag):
        write_pointer(edited, in_pod(flag), flag.existing)
    return edited


@dataclass(frozen=True)
class Admission:
    """The result of a dry run: the API server's error if it `refused` the pod, or if the result is `unknown`."""

    refused: str = ""
    unknown: str = ""


async def try_admission(cluster: AdminCluster, pod: Object, leaving: list[Object]) -> Admission:
    """Create the pod in a dry run; the quota that the `leaving` pods use counts as free.

    A name conflict means that the pod is admitted: the API server checks the name only after all admission plugins. The
    quota is the last of those plugins. With `generateName`, Kubernetes 1.22 would report that conflict as a timeout.
    """
    metadata = {key: value for key, value in pod["metadata"].items() if key != "generateName"}
    try:
        await cluster.create(POD, {**pod, "metadata": metadata}, metadata["namespace"], dry_run=True)
    except Conflict:
        return Admission()
    except (Forbidden, Invalid) as error:
        if any(words in error.message for words in NOT_ASKED):
            return Admission(unknown=error.message)
        return Admission(refused="" if fits_quota_without(error.message, leaving) else error.message)
    return Admission()


async def as_admitted(cluster: AdminCluster, pod: Object) -> Object:
    """Return the pod with the fields that admission adds: priority, default requests, tolerations, node selector.

    The dry run uses an unused name, since only then does the API server return the pod. If the dry run is refused, for
    example by a full quota, the pod is returned unchanged.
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


def names_of(entries: list[Object]) -> set[str]:
    """Return the names of containers, variables or volumes."""
    return {each["name"] for each in entries}


def required_keys(pod: Object) -> dict[tuple[str, str], set[str]]:
    """Return the Secrets and ConfigMaps that the pod needs to start: the required keys, by kind and name."""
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
    """Return the finalizers that would probably block the deletion of the pod.

    A finalizer that every survivor also has is assumed to belong to a controller, which will remove it.
    """
    shared = [set(each["metadata"].get("finalizers") or []) for each in survivors]
    expected = set.intersection(*shared) if shared else set()
    passing = {*expected, *REMOVED_BY_KUBERNETES, FINALIZER}
    return [each for each in pod["metadata"].get("finalizers") or [] if each not in passing]


def overdue_seconds(pod: Object, now: datetime | None) -> float:
    """Return by how many seconds a terminating pod has exceeded its grace period; 0 if it is not terminating."""
    end = pod["metadata"].get("deletionTimestamp")
    return max(0.0, (now - datetime.fromisoformat(end)).total_seconds()) if end and now else 0.0
