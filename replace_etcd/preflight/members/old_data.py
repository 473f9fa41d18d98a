"""Preflight: no member's data is given up unless the survivors have it too, or a person has chosen theirs."""

from dataclasses import replace

from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.models.etcd_diagnosis import Cause, EtcdDiagnosis
from replace_etcd.models.phase import PAST_THE_REMOVAL
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.members.last_start import last_start
from replace_etcd.preflight.state import PreflightState

WHOSE_DATA, SOURCE = "whose data is right", "source"


def with_decision(state: PreflightState, observed: Observation) -> Observation:
    """Mark the pods about whose data nobody is asked.

    After its removal, a run can only finish. It then keeps the data, unless that would end with the pod.
    """
    if state.request.source in observed.following:
        return replace(observed, given_up=frozenset(each.name for each in observed.members))
    begun, record = state.begun, state.record
    if begun is None or record is None or record.furthest not in PAST_THE_REMOVAL:
        return observed
    can_keep = not data_ends_with_pod(observed.pods.get(begun.replica), state.container)
    return replace(observed, given_up=frozenset(begun.replicas if can_keep or begun.source else ()))


def check_decision(state: PreflightState, diagnosis: EtcdDiagnosis) -> bool:
    """Refuse a source that is no healthy survivor, and a member whose data may be the only copy; return if neither."""
    source = state.request.source
    healthy = [pod for pod, status in state.statuses.items() if not status.learner]
    undecided = [str(each) for each in diagnosis.failed if each.cause is Cause.NEWER_DATA]
    if source and source not in healthy:
        evidence = f"{source} is not a healthy member of the majority"
        way_out = state.advice if undecided else f"name {' or '.join(healthy)}, or omit --source"
        state.findings.refuse(SOURCE, evidence, way_out, fatal=True)
    elif undecided:
        state.findings.refuse(WHOSE_DATA, "; ".join(undecided), state.advice, fatal=True)
    return state.findings.may_go_on


def check_old_data(state: PreflightState) -> None:
    """Say what a chosen source costs. Without one, warn where no step will compare the old data with the survivors'."""
    if state.joins_only:
        return
    ends_with_pod = state.pod_volume is not None and not state.pod_volume.outlives_pod
    if state.source:
        fate = "it is kept on its volume if the new member has room beside it, and is otherwise deleted"
        if ends_with_pod:
            fate = f"it is deleted with {state.pod_volume}"
        elif state.volume_to_leave:
            fate = f"it stays on PersistentVolume {state.volume_to_leave}"
        evidence = f"the data of {state.source} is chosen, so that of {state.replica} is given up: {fate}"
        state.findings.warn(SOURCE, evidence)
        return
    compared = state.observed.member(state.replica).compared if state.observed else None
    is_compared = compared is not None and compared.comparison.is_one_history
    is_unread = ends_with_pod or bool(state.volume_to_leave)
    if not state.is_removed and (state.cause is Cause.LOST_DATA or (is_unread and not is_compared)):
        state.findings.checks.append(last_start(state.surviving.values(), state.container, state.replica))
