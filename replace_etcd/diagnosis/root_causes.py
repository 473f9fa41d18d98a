"""The causes of the whole etcd: each explains the symptoms of several members, none of which is at fault. No I/O."""

from collections.abc import Callable

from replace_etcd.diagnosis import service
from replace_etcd.diagnosis.alarms import killed_for_alarm
from replace_etcd.diagnosis.changes import change_for
from replace_etcd.diagnosis.members import findings_of, pods_held_back
from replace_etcd.diagnosis.password import wrong_password
from replace_etcd.diagnosis.peer_urls import other_leader, renamed
from replace_etcd.diagnosis.pod import Finding, has_failed_probes
from replace_etcd.diagnosis.repair import templates_of
from replace_etcd.diagnosis.repairs import by_recovery, repair_or, way_to_run_repair
from replace_etcd.etcd.etcdctl import NOSPACE
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.models.etcd_diagnosis import Cause, Cure, RootCause
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import MemberEvidence, Observation

Explanation = tuple[str, WayOut]
"""The evidence in whole sentences, and the remedy."""
STARTS_HELD_BACK = (
    "a recovery starts the pods that OrderedReady holds back, each with its own data, and restores nothing"
)


def root_cause_of(observed: Observation) -> tuple[RootCause, str, WayOut] | None:
    """Return the first cause that applies. An unfinished replacement explains its own symptoms."""
    is_replacing = observed.unfinished_replacement or observed.held
    for cause, explain in ROOT_CAUSES:
        if (cause is RootCause.OTHER_LEADER or not is_replacing) and (found := explain(observed)):
            return cause, *found
    return None


def probe_during_alarm(observed: Observation) -> Explanation | None:
    """A probe that asks for etcd's health fails during an alarm. The kubelet then restarts every member, for ever."""
    if not (killed := killed_for_alarm(observed)):
        return None
    text = (
        f"The database is full (alarm {NOSPACE}), and the {probes.LIVENESS} fails during an alarm, so the kubelet"
        f" restarts {enumerated(killed)} again and again."
    )
    return text, repair_or(observed, f"suspend the {probes.LIVENESS}, and free space")


def unpublished_names(observed: Observation) -> Explanation | None:
    """The members find each other by the names of the headless Service, so those names must not wait for a quorum."""
    findings = findings_of(observed)
    if not (why := service.why_unresolved(observed, findings)):
        return None
    text = f"The members cannot resolve each other's names: {why}."
    if service.only_lacks_held_back_pods(observed, findings):
        return text, by_recovery(observed, STARTS_HELD_BACK)
    return text, way_to_run_repair(observed) or WayOut.of(service.PUBLISH, service.correction(observed))


def held_back(observed: Observation) -> Explanation | None:
    """With OrderedReady, a pod that never becomes Ready keeps away the pods whose data would give it a quorum."""
    if not (waiting := pods_held_back(observed)):
        return None
    awaited = observed.member(next(iter(waiting.values())))
    finding = findings_of(observed).get(awaited.name)
    pods = enumerated(waiting)
    are_held = f"The StatefulSet has OrderedReady, and holds back {pods} until {awaited.name} is Ready."
    if finding and finding.is_own_cause:
        is_repaired_first = observed.has_majority and finding.cause.cure is Cure.REPAIR
        if is_repaired_first or _would_stop_every_pod(finding, awaited, observed):
            return None
        text = are_held
    elif observed.has_majority:
        return None
    elif names := probes.that_wait_for_quorum(observed.container):
        text = f"{are_held} But the {names[0]} of that pod passes only with a quorum."
    elif has_failed_probes(awaited, observed.now):
        text = f"{are_held} But that pod does not become Ready without a quorum."
    else:
        return None
    return text, by_recovery(observed, STARTS_HELD_BACK)


def _would_stop_every_pod(finding: Finding, member: MemberEvidence, observed: Observation) -> bool:
    """Whether the cause is in what all pods share, so that it has to be cured before further pods are started."""
    is_shared = finding.cause in (Cause.NO_POD, Cause.IMAGE)
    return is_shared or change_for(finding, member, templates_of(observed)) is not None


ROOT_CAUSES: tuple[tuple[RootCause, Callable[[Observation], Explanation | None]], ...] = (
    (RootCause.OTHER_LEADER, other_leader),
    (RootCause.RENAMED, renamed),
    (RootCause.WRONG_PASSWORD, wrong_password),
    (RootCause.PROBE_DURING_ALARM, probe_during_alarm),
    (RootCause.UNPUBLISHED_NAMES, unpublished_names),
    (RootCause.HELD_BACK, held_back),
)
