"""Preflight: checks that the old pod will terminate, and that the new pod will be created, scheduled and started."""

from datetime import datetime

from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.cluster import SECRET
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.edits.stopped_pod import is_kept_stopped
from replace_etcd.kubernetes.kubectl_commands import kubectl, patch
from replace_etcd.kubernetes.objects import Node, Pod
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.kubernetes.placement import node_fit
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.new_pod import (
    Admission,
    lasting_finalizers,
    overdue_seconds,
    required_keys,
)
from replace_etcd.kubernetes.pods.trial_pod import unproved_images
from replace_etcd.kubernetes.shapes.certificate_volumes import secrets_of
from replace_etcd.models.plan import Check, introduced
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.namespace import References
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.facts import (
    CertificateMounts,
    Judged,
    Manifest,
    Placement,
    ReplacedMember,
    ReplicaNode,
    Resumption,
)
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.storage.new_volume import or_move

IF_TEMPLATE_CHANGES = (
    "if the pod template has to change, set updateStrategy to OnDelete in the same patch, so that no survivor"
    " restarts"
)
DEFAULT_SCHEDULER = "default-scheduler"
OVERDUE_SECONDS = 60.0
START = "start of the new pod"


def check_old_pod(
    manifest: Manifest,
    replaced: ReplacedMember,
    resumption: Resumption,
    node: ReplicaNode | None,
    now: datetime | None,
) -> Check:
    """Check that the old pod will terminate. The eviction's grace period already limits its preStop hook."""
    name = "end of the old pod"
    replica = replaced.replica
    pod = manifest.pods[replica]
    stateful_set = manifest.stateful_set
    in_template = stateful_set.template.finalizers
    is_overdue = not is_kept_stopped(pod) and overdue_seconds(pod, now) > OVERDUE_SECONDS
    # No controller is expected to remove a finalizer that the template sets, or that is still on an overdue pod.
    peers = [] if in_template or is_overdue else [*manifest.pods_of(replaced.survivors).values()]
    lasting = lasting_finalizers(pod, peers)
    if finalizers := list(dict.fromkeys([*lasting, *in_template])):
        change = {"metadata": {"$deleteFromPrimitiveList/finalizers": finalizers}}
        commands = [patch(manifest.namespace, "pod", replica, change)] if lasting else []
        if in_template:  # the new pod is restarted once, too
            operation = {"op": "remove", "path": "/spec/template/metadata/finalizers"}
            commands.insert(0, kubectl_commands.edit_template(stateful_set, [operation]))
        remedy = (
            Remedy.of("make sure that the finalizer's controller has finished its work")
            .then("remove the finalizer", *commands)
            .then(kubectl_commands.strategy_afterwards(stateful_set) if in_template else "")
        )
        whose = "the pod template" if in_template else replica
        evidence = (
            f"{whose} has the finalizer {', '.join(finalizers)}, which keeps a deleted pod from terminating"
        )
        return resumption.refuse_unless_removed(name, evidence, remedy)
    if is_overdue and node and node.is_ready:
        evidence = f"{replica} should have terminated at {pod.deletion_timestamp}, but still exists"
        remedy = Remedy.of(
            f"check the kubelet's log on {node.name} to see why the pod cannot be stopped",
            why="the pod's etcd process may still be running",
        )
        return resumption.refuse_unless_removed(name, evidence, remedy)
    if shared := lasting_finalizers(pod, []):
        evidence = f"every etcd pod has the finalizer {', '.join(shared)}"
        remedy = Remedy.of(
            "check that a controller removes the finalizer",
            why="if no controller removes the finalizer, the run rolls back before the removal",
        )
        return Check.warn(name, evidence, remedy)
    return Check.ok(name, f"{replica} can terminate as soon as it is evicted")


def pods_to_await(manifest: Manifest, replica: str) -> list[str]:
    """Return the pods that keep the new pod from being created: with `OrderedReady`, lower ordinals must be Ready."""
    is_ordered = manifest.stateful_set.is_ordered
    lower = [name for name in manifest.pods if is_ordered and ordinal_of(name) < ordinal_of(replica)]
    return [name for name in lower if not manifest.pods[name].is_ready]


