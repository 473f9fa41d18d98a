"""Preflight: the checks for data on a hostPath or in an emptyDir, which does not follow the replica to its next pod."""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.edits.node_pin import is_pinned, selected_hostname
from replace_etcd.kubernetes.placement.scheduling import CORDON, HOSTNAME, labels_of, untolerated_taints
from replace_etcd.kubernetes.pods.learner_pod import LABEL as LEARNER
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.pods.trial_pod import is_trial
from replace_etcd.kubernetes.pods.utility_pod import RUN_LABEL
from replace_etcd.kubernetes.pods.volume_contents import size_in_words
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes.config_maps import as_started
from replace_etcd.kubernetes.shapes.data_directory import locate_data, reaches_data
from replace_etcd.kubernetes.shapes.flag_in_config_map import is_in_config_map
from replace_etcd.kubernetes.shapes.pod_template import NotFound, flag_text_in
from replace_etcd.models.data_volume import EmptyDir, HostPath, PodVolume
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.credentials.rights import GRANT
from replace_etcd.preflight.members.membership import command_for_people
from replace_etcd.preflight.members.resume import original_flag
from replace_etcd.preflight.state import PreflightState, refuse_unless_removed
from replace_etcd.preflight.storage.volume import BESIDE_THE_DATABASE, ROOM

SAME_NODE = "new pod on the same node"
ALONE = "no other pod on the volume"
DEAD_NODE = "data on a failed node"
NEW_VOLUME = "volume of the new pod"
ADDS_ITSELF = "pod that adds itself"
LATER_START = "later start without data"
WITH_ON_DELETE = "set updateStrategy to OnDelete in the same patch, so that no pod is re-created"


def check_pod_volume(state: PreflightState, missing: list[str]) -> None:
    """Check that the pod can be re-created on its node after the removal, and that no other data is deleted."""
    if (volume := state.pod_volume) is None:
        return
    # Only a pod without a member may start on another node.
    state.volume_can_move = not state.node_ready and state.is_removed and not state.joins_only
    if not state.in_place:
        _check_same_node(state, volume, missing)
        _warn_of_later_start(state, volume)
    if state.joins_only:
        return
    _check_template(state, volume)
    if isinstance(volume, HostPath):
        _check_alone(state, volume)
    else:
        _check_flag_of_empty_dir(state, volume)
        _check_size_limit(state, volume)
        _check_only_copy(state, volume)


def check_pod_volume_of_template(state: PreflightState) -> None:
    """Run the checks that need only the pod template, for the commands that read no pod, node or member."""
    if (volume := state.pod_volume) is None:
        return
    if state.is_reconciled and not state.in_place:
        _refuse_undone_pin(state, _why_pinned(volume, "the failed pod's node"))
    _check_template(state, volume)
    if isinstance(volume, EmptyDir):
        _check_flag_of_empty_dir(state, volume)


def check_pod_adds_itself(state: PreflightState) -> None:
    """Refuse if the failed pod, which runs until after the removal, may add a member before the pod is deleted.

    The deletion would destroy that member's data. This check runs last, because its remedy removes the member.
    """
    if state.pod_volume is None or state.joining.workflow_adds_member or state.joins_only or state.in_place:
        return
    flag = original_flag(state)
    if state.joining.edits_flag and flag_text_in(state.pods[state.replica], state.container) != flag.existing:
        return
    evidence = (
        f"the data is in {state.pod_volume}, so {state.replica} is deleted only after the removal; its image may add a"
        " new member in between, whose data would be deleted with the pod"
    )
    if state.is_removed:
        state.findings.warn(ADDS_ITSELF, evidence)
    elif state.findings.refused:
        state.findings.refuse(ADDS_ITSELF, evidence, "resolve the other refusals, and plan again")
    else:
        way_out = WayOut(
            sentence="remove the member, so that the image can add a new one; do not delete the pod",
            commands=[command_for_people(state, ["member", "remove", state.failed_member.id])],
            afterwards=f"if {state.replica} hangs, or has not joined after its container's next restart, start again",
        )
        state.findings.refuse(ADDS_ITSELF, evidence, way_out)


