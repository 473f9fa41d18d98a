"""Preflight: checks that the old pod will terminate, and that the new pod will be created, scheduled and started."""

from replace_etcd.cluster import SECRET, Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.held_pod import is_held
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.kubectl_commands import kubectl, patch
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.kubernetes.placement import node_fit
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.new_pod import Admission, lasting_finalizers, overdue_seconds, required_keys
from replace_etcd.kubernetes.shapes.certificate_volumes import secrets_of
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.namespace import References
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.state import PreflightState, refuse_unless_removed

IF_TEMPLATE_CHANGES = (
    "if the pod template has to change, set updateStrategy to OnDelete in the same patch, so that no survivor"
    " restarts"
)
DEFAULT_SCHEDULER = "default-scheduler"
OVERDUE_SECONDS = 60.0


def check_template_of_new_pod(state: PreflightState) -> None:
    """Run the checks that need no node and no trial, for a state whose replica is the first pod."""
    check_old_pod(state)
    check_creation(state, [])
    check_scheduler(state, state.pods[state.replica])


def check_old_pod(state: PreflightState) -> None:
    """Check that the old pod will terminate. The eviction's grace period already limits its preStop hook."""
    name, pod, found = "end of the old pod", state.pods[state.replica], state.stateful_set
    of_template = (found["spec"]["template"].get("metadata") or {}).get("finalizers") or []
    is_overdue = not is_held(pod) and overdue_seconds(pod, state.around.now) > OVERDUE_SECONDS
    # No controller is expected to remove a finalizer that the template sets, or that is still on an overdue pod.
    lasting = lasting_finalizers(pod, [] if of_template or is_overdue else [*state.surviving.values()])
    if finalizers := list(dict.fromkeys([*lasting, *of_template])):
        change = {"metadata": {"$deleteFromPrimitiveList/finalizers": finalizers}}
        commands = [patch(state.namespace, "pod", state.replica, change)] if lasting else []
        if of_template:  # the new pod is restarted once, too
            operation = {"op": "remove", "path": "/spec/template/metadata/finalizers"}
            commands.insert(0, kubectl_commands.edit_template(found, [operation]))
        way_out = WayOut(
            sentence="make sure that the finalizer's controller has finished its work, then remove the finalizer",
            commands=commands,
            afterwards=kubectl_commands.afterwards(found) if of_template else "",
        )
        whose = "the pod template" if of_template else state.replica
        evidence = (
            f"{whose} has the finalizer {', '.join(finalizers)}, which keeps a deleted pod from terminating"
        )
        refuse_unless_removed(state, name, evidence, way_out)
    elif is_overdue and state.node_ready:
        evidence = f"{state.replica} should have terminated at {pod['metadata']['deletionTimestamp']}, but still exists"
        node = state.node["metadata"]["name"]
        why = (
            f"check the kubelet's log on {node} to see why the pod cannot be stopped; its etcd process may still be"
            " running"
        )
        refuse_unless_removed(state, name, evidence, why)
    elif shared := lasting_finalizers(pod, []):
        evidence = f"every etcd pod has the finalizer {', '.join(shared)}"
        otherwise = "if no controller removes the finalizer, the run rolls back before the removal"
        state.findings.warn(name, evidence, otherwise)
    else:
        state.findings.ok(name, f"{state.replica} can terminate as soon as it is evicted")


def pods_to_await(state: PreflightState) -> list[str]:
    """Return the pods that keep the new pod from being created: with `OrderedReady`, lower ordinals must be Ready."""
    is_ordered = state.stateful_set["spec"].get("podManagementPolicy") != "Parallel"
    lower = [each for each in state.pods if is_ordered and ordinal_of(each) < ordinal_of(state.replica)]
    return [each for each in lower if not is_ready(state.pods[each])]


def has_own_alarm(state: PreflightState) -> bool:
    """Whether the failed member has raised an alarm, which keeps the survivors from being Ready."""
    return any(check.name == "alarm of the failed member" for check in state.findings.checks)


def check_creation(state: PreflightState, unready: list[str]) -> None:
    """Check that the StatefulSet will create the new pod."""
    name, found = "creation of the new pod", state.stateful_set
    if since := found["metadata"].get("deletionTimestamp"):
        evidence = (
            f"StatefulSet {state.stateful_set_name} has been terminating since {since}, and creates no pods"
        )
        refuse_unless_removed(
            state, name, evidence, "create the StatefulSet again once it is gone, then start again"
        )
        return
    if not unready:
        state.findings.ok(
            name, f"the StatefulSet creates {state.replica} as soon as the old pod has terminated"
        )
        return
    listed = ", ".join(unready)
    evidence = (
        f"{listed} is not Ready, and with OrderedReady the StatefulSet creates {state.replica} only when all pods with"
        " lower ordinals are Ready"
    )
    if has_own_alarm(state):
        cause = "the cause is the failed member's alarm, which is disarmed before the new pod is needed"
        state.findings.warn(name, f"{evidence}; {cause}")
    else:
        way_out = (
            f"fix the readiness probe failure that the Events of {listed} report, without restarting the pod"
        )
        refuse_unless_removed(state, name, evidence, way_out)


