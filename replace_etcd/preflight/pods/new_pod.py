"""Preflight: the old pod will end, and the new pod will be created, admitted, scheduled and started."""

from contextlib import suppress
from functools import partial

from replace_etcd.cluster import CONFIG_MAP, NODE, POD, SECRET, Object
from replace_etcd.errors import Forbidden, NotYet, ReplacementError
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.drain import pods_on
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.kubectl_commands import kubectl, patch
from replace_etcd.kubernetes.placement.node_fit import Obstacle, obstacles_in_cluster, obstacles_on, written
from replace_etcd.kubernetes.pods.new_pod import (
    as_admitted,
    lasting_finalizers,
    new_pod,
    overdue_seconds,
    required_keys,
    try_admission,
    with_existing,
)
from replace_etcd.kubernetes.shapes.certificate_volumes import secrets_of
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.pods.image_trial import check_images
from replace_etcd.preflight.pods.placement import other_places
from replace_etcd.preflight.proof import disproved, not_checked
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather

DEFAULT_SCHEDULER = "default-scheduler"
READY_SECONDS = 15.0
"""For a survivor whose readiness probe has failed during the election that the failure caused."""
OVERDUE_SECONDS = 60.0


async def check_new_pod(state: PreflightState) -> None:
    """Check the way from the old pod to a running new one."""
    try:
        if not state.joins_only:
            _check_old_pod(state)
        await _check_creation(state)
        planned = with_existing(new_pod(state.stateful_set, state.replica), state.flag)
        pod, _ = await gather(as_admitted(state.tools.cluster, planned), _check_admission(state, planned))
        _check_scheduler(state, planned)
        if state.node_ready:
            await _check_scheduling(state, pod)
        unread = await _check_references(state, planned)
        if state.claim and not state.is_removed:
            # The scheduler will choose among the places; one of them stands for all.
            node = (await other_places(state))[0] if state.volume_to_leave else state.node
            await check_images(state, planned, pod, node, unread)
    except ReplacementError as error:
        not_checked(state, "new pod", error)


def _survivors(state: PreflightState) -> list[Object]:
    return [state.pods[survivor.pod] for survivor in state.survivors]


def _check_old_pod(state: PreflightState) -> None:
    """Check that the old pod ends; the eviction's own grace period bounds its preStop hook."""
    name, pod, found = "end of the old pod", state.pods[state.replica], state.stateful_set
    of_template = (found["spec"]["template"].get("metadata") or {}).get("finalizers") or []
    is_overdue = overdue_seconds(pod, state.tools.cluster.now()) > OVERDUE_SECONDS
    # No controller is expected to remove a finalizer that the template sets, or that it has left for so long.
    lasting = lasting_finalizers(pod, [] if of_template or is_overdue else _survivors(state))
    if finalizers := list(dict.fromkeys([*lasting, *of_template])):
        change = {"metadata": {"$deleteFromPrimitiveList/finalizers": finalizers}}
        commands = [patch(state.namespace, "pod", state.replica, change)] if lasting else []
        if of_template:  # the new pod is restarted once, too
            operation = {"op": "remove", "path": "/spec/template/metadata/finalizers"}
            commands.insert(0, kubectl_commands.edit_template(found, [operation]))
        way_out = WayOut(
            sentence="make sure that its owner has nothing left to do, then remove the finalizer",
            commands=commands,
            afterwards=kubectl_commands.afterwards(found) if of_template else "",
        )
        whose = "the pod template" if of_template else state.replica
        evidence = f"{whose} has the finalizer {', '.join(finalizers)}, which keeps a deleted pod from ending"
        disproved(state, name, evidence, way_out)
    elif is_overdue and state.node_ready:
        evidence = f"{state.replica} should have ended at {pod['metadata']['deletionTimestamp']}, and has not"
        node = state.node["metadata"]["name"]
        why = f"find in the kubelet's log on {node} why it cannot stop the pod; its etcd may still be running"
        disproved(state, name, evidence, why)
    elif shared := lasting_finalizers(pod, []):
        evidence = f"every etcd pod has the finalizer {', '.join(shared)}"
        state.findings.warn(
            name, evidence, "if no controller removes it, the run rolls back before the removal"
        )
    else:
        state.findings.ok(name, f"{state.replica} can end as soon as it is evicted")