def check_creation(
    manifest: Manifest,
    replica: str,
    resumption: Resumption,
    unready: list[str],
    *,
    has_own_alarm: bool = False,
) -> Check:
    """Check that the StatefulSet will create the new pod. Only warn if the failed member's alarm blocks that."""
    name = "creation of the new pod"
    if since := manifest.stateful_set.deletion_timestamp:
        evidence = f"StatefulSet {manifest.name} has been terminating since {since}, and creates no pods"
        remedy = Remedy.of("create the StatefulSet again once it is gone").then_start_again()
        return resumption.refuse_unless_removed(name, evidence, remedy)
    if not unready:
        return Check.ok(name, f"the StatefulSet creates {replica} as soon as the old pod has terminated")
    listed = ", ".join(unready)
    evidence = (
        f"{listed} is not Ready, and with OrderedReady the StatefulSet creates {replica} only when all pods with"
        " lower ordinals are Ready"
    )
    if has_own_alarm:
        cause = "the cause is the failed member's alarm, which is disarmed before the new pod is needed"
        return Check.warn(name, [evidence, cause])
    fix = Remedy.of(
        "fix the failure of the readiness probe, without restarting the pod",
        why=f"the Events of {listed} report why the probe fails",
    )
    return resumption.refuse_unless_removed(name, evidence, fix)


def check_admission(answer: Admission, replica: str, resumption: Resumption) -> Check:
    """Check the API server's answer to a dry run of the new pod."""
    name = "admission of the new pod"
    if answer.refused:
        remedy = Remedy.of("create the missing object, or change the policy or the quota").otherwise(
            IF_TEMPLATE_CHANGES
        )
        evidence = f"{replica} would not be created again: {answer.refused}"
        return resumption.refuse_unless_removed(name, evidence, remedy)
    if answer.unknown:
        return Check.warn(name, f"a dry run is not possible: {answer.unknown}")
    return Check.ok(name, "admitted in a dry run")


def check_scheduler(
    manifest: Manifest, procedure: PlannedProcedure, pod: Pod, resumption: Resumption
) -> list[Check]:
    """Check that a scheduler will handle the new pod.

    A custom scheduler or a scheduling gate is accepted only if an etcd pod has already been scheduled with it.
    """
    placed = [peer for peer in manifest.pods.values() if peer.node_name]
    scheduler = pod.scheduler_name or DEFAULT_SCHEDULER
    problems = {}
    if pod.node_name and procedure.model.cordons_node:
        problems["nodeName"] = f"nodeName {pod.node_name}, with which it would start in spite of the cordon"
    if scheduler not in (DEFAULT_SCHEDULER, *(peer.scheduler_name for peer in placed)):
        problems["schedulerName"] = f"the scheduler {scheduler}, which has scheduled none of the etcd pods"
    if pod.scheduling_gates and all(has_other_revision(peer, manifest.stateful_set) for peer in placed):
        gates = ", ".join(gate.name for gate in pod.scheduling_gates)
        problems["schedulingGates"] = f"the scheduling gate {gates}, which no etcd pod has passed"
    if not problems:
        return []
    command = kubectl_commands.edit_pod_spec(manifest.stateful_set, **dict.fromkeys(problems))
    remedy = manifest.remedy_to_edit("remove these fields from the pod template", command)
    evidence = f"the pod template has {'; '.join(problems.values())}"
    return [resumption.refuse_unless_removed("scheduler of the new pod", evidence, remedy)]


def pods_that_stay(old_pod: Pod, around: Surroundings, placement: Placement) -> list[Pod]:
    """Return the known pods that still exist when the new pod is scheduled."""
    on_node = [] if isinstance(around.on_node, Unread) else around.on_node  # `check_neighbours` warns
    by_uid = {pod.uid: pod for pod in (*around.pods, *on_node)}
    learner = learner_pod_name(old_pod.name)
    leaving = {old_pod.uid, placement.stray_utility_uid}
    leaving |= {row.uid for row in placement.drained if row.evict}
    return [pod for uid, pod in by_uid.items() if uid not in leaving and pod.name != learner]


def check_scheduling(
    pod: Pod, node: ReplicaNode, others: list[Pod], nodes: list[Node], resumption: Resumption
) -> Check:
    """Check that the pod, as admission has changed it, fits on the failed pod's node beside the `others`."""
    name = "scheduling of the new pod"
    obstacles = node_fit.obstacles_on(node.found, pod, others=others, nodes=nodes)
    obstacles += node_fit.obstacles_in_cluster(node.found, pod, others=others, nodes=nodes)
    if not obstacles:
        return Check.ok(name, f"{node.name} can run a pod from the current template")
    evidence = [each.reason for each in obstacles]
    return resumption.refuse_unless_removed(name, evidence, or_move(remedy_to_fit_node(node.name, obstacles)))