def check_failed_node(state: PreflightState) -> None:
    """Refuse if a listed member's data is on a failed node. This check runs late, because its remedy removes it."""
    volume, node = state.pod_volume, state.node["metadata"]["name"]
    if volume is None or state.node_ready or state.volume_can_move:
        return
    evidence = (
        f"the data of {state.replica} is in {volume} on {node}, which is not Ready; on another node, member"
        f" {state.failed_member.id} would start without that data"
    )
    way_out = WayOut(
        sentence=f"bring {node} back, or resolve the other refusals and plan again; do not delete the pod"
    )
    if not state.findings.refused:
        stale = ""
        if volume.outlives_pod:
            stale = f"check that no other node has an earlier member's data in {volume}, and "
        way_out = WayOut(
            sentence=f"bring {node} back; or, if it is lost, {stale}remove the member before its pod is deleted",
            commands=[command_for_people(state, ["member", "remove", state.failed_member.id])],
            afterwards="then start again, and confirm that the machine is off",
        )
    state.findings.refuse(DEAD_NODE, evidence, way_out)


def _check_same_node(state: PreflightState, volume: PodVolume, missing: list[str]) -> None:
    """Check what `node_pin` and the last relabelling need. Without that, even a resumed run could not finish."""
    node, template = state.node["metadata"]["name"], state.stateful_set["spec"]["template"]
    hostname = labels_of(state.node).get(HOSTNAME)
    why = _why_pinned(volume, node)
    if not state.edit_policy.allows_edits:
        _refuse_undone_pin(state, why)
    elif state.node_ready and not hostname:
        state.findings.refuse(SAME_NODE, f"{why}, but the node has no label {HOSTNAME}", "restore that label")
    elif missing:
        evidence = (
            f"{why}; without the permission {', '.join(missing)}, a rollout would then restart that pod"
        )
        state.findings.refuse(SAME_NODE, evidence, GRANT)
    elif selected_hostname(template) and not is_pinned(template):
        state.findings.ok(SAME_NODE, f"the pod template selects {selected_hostname(template)}")
    else:
        state.findings.ok(SAME_NODE, f"{why}; nothing is evicted or drained")


def _why_pinned(volume: PodVolume, node: str) -> str:
    return f"the data is in {volume}, so the pod template selects {node} while the new pod is created"


def _refuse_undone_pin(state: PreflightState, why: str) -> None:
    evidence = f"{why}, but its controller would undo that"
    state.findings.refuse(SAME_NODE, evidence, "replace the member by hand")


def _check_template(state: PreflightState, volume: PodVolume) -> None:
    """Check that the new pod keeps its data where the failed pod does, and that a cordon keeps it off the old data."""
    pod = new_pod(state.stateful_set, state.replica)
    spec = as_started(pod["spec"], state.container, state.config_maps, state.replica)
    way_out = f"restore the template's volume; {WITH_ON_DELETE}"
    try:
        new = locate_data({**pod, "spec": spec}, state.container)
    except NotFound as error:
        state.findings.refuse(NEW_VOLUME, f"in the pod template, {error}", way_out)
        return
    is_same = (new.volume, new.data_path, new.log_path) == (volume, state.data_path, state.log_path)
    if not is_same and (volume.outlives_pod or new.volume.outlives_pod):
        evidence = (
            f"{state.replica} has its data in {state.data_path!r} of {volume}, but the pod template in"
            f" {new.data_path!r} of {new.volume}, which is not checked"
        )
        state.findings.refuse(NEW_VOLUME, evidence, way_out)
    cordoned: Object = {"spec": {"unschedulable": True}}
    if volume.outlives_pod and not state.in_place and not untolerated_taints(pod, cordoned):
        evidence = f"the pod template tolerates {CORDON}, so the new pod would start on the old data despite the cordon"
        way_out = f"take that toleration out of the template; {WITH_ON_DELETE}"
        state.findings.refuse("cordon", evidence, way_out)


