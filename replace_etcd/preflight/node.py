"""Preflight: checks the failed pod's volume and node, and the name of the utility Pod."""

from replace_etcd.kubernetes.edits.cordon import cordon_holders
from replace_etcd.kubernetes.kubectl_commands import delete_pod, kubectl
from replace_etcd.kubernetes.placement.nodes import deleted_node, node_is_ready
from replace_etcd.kubernetes.placement.scheduling import labels_of
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.trial_pod import is_trial
from replace_etcd.kubernetes.pods.utility_pod import RUN_LABEL
from replace_etcd.kubernetes.shapes.data_directory import locate_data, must_be_of_one_replica
from replace_etcd.kubernetes.shapes.pod_template import NotFound, uses_claim
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.target import UNSEEN
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.members.resume import is_half_done
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.storage.claims import way_to_new_claim


def check_volume(state: PreflightState) -> None:
    """Find the volume that holds etcd's data and write-ahead log; refuse if a member cannot be replaced on it."""
    try:
        location = locate_data(state.as_started(state.replica), state.container)
        must_be_of_one_replica(state.stateful_set, location)
    except NotFound as error:
        way_out = (
            "replace this member by hand: the data directory and the write-ahead log must be on one"
            " volume, which is a claim from a volumeClaimTemplate, a hostPath or an emptyDir"
        )
        state.findings.refuse("volume", str(error), way_out, fatal=True)
        return
    volume, state.data_path, state.log_path = location.volume, location.data_path, location.log_path
    if not isinstance(volume, Claim):
        state.pod_volume = volume
        state.findings.ok("volume", f"{volume}, data directory {state.data_path!r}")
        return
    claim = state.around.claims.get(volume.name)
    if claim is None:
        state.findings.refuse("volume", f"there is no claim {volume}", way_to_new_claim(state))
        return
    state.claim = claim
    state.findings.ok("volume", f"claim {volume}, data directory {state.data_path!r}")
    _alone(state, volume.name)


def _alone(state: PreflightState, claim: str) -> None:
    """Refuse if a pod other than the failed pod, the utility Pod or a trial Pod mounts the claim."""
    own = (state.replica, learner_pod_name(state.replica), _utility_name(state))
    users = [pod for pod in state.around.pods if uses_claim(pod, claim) and not is_trial(pod)]
    others = [pod["metadata"]["name"] for pod in users if pod["metadata"]["name"] not in own]
    evidence = f"{', '.join(others)} mount {claim}" if others else f"only {state.replica} mounts {claim}"
    commands = [delete_pod(state.namespace, pod) for pod in others if pod not in state.pods]
    way_out = WayOut(sentence="delete those pods first", commands=commands)
    state.findings.judge("no other pod on the volume", not others, evidence, way_out)


def find_node(state: PreflightState) -> None:
    """Find the failed pod's node, which may have been deleted; refuse if it is cordoned, but not by a replacement."""
    name, requested = state.around.node_name, state.request.node
    node = next((each for each in state.around.nodes if each["metadata"]["name"] == name), None)
    is_scheduled = bool(state.pods[state.replica]["spec"].get("nodeName"))
    # Only a replacement's own cordon explains why a pod is not scheduled on the Ready node of its volume.
    if not name or (not is_scheduled and node and node_is_ready(node) and not is_half_done(state)):
        conditions = (state.pods[state.replica].get("status") or {}).get("conditions") or []
        said = [each.get("message") for each in conditions if each["type"] == "PodScheduled"]
        evidence = ": ".join(filter(None, [f"pod {state.replica} is not on any node", *said]))
        state.findings.refuse("node", evidence, "make the pod schedulable first", fatal=True)
        return
    if requested not in (None, name) and not state.is_removed:  # after the removal, the pod may move
        omit = f"omit node from the request, or set it to {name}"
        state.findings.refuse("node", f"{state.replica} is on {name}, not on {requested}", omit)
    if node is None:
        unseen = {"metadata": {"name": name, "uid": UNSEEN}, "spec": {}}
        state.node = deleted_node(name) if state.around.sees_nodes else unseen
        return
    state.node = node
    cordoned = bool(node["spec"].get("unschedulable")) and not cordon_holders(node)
    if cordoned and is_half_done(state) and not is_scheduled and not state.in_place:
        evidence = (
            f"{name} is cordoned, as in step 4 of the runbook; it is uncordoned when the new member is added"
        )
        state.findings.warn("no cordon", evidence)
        state.cordon_is_ours, cordoned = True, False
    sentence = "uncordon the node so that the new member can start there"
    commands = [kubectl("", "uncordon", name)]
    way_out = WayOut(sentence=sentence, commands=commands, afterwards="then start again")
    evidence = f"{name} is {'' if cordoned else 'not '}cordoned"
    state.findings.judge("no cordon", not cordoned, evidence, way_out)


def _utility_name(state: PreflightState) -> str:
    return f"{state.tools.settings.utility_name_prefix}-{state.replica.rpartition('-')[2]}"


def check_utility_pod(state: PreflightState) -> None:
    """Refuse if a pod with the utility Pod's name exists, unless an unfinished replacement has left it behind."""
    name = _utility_name(state)
    pod = next((each for each in state.around.pods if each["metadata"]["name"] == name), None)
    # The utility Pod of a run with --new-volume mounts no claim.
    is_of_a_run = pod and state.record and RUN_LABEL in labels_of(pod)
    mounts_claim = pod and state.claim and uses_claim(pod, state.claim["metadata"]["name"])
    if pod and is_half_done(state) and (is_of_a_run or mounts_claim):
        state.stray_utility_uid = pod["metadata"]["uid"]
        evidence = f"pod {name} was left by an earlier attempt; it will be deleted and recreated"
        state.findings.warn("utility Pod", evidence)
        return
    evidence = f"pod {name} already exists" if pod else f"the pod name {name} is available"
    way_out = WayOut(sentence=f"delete pod {name} first", commands=[delete_pod(state.namespace, name)])
    state.findings.judge("utility Pod", pod is None, evidence, way_out)
