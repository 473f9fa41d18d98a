"""The claim and the Pod with which a member's next volume is tried while the member is still listed; no I/O.

The claim is the one that the StatefulSet would create, under another name. The Pod is a utility Pod that the scheduler
treats like the member's pod. It lacks the member's labels, because the old pod may repel them from its own node.
"""

import copy

from replace_etcd.kubernetes.objects import Claim, Node, NodeSelectorTerm, Object, Pod, Resource, StatefulSet
from replace_etcd.kubernetes.placement.resources import demands
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME
from replace_etcd.kubernetes.pods.trial_pod import RUN
from replace_etcd.kubernetes.pods.utility_pod import pod_manifest, utility_pod, utility_pod_name
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.settings import Settings

LABEL = "replace-etcd/next-volume"
POD_NAME = "statefulset.kubernetes.io/pod-name"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
SCHEDULING_FIELDS = ("nodeSelector", "tolerations", "priorityClassName", "runtimeClassName", "schedulerName")


def volume_trial_name(target: ReplacementTarget, settings: Settings) -> str:
    """Return the name of the Pod that mounts the next volume."""
    return f"{utility_pod_name(target, settings)}-volume"


def is_of_volume_trial(found: Resource) -> bool:
    """Whether replace-etcd has created this claim or Pod to try a volume."""
    return LABEL in found.labels


def claim_from_template(stateful_set: StatefulSet, replica: str, name: str) -> Claim | None:
    """Return the replica's claim as the StatefulSet controller creates it; None if that claim has no template."""
    for template in stateful_set.claim_templates:
        if name == f"{template.name}-{replica}":
            metadata = {
                "name": name,
                "namespace": stateful_set.namespace,
                "labels": template.labels,
                "annotations": template.annotations,
            }
            return Claim({"metadata": metadata, "spec": template.spec})
    return None


def trial_claim(own: Claim, target: ReplacementTarget, settings: Settings) -> Claim:
    """Return the manifest of the trial's claim, given the member's `own` next claim."""
    labels = target.pod_labels | settings.pod_labels | own.labels | {LABEL: target.replica}
    metadata = own.metadata | {"name": target.trial_claim, "labels": labels}
    return Claim(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": own.spec}
    )


def on_trial_claim(target: ReplacementTarget) -> ReplacementTarget:
    """Return the target as if its data were on the trial's claim."""
    update = {"claim": target.trial_claim, "volume_to_leave": "", "keeps_old_data": False}
    return target.model_copy(update=update)


def volume_trial_pod(
    own: Pod, target: ReplacementTarget, settings: Settings, places: list[Node], *, takes_room: bool
) -> Pod:
    """Return the Pod that runs on one of the `places`, by the rules of the member's `own` next pod.

    If it `takes_room`, it has that pod's requests and host ports, and keeps them for the member.
    """
    spec = utility_pod(on_trial_claim(target), settings, RUN, 0).spec
    spec = {field: value for field, value in spec.items() if field not in (*SCHEDULING_FIELDS, "nodeName")}
    spec |= own.spec_fields(*SCHEDULING_FIELDS)
    spec["affinity"] = _affinity(own, target, places)
    if takes_room:
        spec["containers"][0] |= _room_of(own)
    name = volume_trial_name(target, settings)
    return pod_manifest(name, target, settings, spec, labels={LABEL: target.replica})


def _affinity(own: Pod, target: ReplacementTarget, places: list[Node]) -> Object:
    """Return the member's affinity, changed to ignore the old pod and to prefer any node to the old node.

    `places` replaces the rules that need the member's labels: the topology spread, and other pods' anti-affinity.
    """
    affinity = copy.deepcopy(own.affinity.json)
    not_the_old_pod = {"key": POD_NAME, "operator": "NotIn", "values": [target.replica]}
    for position, rule in enumerate(own.affinity.excluded_pods):
        if rule.selector is not None:
            expressions = [*(expression.json for expression in rule.selector.expressions), not_the_old_pod]
            affinity["podAntiAffinity"][REQUIRED][position]["labelSelector"]["matchExpressions"] = expressions

    hosts = [node.labels.get(HOSTNAME) for node in places]
    among_places = [{"key": HOSTNAME, "operator": "In", "values": hosts}] if all(hosts) else []
    terms = [
        term.json
        | {"matchExpressions": [*(expression.json for expression in term.expressions), *among_places]}
        for term in own.affinity.node_terms or [NodeSelectorTerm()]
    ]
    node_rules = affinity.setdefault("nodeAffinity", {})
    if among_places or own.affinity.node_terms:
        node_rules[REQUIRED] = {"nodeSelectorTerms": terms}
    elsewhere = {"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": [target.node]}]}
    preferred = node_rules.setdefault("preferredDuringSchedulingIgnoredDuringExecution", [])
    preferred.append({"weight": 100, "preference": elsewhere})
    return affinity


def _room_of(own: Pod) -> Object:
    """Return the fields with which one container takes as much of a node as the whole pod does."""
    room: Object = {}
    if requests := demands(own):
        limits = {name: max(amount, requests[name]) for name, amount in demands(own, "limits").items()}
        room["resources"] = {
            "requests": {name: f"{amount:f}" for name, amount in requests.items()},
            "limits": {name: f"{amount:f}" for name, amount in limits.items()},
        }
    ports = [port for container in own.lasting_containers for port in container.ports]
    if on_host := [port.json | {"name": ""} for port in ports if port.host_port]:
        room["ports"] = on_host
    return room
