"""Checks that the member's own pod can start, before a hand-over or a restart stops the voter."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.objects import Container, Node, Pod, ResourceQuota, StatusCondition
from replace_etcd.kubernetes.placement import node_fit
from replace_etcd.kubernetes.placement.resources import exceeded_in
from replace_etcd.kubernetes.placement.scheduling import CORDON, untolerated_taints, volume_fits
from replace_etcd.kubernetes.pods.new_pod import required_keys
from replace_etcd.kubernetes.pods.trial_pod import unproved_images
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.namespace import References
from replace_etcd.observation.own_pod import Succession
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.pods.new_pod import DEFAULT_SCHEDULER, IF_TEMPLATE_CHANGES, remedy_to_fit_node

NO_ROOM_FOR_TRIAL = "Too many pods"
"""The scheduler's reason if a node lacks only a slot for one more pod. The learner Pod will free that slot."""
FIX = Remedy.of("remove the cause").otherwise(IF_TEMPLATE_CHANGES)
CLAIM_LASTS = "a claim that is being deleted lasts only as long as a pod uses it"
CLAIM_GOES = Remedy.of("keep the learner Pod", why=CLAIM_LASTS)
OWN_CLAIM_GOES = Remedy.of("keep the pod", why=CLAIM_LASTS)
MORE_QUOTA = Remedy.of("raise that ResourceQuota")
UNTRIED = Remedy.of(
    "revert the pod template, or make sure that etcd starts with the new options",
    why="the run does not ask again",
)


def why_not_created(seen: Succession, refusal: str) -> Failure | None:
    """Return why the StatefulSet would not create the pod; `refusal` is the error of its dry run, if any."""
    if seen.replica not in seen.stateful_set.pod_names:
        back = Remedy.of("scale the StatefulSet back")
        return Failure(cause=f"StatefulSet {seen.target.stateful_set} is scaled down", remedies=[back])
    for name, claim in seen.claims.items():
        # The controller creates the claims of a missing pod. A member that has a pod must find its data again.
        if claim is None and seen.present:
            return Failure(cause=f"claim {name} does not exist", remedies=[FIX])
        if claim and claim.is_terminating:
            remedy = CLAIM_GOES if seen.learner else OWN_CLAIM_GOES
            return Failure(cause=f"claim {name} is being deleted", remedies=[remedy])
        if claim and claim.phase == "Lost":
            return Failure(cause=f"claim {name} has lost its PersistentVolume", remedies=[FIX])
    if refusal:
        return Failure(cause="the API server would refuse the pod", said=refusal, remedies=[FIX])
    return None


def why_quota_is_exceeded(
    admitted: Sequence[Pod], leaving: Sequence[Pod], quotas: Sequence[ResourceQuota], refusal: str
) -> Failure | None:
    """Return why the new pods together exceed a quota. A dry run's `refusal` names only one quota, so it is last."""
    together = f"the new pods of {enumerated([pod.name for pod in admitted])} together"
    for quota in quotas:
        if limits := exceeded_in(quota, admitted, leaving):
            cause = f"{together} exceed {', '.join(limits)} of ResourceQuota {quota.name}"
            return Failure(cause=cause, remedies=[MORE_QUOTA])
    if refusal:
        return Failure(cause=f"{together} exceed a ResourceQuota", said=refusal, remedies=[MORE_QUOTA])
    return None


def why_not_scheduled(successions: Sequence[Succession], admitted: Sequence[Pod]) -> Iterator[Failure | None]:
    """Simulate scheduling the pods in order. Yield, for each pod, why no node takes it, or None."""
    placed, gone = list[Pod](), set[str]()
    for seen, pod in zip(successions, admitted, strict=True):
        staying = [other for other in seen.others if other.uid not in gone]
        node, failure = _place(replace(seen, others=[*staying, *placed]), pod)
        if node:
            placed.append(pod.with_spec({"nodeName": node}))
            gone |= {former.uid for former in seen.leaving}
        yield failure or _why_no_scheduler(seen, pod)


def why_trial_not_scheduled(seen: Succession, verdict: StatusCondition) -> Failure | None:
    """Return a failure if the trial Pod's `PodScheduled` condition (`verdict`) shows that no node takes it."""
    said = verdict.message
    if verdict.status != "False" or NO_ROOM_FOR_TRIAL in said:
        return None
    remedy = Remedy.of(f"ask an administrator of the cluster to let etcd run on {seen.node} again")
    return Failure(cause="the scheduler finds no node for a trial Pod", said=said, remedies=[remedy])


def why_references_fail(seen: Succession) -> Failure | None:
    """Return the pod's `missing_references` as one failure."""
    return why_not_started(missing_references(seen.own, seen.references))


def missing_references(pod: Pod, references: References) -> list[str]:
    """Return the Secrets, ConfigMaps and keys of the pod that are known to be missing."""
    needed, missing = required_keys(pod), []
    for (kind, name), found in references.items():
        if found is None:
            missing.append(f"{kind} {name} does not exist")
        elif not isinstance(found, Unread):
            lacking = needed[kind, name].difference(found.data, found.binary_data)
            missing += [f"{kind} {name} has no key {key}" for key in sorted(lacking)]
    return missing


