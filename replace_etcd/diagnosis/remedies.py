"""The remedy for each cause of failure that a replacement would not cure. Does no I/O.

Every command affects only the failed pod: an edit of the pod template sets `OnDelete` in the same patch.
"""

import math

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.evidence import MemberEvidence
from replace_etcd.diagnosis.process import failed_probe
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.pods.missing_pod import way_to_create
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes.pod_template import container_index
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.way_out import WayOut

MEBIBYTE = 2**20
LEAST_MEMORY = 512 * MEBIBYTE
"""The lowest memory limit that is suggested, because doubling a limit that is far too low does not help."""
REMEDIES = {
    Cause.UNSCHEDULABLE: (
        "fix the problem with the node or the volume that the scheduler reports; the pod then starts automatically"
    ),
    Cause.REJECTED_BY_NODE: "repair the node; the StatefulSet recreates the pod automatically",
    Cause.IMAGE: (
        "make the image available to the node (check the registry and the image pull secret); the kubelet retries"
        " automatically"
    ),
    Cause.CONTAINER: "fix the quoted error of the container; the kubelet retries automatically",
    Cause.INIT_CONTAINER: "fix the error of the init container; the kubelet retries automatically",
    Cause.VOLUME: "repair the volume, or correct the ownership of its files; the kubelet retries automatically",
    Cause.VOLUME_FULL: (
        "expand the claim, or delete files on the volume that are not etcd's; the kubelet retries automatically"
    ),
    Cause.OUT_OF_MEMORY: "free memory on the node; the kubelet retries automatically",
    Cause.CERTIFICATE: "renew the certificate in the Secret that the pod mounts; etcd reloads it for each connection",
    Cause.NETWORK: "repair the pod's network (NetworkPolicies, the node's network plug-in, the cluster's DNS)",
    Cause.NEWER_DATA: (
        "find out which data is correct before anything is deleted: the other members may have been wiped and have"
        " formed an empty cluster; docs/when-it-stops.md describes both cases"
    ),
    Cause.STARTING: "wait until the container has started, then try again",
    Cause.BUSY: "wait until the defragmentation has finished; if none is running, check the member's disk",
    Cause.TERMINATING: "wait until the StatefulSet has recreated the pod, then try again",
}


def way_out_of(cause: Cause, member: MemberEvidence, stateful_set: Object) -> WayOut | None:
    """Return the remedy for the cause of a member's failure; None if there is none, as when a replacement cures it."""
    namespace = stateful_set["metadata"]["namespace"]
    if cause is Cause.NO_POD:
        return way_to_create(namespace, member.name)
    if cause is Cause.CONFIGURATION:
        sentence = "correct the option in the pod template, without restarting the running pods"
        return _after_edit(sentence, kubectl.edit_by_hand(stateful_set), member, stateful_set)
    if cause is Cause.PROBE:
        probe = failed_probe(member)
        edit = kubectl.edit_container(stateful_set, member.container, **{probe: None})
        return _after_edit(f"remove the {probe} so that the member can start", [edit], member, stateful_set)
    if cause is Cause.OUT_OF_MEMORY and (limit := _higher_limit(member)):
        edit = kubectl.edit_container(stateful_set, member.container, resources={"limits": {"memory": limit}})
        return _after_edit(f"raise the memory limit, for example to {limit}", [edit], member, stateful_set)
    if cause is Cause.NETWORK and (restart := _restart(member, namespace)):
        return WayOut(sentence=f"{REMEDIES[cause]}; a new pod gets a new network interface", commands=restart)
    return WayOut(sentence=REMEDIES[cause]) if cause in REMEDIES else None


def _after_edit(sentence: str, edit: list[str], member: MemberEvidence, stateful_set: Object) -> WayOut:
    restart = _restart(member, stateful_set["metadata"]["namespace"])
    return WayOut(sentence=sentence, commands=[*edit, *restart], afterwards=kubectl.afterwards(stateful_set))


def _restart(member: MemberEvidence, namespace: str) -> list[str]:
    """Return the command that deletes the pod; no command if deleting the pod would also delete its data."""
    keeps_data = member.claims and not any(
        claim["metadata"].get("deletionTimestamp") for claim in member.claims
    )
    return [kubectl.delete_pod(namespace, member.name)] if keeps_data else []


def _higher_limit(member: MemberEvidence) -> str:
    """Return twice the container's memory limit; empty without a limit, in which case the node ran out of memory."""
    spec = (member.pod or {})["spec"]
    resources = spec["containers"][container_index(spec, member.container)].get("resources") or {}
    limit = (resources.get("limits") or {}).get("memory")
    return f"{math.ceil(max(2 * int(quantity(limit)), LEAST_MEMORY) / MEBIBYTE)}Mi" if limit else ""