def _check_only_copy(state: PreflightState, volume: EmptyDir) -> None:
    """Pods that were deleted together form a new cluster, in which the older pod's member has published no URL."""
    created = {name: pod["metadata"].get("creationTimestamp", "") for name, pod in state.pods.items()}
    own, member = created.pop(state.replica, ""), state.failed_member
    is_compared = state.replica in (state.observed.statuses if state.observed else ())
    if state.source or is_compared:
        return
    if member.started and not member.client_urls and all(own < each for each in created.values()):
        evidence = (
            f"the other pods are younger than {state.replica}, and its member has never run in their cluster; so"
            f" {volume} may have the only copy of earlier data, which a replacement would delete"
        )
        way_out = (
            f"compare the data with `replace-etcd recover --user-cluster {state.namespace} --dry-run`; if the data of"
            f" {state.replica} is not needed, delete that pod, and its successor joins"
        )
        state.findings.refuse("old history", evidence, way_out)


def _check_alone(state: PreflightState, volume: HostPath) -> None:
    """Refuse if another pod on the node, in any namespace, uses the directories that would be emptied."""
    node, pods = state.node["metadata"]["name"], state.around.on_node
    if isinstance(pods, Unread):
        evidence = (
            f"the pods on {node} may not be listed, and another etcd there could have its data in {volume}"
        )
        state.findings.refuse(ALONE, evidence, "grant list on pods cluster-wide")
        return
    sharing = [pod for pod in pods if reaches_data(pod, volume, [state.data_path, state.log_path], node=node)]
    unexpected = [pod["metadata"] for pod in sharing if not _is_expected(state, pod)]
    others = [f"{each['namespace']}/{each['name']}" for each in unexpected]
    who = f"{', '.join(others)} also" if others else f"only {state.replica}"
    way_out = (
        "do not delete a pod that runs etcd, and do not empty the directory: it may have another member's data; stop"
        " any other pod that uses the directory, or give each member a directory of its own"
    )
    state.findings.judge(ALONE, not others, f"on {node}, {who} uses {state.data_path!r} of {volume}", way_out)


def _is_expected(state: PreflightState, pod: Object) -> bool:
    """Whether this is the failed pod, or a Pod of replace-etcd, which has its own checks."""
    is_ours = is_trial(pod) or not {RUN_LABEL, LEARNER}.isdisjoint(labels_of(pod))
    return pod["metadata"]["namespace"] == state.namespace and (
        is_ours or pod["metadata"]["name"] == state.replica
    )


def _check_flag_of_empty_dir(state: PreflightState, volume: EmptyDir) -> None:
    flag = original_flag(state)
    if is_in_config_map(flag) and flag.original != flag.existing:
        evidence = (
            f"the new pod cannot be restarted without losing {volume}, so it would depend for good on the temporary"
            f" copy of ConfigMap {flag.original}"
        )
        way_out = f"set the flag in the pod template instead of the ConfigMap; {WITH_ON_DELETE}"
        state.findings.refuse("copy of the ConfigMap", evidence, way_out)


def _check_size_limit(state: PreflightState, volume: EmptyDir) -> None:
    needed = max(state.statuses[each.pod].db_size for each in state.survivors) + BESIDE_THE_DATABASE
    if volume.size_limit and quantity(volume.size_limit) < needed:
        evidence = (
            f"{volume} has the sizeLimit {volume.size_limit}; the new member needs {size_in_words(needed)}"
        )
        refuse_unless_removed(state, ROOM, evidence, f"raise the sizeLimit; {WITH_ON_DELETE}")


def _warn_of_later_start(state: PreflightState, volume: PodVolume) -> None:
    """Warn if the member could one day start without its data and with `existing`, which lets it rejoin."""
    flag = original_flag(state)
    danger = "may rejoin under its old ID, without the writes that it has acknowledged"
    if not state.joining.edits_flag:
        return
    if flag.original == flag.existing:
        evidence = f"the pod template has the flag existing: a member whose pod is re-created without {volume} {danger}"
        state.findings.warn(LATER_START, evidence, f"set the flag to new; {WITH_ON_DELETE}")
    elif isinstance(volume, EmptyDir) and volume.in_memory:
        evidence = (
            f"the new pod keeps the flag existing, and {volume} is in memory: after a reboot of the node, the member"
            f" {danger}"
        )
        way_out = "delete the pod before its node reboots, and replace the member again"
        state.findings.warn(LATER_START, evidence, way_out)
