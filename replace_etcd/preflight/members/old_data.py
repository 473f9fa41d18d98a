"""Preflight: no member's data is given up unless the survivors have it too, or a person has chosen theirs."""

from dataclasses import replace

from replace_etcd.diagnosis.advice.whose_data import remedy_to_give_up
from replace_etcd.diagnosis.evidence.empty_dir import why_to_decide
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.etcd_diagnosis import Cause, EtcdDiagnosis, Trait
from replace_etcd.models.plan import Check
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.facts import (
    Manifest,
    Members,
    Placement,
    ReplacedMember,
    ReplicaVolume,
    Resumption,
    Unfinished,
)
from replace_etcd.preflight.members.last_start import last_start

WHOSE_DATA = "whose data is right"
SOURCE = "source"
UNPROVED = "unproved data"


def with_decision(
    observed: Observation, container: str, source: str | None, unfinished: Unfinished
) -> Observation:
    """Mark the pods whose data needs no decision: all pods if a `source` is chosen, else the removed replicas.

    A run that has removed a member can only finish, and keeps the old data. Data that ends with its pod cannot be kept.
    """
    if source in observed.following:
        return replace(observed, given_up=frozenset(each.name for each in observed.members))
    begun = unfinished.target
    if begun is None or not unfinished.is_past_the_removal:
        return observed
    pod = observed.pods.get(begun.replica)
    can_keep = not data_ends_with_pod(pod and observed.as_started(pod), container)
    return replace(observed, given_up=frozenset(begun.replicas if can_keep or begun.source else ()))


def refuse_undecided_data(members: Members, diagnosis: EtcdDiagnosis, source: str | None) -> Check | None:
    """Refuse a source that is no healthy survivor, and a member whose data may be the only copy."""
    healthy = [pod for pod, status in members.statuses.items() if not status.learner]
    undecided = [str(each) for each in diagnosis.failed if each.cause is Cause.NEWER_DATA]
    if source and source not in healthy:
        evidence = f"{source} is not a healthy member of the majority"
        remedy = members.advice if undecided else f"name {' or '.join(healthy)}, or omit --source"
        return Check.refuse(SOURCE, evidence, remedy)
    return Check.refuse(WHOSE_DATA, undecided, members.advice) if undecided else None


def is_proved_wrong(members: Members, replaced: ReplacedMember, resumption: Resumption) -> bool:
    """Whether the failed member answers, but its data differs from the majority's. The record remembers this."""
    earlier = resumption.unfinished.target
    if earlier and earlier.replica == replaced.replica and earlier.is_proved_wrong:
        return resumption.is_removed or earlier.member_id == replaced.member.id
    cause = members.cause_of(replaced.replica)
    return members.has_answered(replaced.replica) and bool(cause and cause.has(Trait.OWN_DATA))


def chosen_source(requested: str | None, replica: str, resumption: Resumption) -> str:
    """Return the pod named by `--source`. An earlier run's choice counts only if that run has removed the member."""
    earlier = resumption.unfinished.target_for(replica) if resumption.is_removed else None
    return requested or (earlier.source if earlier else "")


def keeps_old_data(members: Members, replica: str, resumption: Resumption, volume: ReplicaVolume) -> bool:
    """Whether the old data is kept until the new member is a voter. A resumed run keeps the earlier decision."""
    earlier = resumption.unfinished.target_for(replica)
    if earlier and earlier.keeps_old_data:
        return True
    is_unexplained = members.cause_of(replica) is Cause.UNKNOWN_ERROR
    return is_unexplained and not volume.ends_with_pod and not resumption.is_removed


def warn_of_chosen_source(source: str, replica: str, volume: ReplicaVolume, placement: Placement) -> Check:
    """Say what it costs that a person has chosen the data of `source`."""
    fate = "it is kept on its volume if the new member has room beside it, and is otherwise deleted"
    if volume.ends_with_pod:
        fate = f"like any other file there, it is deleted with {volume.pod_volume}"
    elif placement.volume_to_leave:
        fate = f"unless a preStop hook deletes it, it stays on PersistentVolume {placement.volume_to_leave}"
    return Check.warn(SOURCE, f"the data of {source} is chosen, so that of {replica} is given up: {fate}")


def check_uncompared_data(
    manifest: Manifest,
    members: Members,
    replaced: ReplacedMember,
    volume: ReplicaVolume,
    placement: Placement,
) -> list[Check]:
    """If the old data is lost, or no step can compare it with the survivors' data, report their last start.

    An emptyDir that may have files is refused.
    """
    compared = members.observed.member(replaced.replica).compared
    is_hashed = replaced.serves and replaced.replica in (members.observed.majority.hashes or {})
    is_compared = is_hashed or (compared is not None and compared.comparison.is_one_history)
    is_unread = volume.ends_with_pod or bool(placement.volume_to_leave)
    cause = members.cause_of(replaced.replica)
    checks = []
    if cause is Cause.LOST_DATA or (is_unread and not is_compared):
        survivors = manifest.pods_of(replaced.survivors).values()
        checks.append(last_start(survivors, manifest.container, replaced.replica, members.observed.now))
    if isinstance(volume.pod_volume, EmptyDir) and (
        why := why_to_decide(manifest.pods[replaced.replica], manifest.container, volume.pod_volume, cause)
    ):
        checks.append(Check.refuse(UNPROVED, why, remedy_to_give_up(replaced.survivors[0].pod)))
    return checks