def check_admission(state: PreflightState, answer: Admission) -> None:
    """Check the API server's answer to a dry run of the new pod."""
    name = "admission of the new pod"
    if answer.refused:
        way_out = f"create the missing object, or change the policy or the quota; {IF_TEMPLATE_CHANGES}"
        evidence = f"{state.replica} would not be created again: {answer.refused}"
        refuse_unless_removed(state, name, evidence, way_out)
    elif answer.unknown:
        state.findings.warn(name, f"a dry run is not possible: {answer.unknown}")
    else:
        state.findings.ok(name, "admitted in a dry run")


def check_scheduler(state: PreflightState, pod: Object) -> None:
    """Check that a scheduler will handle the new pod.

    A custom scheduler or a scheduling gate is accepted only if an etcd pod has already been scheduled with it.
    """
    name, spec, found = "scheduler of the new pod", pod["spec"], state.stateful_set
    placed = [each for each in state.pods.values() if each["spec"].get("nodeName")]
    scheduler = spec.get("schedulerName") or DEFAULT_SCHEDULER
    problems = {}
    if spec.get("nodeName") and not state.in_place:
        problems["nodeName"] = (
            f"nodeName {spec['nodeName']}, with which it would start in spite of the cordon"
        )
    if scheduler not in (DEFAULT_SCHEDULER, *(each["spec"].get("schedulerName") for each in placed)):
        problems["schedulerName"] = f"the scheduler {scheduler}, which has scheduled none of the etcd pods"
    if spec.get("schedulingGates") and all(has_other_revision(each, found) for each in placed):
        gates = ", ".join(gate["name"] for gate in spec["schedulingGates"])
        problems["schedulingGates"] = f"the scheduling gate {gates}, which no etcd pod has passed"
    if problems:
        command = kubectl_commands.edit_pod_spec(found, **dict.fromkeys(problems))
        way_out = state.way_to_edit("remove these fields from the pod template", command)
        refuse_unless_removed(state, name, f"the pod template has {'; '.join(problems.values())}", way_out)


def check_scheduling(state: PreflightState, pod: Object) -> None:
    """Check that the pod, as admission has changed it, fits on the failed pod's node."""
    name, node = "scheduling of the new pod", state.node["metadata"]["name"]
    nodes, on_node = state.around.nodes, state.around.on_node  # `check_neighbours` warns if they are unread
    known = [*state.around.pods, *([] if isinstance(on_node, Unread) else on_node)]
    leaving = {state.pods[state.replica]["metadata"]["uid"], state.stray_utility_uid}
    learner = learner_pod_name(state.replica)
    leaving |= {each["metadata"]["uid"] for each in known if each["metadata"]["name"] == learner}
    leaving |= {row.uid for row in state.drained if row.evict}
    others = [each for uid, each in {p["metadata"]["uid"]: p for p in known}.items() if uid not in leaving]
    found = node_fit.obstacles_on(state.node, pod, others=others, nodes=nodes)
    found += node_fit.obstacles_in_cluster(state.node, pod, others=others, nodes=nodes)
    if found:
        refuse_unless_removed(state, name, "; ".join(each.reason for each in found), _way_onto(node, found))
    else:
        state.findings.ok(name, f"{node} can run a pod from the current template")


def _way_onto(node: str, found: list[node_fit.Obstacle]) -> WayOut:
    taints = [f"{node_fit.format_taint(each.taint)}-" for each in found if each.taint]
    labels = [f"{key}={value}" for each in found for key, value in each.labels.items()]
    changes = {"taint": taints, "label": labels}
    commands = [kubectl("", verb, "node", node, *words) for verb, words in changes.items() if words]
    if all(each.taint or each.labels for each in found):
        sentence = f"if {node} may run etcd again, change its taints or labels so that the pod fits there"
        return WayOut(sentence=sentence, commands=commands)
    sentence = f"fix the reported scheduling problem on {node}; {IF_TEMPLATE_CHANGES}"
    return WayOut(sentence=sentence, commands=commands)


def check_references(state: PreflightState, pod: Object, seen: References) -> list[str]:
    """Check that the pod's Secrets and ConfigMaps exist; return those that cannot be verified before the removal."""
    name, needed, missing, unread = "Secrets and ConfigMaps of the new pod", required_keys(pod), [], []
    of_utility_pod = {*secrets_of(state.certificate_volumes), state.certificates_secret}
    for (kind, each), found in seen.items():
        if isinstance(found, Unread):
            unread += [] if kind == SECRET.kind and each in of_utility_pod else [found.what]
        elif found is None:
            missing.append(f"{kind} {each} does not exist")
        elif lacking := needed[kind, each].difference(found.get("data") or {}, found.get("binaryData") or {}):
            missing.append(f"{kind} {each} has no key {', '.join(sorted(lacking))}")
    if missing:
        way_out = "restore the missing object or key; until then no etcd pod can start, so do not restart any"
        refuse_unless_removed(state, name, "; ".join(missing), way_out)
    elif seen and not unread:
        mounted = "or is mounted by the utility Pod before the removal"
        state.findings.ok(name, f"every required Secret and ConfigMap exists, {mounted}")
    return unread