async def _check_creation(state: PreflightState) -> None:
    """With `OrderedReady` the controller creates a pod only while all pods of lower ordinals are Ready."""
    name, found = "creation of the new pod", state.stateful_set
    if since := found["metadata"].get("deletionTimestamp"):
        evidence = (
            f"StatefulSet {state.stateful_set_name} is being deleted since {since}, and creates no pods"
        )
        disproved(state, name, evidence, "create the StatefulSet again once it is gone, then start again")
        return
    is_ordered = found["spec"].get("podManagementPolicy") != "Parallel"
    lower = [each for each in state.pods if is_ordered and _ordinal(each) < _ordinal(state.replica)]
    unready = [each for each in lower if not is_ready(state.pods[each])]
    has_alarm = any(check.name == "alarm of the failed member" for check in state.findings.checks)
    if not has_alarm:
        ready = await gather(*map(partial(_becomes_ready, state), unready))
        unready = [each for each, has_become in zip(unready, ready, strict=True) if not has_become]
    if not unready:
        state.findings.ok(name, f"the StatefulSet creates {state.replica} as soon as the old pod has ended")
        return
    listed = ", ".join(unready)
    evidence = (
        f"{listed} is not Ready, and with OrderedReady the StatefulSet creates {state.replica} only after it"
    )
    if has_alarm:
        state.findings.warn(
            name, f"{evidence}; the failed member's alarm explains that, and is disarmed in time"
        )
    else:
        way_out = (
            f"repair what the readiness probe of {listed} reports in its Events, without restarting the pod"
        )
        disproved(state, name, evidence, way_out)


def _ordinal(pod: str) -> int:
    return int(pod.rpartition("-")[2])


async def _becomes_ready(state: PreflightState, pod: str) -> bool:
    try:
        await state.tools.cluster.wait_for(POD, pod, state.namespace, is_ready, seconds=READY_SECONDS)
    except NotYet:
        return False
    return True


async def _check_admission(state: PreflightState, pod: Object) -> None:
    name = "admission of the new pod"
    answer = await try_admission(state.tools.cluster, pod, [state.pods[state.replica]])
    if answer.refused:
        way_out = (
            "create what is missing, or change the policy or the quota; if the pod template has to change, set"
            " updateStrategy to OnDelete in the same patch, so that no survivor restarts"
        )
        disproved(state, name, f"{state.replica} would not be created again: {answer.refused}", way_out)
    elif answer.unknown:
        state.findings.warn(name, f"a dry run is not possible: {answer.unknown}")
    else:
        state.findings.ok(name, "admitted in a dry run")


def _check_scheduler(state: PreflightState, pod: Object) -> None:
    """Check that a scheduler will look at the pod; only a pod of the same kind that has a node shows that."""
    name, spec, found = "scheduler of the new pod", pod["spec"], state.stateful_set
    placed = [each for each in state.pods.values() if each["spec"].get("nodeName")]
    scheduler = spec.get("schedulerName") or DEFAULT_SCHEDULER
    problems = {}
    if spec.get("nodeName"):
        problems["nodeName"] = (
            f"nodeName {spec['nodeName']}, with which it would start in spite of the cordon"
        )
    if scheduler not in (DEFAULT_SCHEDULER, *(each["spec"].get("schedulerName") for each in placed)):
        problems["schedulerName"] = f"the scheduler {scheduler}, which has placed none of the etcd pods"
    if spec.get("schedulingGates") and all(has_other_revision(each, found) for each in placed):
        gates = ", ".join(gate["name"] for gate in spec["schedulingGates"])
        problems["schedulingGates"] = f"the scheduling gate {gates}, which no etcd pod has passed"
    if problems:
        way_out = WayOut(
            sentence="remove that from the template",
            commands=[kubectl_commands.edit_pod_spec(found, **dict.fromkeys(problems))],
            afterwards=kubectl_commands.afterwards(found),
        )
        disproved(state, name, f"the pod template has {'; '.join(problems.values())}", way_out)


