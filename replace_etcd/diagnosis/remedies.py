"""What repairs each cause that a replacement would not cure; pure.

Every command acts on the failed pod alone: an edit of the template sets `OnDelete` in the same patch.
"""

import math

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.evidence import MemberEvidence
from replace_etcd.diagnosis.process import failed_probe
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.placement.resources import quantity
from replace_etcd.kubernetes.pods.missing_pod import way_to_create
from replace_etcd.kubernetes.shapes.pod_template import container_index
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.way_out import WayOut

MEBIBYTE = 2**20
LEAST_MEMORY = 512 * MEBIBYTE
"""A limit that is far too low is not cured by doubling it."""
SENTENCES = {
    Cause.UNSCHEDULABLE: "remove what the scheduler names, on the node or the volume; the pod then starts by itself",
    Cause.REJECTED_BY_NODE: "repair the node; the StatefulSet creates the pod again by itself",
    Cause.IMAGE: "make the image available to the node, by its registry or its pull secret; the kubelet keeps trying",
    Cause.CONTAINER: "repair what this message names; the kubelet keeps trying",
    Cause.INIT_CONTAINER: "repair what the init container needs; the kubelet keeps trying",
    Cause.VOLUME: "repair the volume, or the owner of its files; the kubelet keeps trying",
    Cause.VOLUME_FULL: "expand the claim, or delete files on the volume that are not etcd's; the kubelet keeps trying",
    Cause.OUT_OF_MEMORY: "free memory on the node; the kubelet keeps trying",
    Cause.CERTIFICATE: "renew the certificate, in the Secret that the pod mounts; etcd reads it for each connection",
    Cause.NETWORK: "repair the pod's network (NetworkPolicies, the node's network plug-in, the cluster's DNS)",
    Cause.NEWER_DATA: (
        "find out which data is right before anything is deleted: the other members may have been wiped, and have"
        " formed an empty cluster; docs/when-it-stops.md has both ways on"
    ),
    Cause.STARTING: "wait until the container has started, then try again",
    Cause.BUSY: "wait until its defragmentation has ended; if none is running, check its disk",
    Cause.TERMINATING: "wait until the StatefulSet has created the pod again, then try again",
}


def way_out_of(cause: Cause, member: MemberEvidence, stateful_set: Object) -> WayOut | None:
    """Return what repairs the cause; None if a replacement does."""
    namespace = stateful_set["metadata"]["namespace"]
    if cause is Cause.NO_POD:
        return way_to_create(namespace, member.name)
    if cause is Cause.CONFIGURATION:
        sentence = "correct the option in the pod template, while no running pod is restarted for it"
        return _after_edit(sentence, kubectl.edit_by_hand(stateful_set), member, stateful_set)
    if cause is Cause.PROBE:
        probe = failed_probe(member)
        edit = kubectl.edit_container(stateful_set, member.container, **{probe: None})
        return _after_edit(f"let the member start without its {probe}", [edit], member, stateful_set)
    if cause is Cause.OUT_OF_MEMORY and (limit := _higher_limit(member)):
        edit = kubectl.edit_container(stateful_set, member.container, resources={"limits": {"memory": limit}})
        return _after_edit(f"raise the memory limit, for example to {limit}", [edit], member, stateful_set)
    if cause is Cause.NETWORK and (restart := _restart(member, namespace)):
        return WayOut(
            sentence=f"{SENTENCES[cause]}; a new pod gets a new network interface", commands=restart
        )
    return WayOut(sentence=SENTENCES[cause]) if cause in SENTENCES else None


def _after_edit(sentence: str, edit: list[str], member: MemberEvidence, stateful_set: Object) -> WayOut:
    restart = _restart(member, stateful_set["metadata"]["namespace"])
    return WayOut(sentence=sentence, commands=[*edit, *restart], afterwards=kubectl.afterwards(stateful_set))


def _restart(member: MemberEvidence, namespace: str) -> list[str]:
    """Return the command that deletes the pod, unless its data would be deleted with it."""
    keeps_data = member.claims and not any(
        claim["metadata"].get("deletionTimestamp") for claim in member.claims
    )
    return [kubectl.delete_pod(namespace, member.name)] if keeps_data else []


def _higher_limit(member: MemberEvidence) -> str:
    """Return twice the container's memory limit; empty if it has none, so that the node has run out of memory."""
    spec = (member.pod or {})["spec"]
    resources = spec["containers"][container_index(spec, member.container)].get("resources") or {}
    limit = (resources.get("limits") or {}).get("memory")
    return f"{math.ceil(max(2 * int(quantity(limit)), LEAST_MEMORY) / MEBIBYTE)}Mi" if limit else ""
