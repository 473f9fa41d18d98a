"""Checks that the member's own pod can start, before a hand-over or a restart stops the voter."""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.placement import node_fit
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.placement.scheduling import CORDON, untolerated_taints, volume_fits
from replace_etcd.kubernetes.pods.member_pods import pod_names
from replace_etcd.kubernetes.pods.new_pod import all_containers, required_keys
from replace_etcd.kubernetes.pods.trial_pod import unproved_images
from replace_etcd.kubernetes.shapes.pod_template import container_in, is_ready
from replace_etcd.models.failure import Failure
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.own_pod import HandOver
from replace_etcd.preflight.pods.new_pod import IF_TEMPLATE_CHANGES, way_onto_node

NO_ROOM_FOR_TRIAL = "Too many pods"
"""The scheduler's words if only the learner Pod is in the way, whose place the member's own pod gets."""
FIX = WayOut.of(f"remove the cause; {IF_TEMPLATE_CHANGES}")
CLAIM_GOES = WayOut.of(
    "keep the learner Pod: a claim that is being deleted lasts only as long as a pod uses it"
)
UNTRIED = WayOut.of(
    "revert the pod template, or make sure that etcd starts with the new options: the run does not ask again"
)


def why_not_created(seen: HandOver, refusal: str) -> Failure | None:
    """Return why the StatefulSet would not create the pod; `refusal` is the answer to a dry run."""
    if seen.replica not in pod_names(seen.stateful_set):
        back = WayOut.of("scale the StatefulSet back")
        return Failure(cause=f"StatefulSet {seen.target.stateful_set} is scaled down", remedies=[back])
    for name, claim in seen.claims.items():
        if claim is None:
            return Failure(cause=f"claim {name} does not exist", remedies=[FIX])
        if "deletionTimestamp" in claim["metadata"]:
            return Failure(cause=f"claim {name} is being deleted", remedies=[CLAIM_GOES])
    if refusal:
        return Failure(cause="the API server would refuse the pod", said=refusal, remedies=[FIX])
    return None


def why_not_scheduled(seen: HandOver, admitted: Object, nodes: list[Object]) -> Failure | None:
    """Return the obstacles on the member's node, unless another node can take the pod and its volume."""
    failures = {node["metadata"]["name"]: _why_not_on(node, seen, admitted, nodes) for node in nodes}
    if None in failures.values():
        return None
    return failures.get(seen.node, Failure(cause=f"node {seen.node} was deleted", remedies=[FIX]))


def why_trial_not_scheduled(seen: HandOver, verdict: Object) -> Failure | None:
    """Judge the condition `PodScheduled` of a trial Pod."""
    said = verdict.get("message", "")
    if verdict.get("status") != "False" or NO_ROOM_FOR_TRIAL in said:
        return None
    remedy = WayOut.of(f"ask an administrator of the cluster to let etcd run on {seen.node} again")
    return Failure(cause="the scheduler finds no node for a trial Pod", said=said, remedies=[remedy])


def why_references_fail(seen: HandOver) -> Failure | None:
    """Return the Secrets and ConfigMaps of the pod that are known to be missing."""
    missing = [
        f"{kind} {name} does not exist" for (kind, name), found in seen.references.items() if found is None
    ]
    return why_not_started(missing)


def is_start_proved(seen: HandOver, admitted: Object) -> bool:
    """Whether the running pod has the own pod's images, with all the keys of its Secrets and ConfigMaps."""
    proved = required_keys(seen.running)
    has_keys = all(name in proved and keys <= proved[name] for name, keys in required_keys(seen.own).items())
    unproved = unproved_images(admitted, seen.running, seen.node)
    return has_keys and not any(each["name"] in unproved for each in all_containers(seen.own["spec"]))


def why_not_started(problems: list[str]) -> Failure | None:
    """Return the problems of the pod's containers as one failure."""
    return Failure.of(*problems).with_remedies(FIX) if problems else None


def why_untried(seen: HandOver) -> Failure | None:
    """Only a member can try etcd's options. So a person confirms new options, unless a survivor runs with them."""
    target = seen.target
    if seen.has_planned_template:
        return None
    wanted = container_in(seen.own["spec"], target.container)
    members = [pod for pod in seen.others if pod["metadata"]["name"] in target.member_pods and is_ready(pod)]
    own = [pod for pod in members if pod["metadata"]["namespace"] == target.user_cluster]
    if any(_has_options(container_in(pod["spec"], target.container), wanted) for pod in own):
        return None
    cause = "etcd's options in the pod template have changed since the plan, and no member has run with them"
    return Failure(cause=cause, remedies=[UNTRIED])


def way_to_uncordon(node: str) -> WayOut:
    """Return the remedy for a cordon on the node of the member's volume."""
    return WayOut.of(f"if {node} may run etcd again, uncordon it", kubectl("", "uncordon", node))


def _has_options(container: Object, wanted: Object) -> bool:
    """A webhook may have added variables to the running container."""
    has_variables = all(each in container.get("env", []) for each in wanted.get("env", []))
    return has_variables and all(
        container.get(each) == wanted.get(each) for each in ("command", "args", "envFrom")
    )


def _why_not_on(node: Object, seen: HandOver, pod: Object, nodes: list[Object]) -> Failure | None:
    name = node["metadata"]["name"]
    if name != seen.node and not (seen.volumes and all(volume_fits(each, node) for each in seen.volumes)):
        return Failure(cause=f"{name} cannot use the member's volume")
    obstacles = node_fit.obstacles_on(node, pod, others=seen.others, nodes=nodes)
    obstacles += node_fit.obstacles_in_cluster(node, pod, others=seen.others, nodes=nodes)
    failures = []
    if not node_is_ready(node):
        failures.append(Failure(cause=f"{name} is not Ready", remedies=[WayOut.of("bring the node back")]))
    if any(taint["key"] == CORDON for taint in untolerated_taints(pod, node)):
        failures.append(Failure(cause=f"{name} is cordoned", remedies=[way_to_uncordon(name)]))
    if obstacles:
        reasons = Failure.of(*(each.reason for each in obstacles))
        failures.append(reasons.with_remedies(way_onto_node(name, obstacles)))
    return Failure.of(*failures) if failures else None