async def _check_scheduling(state: PreflightState, pod: Object) -> None:
    name, cluster, node = "scheduling of the new pod", state.tools.cluster, state.node["metadata"]["name"]
    nodes, known = await gather(cluster.find(NODE), cluster.find(POD, state.namespace))
    with suppress(Forbidden):  # the check of the node's neighbours warns about that right
        known = [*known, *await pods_on(state.tools, node)]
    leaving = {state.pods[state.replica]["metadata"]["uid"], state.stray_utility_uid}
    leaving |= {row.uid for row in state.drained if row.evict}
    others = [each for uid, each in {p["metadata"]["uid"]: p for p in known}.items() if uid not in leaving]
    found = obstacles_on(state.node, pod, others=others, nodes=nodes)
    found += obstacles_in_cluster(state.node, pod, others=others, nodes=nodes)
    if found:
        disproved(state, name, "; ".join(each.reason for each in found), _way_onto(node, found))
    else:
        state.findings.ok(name, f"{node} can take the pod from the current template")


def _way_onto(node: str, found: list[Obstacle]) -> WayOut:
    taints = [f"{written(each.taint)}-" for each in found if each.taint]
    labels = [f"{key}={value}" for each in found for key, value in each.labels.items()]
    commands = [
        kubectl("", verb, "node", node, *words)
        for verb, words in (("taint", taints), ("label", labels))
        if words
    ]
    if all(each.taint or each.labels for each in found):
        return WayOut(sentence=f"if {node} may run etcd again, let it take the pod", commands=commands)
    sentence = (
        f"remove the obstacle on {node}; if the pod template has to change, set updateStrategy to OnDelete in the"
        " same patch, so that no survivor restarts"
    )
    return WayOut(sentence=sentence, commands=commands)


async def _check_references(state: PreflightState, pod: Object) -> list[str]:
    """Check the Secrets and ConfigMaps of the pod; return those that nothing shows to exist before the removal."""
    name, cluster, needed = "Secrets and ConfigMaps of the new pod", state.tools.cluster, required_keys(pod)
    needed.pop((CONFIG_MAP.kind, copy_name(state.tools.settings)), None)  # a step creates it again
    wants_secrets = any(kind == SECRET.kind for kind, _ in needed)
    # Asked first, so that a worker without this right leaves no refused request for a Secret in the audit log.
    may_read_secrets = wants_secrets and await cluster.permitted("get", "", SECRET.plural, state.namespace)
    of_utility_pod = {*secrets_of(state.certificate_volumes), state.certificates_secret}
    missing, unread = [], []
    for (kind, each), keys in needed.items():
        if kind == SECRET.kind and not may_read_secrets:
            unread += [] if each in of_utility_pod else [f"{kind} {each}"]
            continue
        try:
            if kind == SECRET.kind:
                found = await cluster.get(SECRET, each, state.namespace)
            else:
                found = state.config_maps.found.get(each) or await cluster.get(
                    CONFIG_MAP, each, state.namespace
                )
        except Forbidden:
            unread.append(f"{kind} {each}")
            continue
        if found is None:
            missing.append(f"{kind} {each} does not exist")
        elif lacking := sorted(keys - {*(found.get("data") or {}), *(found.get("binaryData") or {})}):
            missing.append(f"{kind} {each} has no key {', '.join(lacking)}")
    if missing:
        way_out = "restore what is missing; until then no etcd pod can start, so restart none"
        disproved(state, name, "; ".join(missing), way_out)
    elif needed and not unread:
        state.findings.ok(name, "each exists, or is mounted by the utility Pod before the removal")
    return unread
