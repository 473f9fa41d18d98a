"""Withholds every repair while a pod that starts could delete its data (`shapes/disaster_recovery.py`). No I/O.

Almost any repair starts a pod, if only by letting the kubelet succeed. So the option is turned off first, in two steps
with a diagnosis between them: no pod is deleted before the template is seen to be safe.
"""

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.owners import at_the_source
from replace_etcd.diagnosis.restarts import has_pre_stop_hook, restart_of_failed, why_not_deleted
from replace_etcd.diagnosis.update_strategy import edit_without_rollout
from replace_etcd.etcd.etcdctl import alarms_in
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.shapes.config_maps import spec_as_started
from replace_etcd.kubernetes.shapes.disaster_recovery import DELETES, VARIABLE, entries_in, may_be_on, off_in
from replace_etcd.kubernetes.shapes.pod_template import container_in, option
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import MemberEvidence, Observation

AGAIN = "then diagnose again at once"


def first_step(observed: Observation, diagnosis: EtcdDiagnosis) -> WayOut | None:
    """Return the remedy that takes the place of every other remedy; None if the diagnosis may be followed."""
    is_replaced = diagnosis.cure is Cure.REPLACE or observed.held or observed.unfinished_replacement
    if is_replaced and observed.has_majority:
        return None if has_healthy_peers(observed) else before_a_start(observed)
    if diagnosis.cure in (Cure.REPAIR, Cure.RESTORE) or (diagnosis.way_out and diagnosis.way_out.commands):
        return before_a_start(observed) or way_to_renew_pods(observed)
    return None


def before_a_start(observed: Observation) -> WayOut | None:
    """Return how to turn the option off, if a new pod could get it. During a rollout, it may get an old template."""
    strategy = observed.stateful_set["spec"].get("updateStrategy") or {}
    if has_option(observed) and (may_be_on(observed.container) or strategy.get("type") != "OnDelete"):
        return way_to_turn_off(observed.stateful_set, observed.container["name"])
    return None


def has_option(observed: Observation) -> bool:
    """Whether the template or a pod may have the option. The scripts ignore it in a cluster of one member."""
    if not (may_be_on(observed.container) or pods_with_option(observed)):
        return False
    named = option(observed.container, "initial-cluster") or ""
    return len(observed.members) + len(observed.former) > 1 or "," in named


def has_healthy_peers(observed: Observation) -> bool:
    """Whether the pod of a failed member would pass the check of the scripts, which count replicas and not members."""
    serving = len(observed.following) + sum(each.is_only_ready for each in observed.members)
    has_alarm = observed.majority.alarms or any(map(alarms_in, observed.following.values()))
    return serving >= quorum(len(observed.members)) and not has_alarm


def pods_with_option(observed: Observation) -> list[MemberEvidence]:
    """Return the members whose container may have the option at its next start in the same pod."""
    return [each for each in observed.members if may_be_on(_as_started(each, observed))]


def way_to_turn_off(stateful_set: Object, container: str) -> WayOut:
    """Return the edit of the template. A merge patch would reach only one of two entries with the same name."""
    etcd = container_in(stateful_set["spec"]["template"]["spec"], container)
    commands = [edit_without_rollout(stateful_set, off_in(container))]
    if len(entries_in(etcd)) > 1:
        commands = [edit_without_rollout(stateful_set, {}), kubectl.editor(stateful_set)]
    owner = at_the_source(stateful_set, etcd, {})
    return WayOut.of(
        f"start and delete no pod yet: {DELETES}. First set that variable to no, which restarts no pod and keeps the"
        f" snapshots{f'; {owner}' if owner else ''}",
        *commands,
        afterwards=AGAIN,
    )


def way_to_renew_pods(observed: Observation) -> WayOut | None:
    """Return the deletion of the failed pods in which the kubelet would still start etcd with the option."""
    members = [each for each in pods_with_option(observed) if _may_be_deleted(each)]
    if not members or not has_option(observed):
        return None
    commands = [
        kubectl.kubectl(observed.namespace, "delete", "pod", each.name, "--wait=false")
        if _is_on_lost_node(each)
        else restart_of_failed(each, observed.namespace, has_quorum=observed.has_majority)
        for each in members
    ]
    return WayOut.of(
        f"first create {enumerated(each.name for each in members)} again: {VARIABLE} is off only in the pod"
        " template, so a start in an existing pod may still delete the member's data",
        *commands,
        afterwards=AGAIN,
    )


def _as_started(member: MemberEvidence, observed: Observation) -> Object:
    if not member.pod or not may_be_on(member.own_container):
        return {}
    spec = spec_as_started(member.pod, member.container, observed.config_maps, member.name)
    return container_in(spec, member.container)


def _may_be_deleted(member: MemberEvidence) -> bool:
    """A member that may answer may have data that its files lack, and a preStop hook may remove a running member."""
    if not member.pod or "deletionTimestamp" in member.pod["metadata"] or why_not_deleted(member):
        return False
    if member.status or member.is_only_ready or member.could_not_be_asked:
        return False
    return _is_on_lost_node(member) or not (member.is_running and has_pre_stop_hook(member.pod))


def _is_on_lost_node(member: MemberEvidence) -> bool:
    return member.node is not None and not member.node.is_ready