def remedy_to_fit_node(node: str, found: list[node_fit.Obstacle]) -> Remedy:
    """Return the remedy for what keeps the new pod off the node."""
    taints = [f"{node_fit.format_taint(each.taint)}-" for each in found if each.taint]
    labels = [f"{key}={value}" for each in found for key, value in each.labels.items()]
    changes = {"taint": taints, "label": labels}
    commands = [kubectl("", verb, "node", node, *words) for verb, words in changes.items() if words]
    if all(each.taint or each.labels for each in found):
        return Remedy.of(
            f"change the taints or labels of {node} to fit the pod, if that node may run etcd again",
            *commands,
        )
    return Remedy.of(f"fix the reported scheduling problem on {node}", *commands).otherwise(
        IF_TEMPLATE_CHANGES
    )


def check_references(
    pod: Pod, seen: References, certificates: CertificateMounts, resumption: Resumption
) -> Judged[list[str]]:
    """Check that the pod's Secrets and ConfigMaps exist; return those that cannot be verified before the removal."""
    name = "Secrets and ConfigMaps of the new pod"
    needed = required_keys(pod)
    mounted_first = {*secrets_of(certificates.volumes), certificates.secret}
    missing = []
    unread = []
    for (kind, source), found in seen.items():
        if isinstance(found, Unread):
            unread += [] if kind == SECRET.kind and source in mounted_first else [found.what]
        elif found is None:
            missing.append(f"{kind} {source} does not exist")
        elif lacking := needed[kind, source].difference(found.data, found.binary_data):
            missing.append(f"{kind} {source} has no key {', '.join(sorted(lacking))}")
    if missing:
        remedy = Remedy.of(
            "restore the missing object or key",
            why="no etcd pod can start without that object or key, so do not restart any pod",
        )
        return Judged(unread, [resumption.refuse_unless_removed(name, missing, remedy)])
    if unread or not seen:
        return Judged(unread, [])
    mounted = "or is mounted by the utility Pod before the removal"
    return Judged(unread, [Check.ok(name, f"every required Secret and ConfigMap exists, {mounted}")])


def doubts_about_start(planned: Pod, admitted: Pod, old_pod: Pod, node: str, unread: list[str]) -> list[str]:
    """Return why the failed pod does not prove that the new pod's containers start on the node; empty if it does.

    `planned` is the pod from the template, and `admitted` is that pod after admission. `unread` names the Secrets and
    ConfigMaps that the worker may not read; only a trial Pod can show that they exist.
    """
    unproved = unproved_images(admitted, old_pod, node)
    doubts = [unproved[container.name] for container in planned.all_containers if container.name in unproved]
    doubts += [f"{', '.join(unread)} may not be read"] if unread else []
    return [*dict.fromkeys(doubts)]


def report_start_in_learner_pod(replica: str) -> Check:
    """Say that no trial Pod is needed."""
    learner = learner_pod_name(replica)
    return Check.ok(START, f"pod {learner} tries the template before the member is removed")


def check_start_without_trial(doubts: list[str], replica: str, node: Node, *, may_try: bool) -> Check | None:
    """Judge the start of the new pod's containers; None if a trial Pod has to settle the doubts."""
    where = node.name
    if not doubts:
        return Check.ok(
            START, f"{replica} has run the template's images on {where}, and no registry is needed"
        )
    if not node.is_ready:
        return Check.warn(START, [*doubts, f"no trial Pod can run on {where} while the node is not Ready"])
    if not may_try:
        later = "the replacement tests the template's containers in a trial Pod before it changes anything"
        return Check.warn(START, [*doubts, later])
    return None


def check_start_in_trial(problems: list[str], node: str) -> Check:
    """Judge the result of the trial Pod with the template's containers."""
    if not problems:
        return Check.ok(START, f"a trial Pod has started the template's containers on {node}")
    fix = Remedy.of(f"make the image available on {node}, or fix the reported error of the container")
    return Check.refuse(
        START,
        introduced(f"the template does not start on {node}", problems),
        fix.otherwise(IF_TEMPLATE_CHANGES),
    )