def is_start_proved(seen: Succession, admitted: Pod) -> bool:
    """Whether the member's present pod already runs the next pod's images, and uses all keys that it needs."""
    if seen.present is None:
        return False
    proved = required_keys(seen.present)
    has_keys = all(name in proved and keys <= proved[name] for name, keys in required_keys(seen.own).items())
    unproved = unproved_images(admitted, seen.present, seen.node)
    return has_keys and not any(container.name in unproved for container in seen.own.all_containers)


def why_not_started(problems: list[str]) -> Failure | None:
    """Return the problems of the pod's containers as one failure."""
    return Failure.of(*problems).with_remedies(FIX) if problems else None


def why_untried(seen: Succession) -> Failure | None:
    """Return a failure if etcd's options have changed since the plan, and no Ready member runs with the new ones.

    No trial Pod can test the options, because it starts no member. So a person has to confirm them.
    """
    target = seen.target
    if seen.has_planned_template:
        return None
    wanted = seen.own.container_spec(target.container)
    members = [pod for pod in seen.others if pod.name in target.member_pods and pod.is_ready]
    peers = [pod for pod in members if pod.namespace == target.user_cluster]
    if any(_has_options(pod.container_spec(target.container), wanted) for pod in peers):
        return None
    cause = "etcd's options in the pod template have changed since the plan, and no member has run with them"
    return Failure(cause=cause, remedies=[UNTRIED])


def remedy_to_uncordon(node: str) -> Remedy:
    """Return the remedy for a cordon on the node of the member's volume."""
    return Remedy.of(f"uncordon {node}, if that node may run etcd again", kubectl("", "uncordon", node))


def _has_options(container: Container, wanted: Container) -> bool:
    """Whether the container has the wanted options. Further variables are allowed, as a webhook may add some."""
    has_variables = all(variable in container.env for variable in wanted.env)
    fields = ("command", "args", "envFrom")
    return has_variables and container.only(*fields) == wanted.only(*fields)


def _place(seen: Succession, pod: Pod) -> tuple[str, Failure | None]:
    """Return a node for the pod and its volume, the member's own node if possible; or else the obstacles."""
    nodes = seen.nodes or []
    usable = [node for node in nodes if _has_volume(node, seen)]
    if bound_to := pod.node_name:
        usable = [node for node in usable if node.name == bound_to]
        pod = _for_the_kubelet(pod)
    failures = []
    for node in sorted(usable, key=lambda node: node.name != seen.node):
        if (failure := _why_not_on(node, seen, pod, nodes)) is None:
            return node.name, None
        failures.append(failure)
    is_deleted = seen.node and all(node.name != seen.node for node in nodes)
    cause = (
        f"node {seen.node} was deleted" if is_deleted else "no node can run the pod with the member's volume"
    )
    return "", failures[0] if failures else Failure(cause=cause, remedies=[FIX])


def _has_volume(node: Node, seen: Succession) -> bool:
    """A volume that is not known counts as local to the member's node."""
    if node.name == seen.node:
        return True
    return all(volume_fits(volume, node) for volume in seen.volumes) if seen.volumes else not seen.node


def _for_the_kubelet(pod: Pod) -> Pod:
    """Drop the scheduler's rules from a pod with `nodeName`, which bypasses the scheduler."""
    tolerations = [toleration.json for toleration in pod.tolerations]
    relaxed = {
        "tolerations": [*tolerations, {"operator": "Exists", "effect": "NoSchedule"}],
        "affinity": {"nodeAffinity": pod.affinity.node_affinity},
        "topologySpreadConstraints": [],
    }
    return pod.with_spec(relaxed)


def _why_no_scheduler(seen: Succession, pod: Pod) -> Failure | None:
    scheduler = pod.scheduler_name or DEFAULT_SCHEDULER
    placed = [other for other in (*seen.leaving, *seen.others) if other.node_name]
    known = {DEFAULT_SCHEDULER, *(other.scheduler_name for other in placed)}
    if scheduler in known or pod.node_name or not seen.node:
        return None
    return Failure(cause=f"the scheduler {scheduler} has placed no pod of this namespace", remedies=[FIX])


def _why_not_on(node: Node, seen: Succession, pod: Pod, nodes: list[Node]) -> Failure | None:
    name = node.name
    obstacles = node_fit.obstacles_on(node, pod, others=seen.others, nodes=nodes)
    obstacles += node_fit.obstacles_in_cluster(node, pod, others=seen.others, nodes=nodes)
    failures = []
    if not node.is_ready:
        failures.append(Failure(cause=f"{name} is not Ready", remedies=[Remedy.of("bring the node back")]))
    if any(taint.key == CORDON for taint in untolerated_taints(pod, node)):
        failures.append(Failure(cause=f"{name} is cordoned", remedies=[remedy_to_uncordon(name)]))
    if obstacles:
        reasons = Failure.of(*(each.reason for each in obstacles))
        failures.append(reasons.with_remedies(remedy_to_fit_node(name, obstacles)))
    return Failure.of(*failures) if failures else None
