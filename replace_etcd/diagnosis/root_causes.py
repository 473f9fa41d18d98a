"""The causes of the whole etcd: each explains the symptoms of several members, none of which is at fault. No I/O."""

from collections.abc import Callable

from replace_etcd.diagnosis import service
from replace_etcd.diagnosis.changes import change_for, without_probe
from replace_etcd.diagnosis.etcd_log import has_failed_for_alarm
from replace_etcd.diagnosis.etcd_messages import Trouble
from replace_etcd.diagnosis.members import findings_of, may_regain_quorum, pods_held_back
from replace_etcd.diagnosis.password import wrong_password
from replace_etcd.diagnosis.peer_urls import other_leader, renamed
from replace_etcd.diagnosis.pod import Finding, has_failed_probes, seconds_since_exit
from replace_etcd.diagnosis.process import failed_probe
from replace_etcd.diagnosis.repairs import (
    STARTS_HELD_BACK,
    by_recovery,
    joined,
    templates_of,
    way_to_repair,
    way_to_restart,
)
from replace_etcd.diagnosis.restarts import restart_of_failed, why_not_deleted
from replace_etcd.etcd.etcdctl import NOSPACE, alarms_in
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.etcd_diagnosis import Cause, Cure, RootCause
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.replica import RECENTLY
from replace_etcd.observation.value import MemberEvidence, Observation

Explanation = tuple[str, WayOut]
"""The evidence in whole sentences, and the remedy."""


def root_cause_of(observed: Observation) -> tuple[RootCause, str, WayOut] | None:
    """Return the first cause that applies. An unfinished replacement explains its own symptoms."""
    is_replacing = observed.unfinished_replacement or observed.held
    for cause, explain in ROOT_CAUSES:
        if (cause is RootCause.OTHER_LEADER or not is_replacing) and (found := explain(observed)):
            return cause, *found
    return None


def probe_during_alarm(observed: Observation) -> Explanation | None:
    """A probe that asks for etcd's health fails during an alarm. The kubelet then restarts every member, for ever."""
    killed = [each for each in observed.members if _is_killed_for_alarm(each, observed)]
    has_alarm = any(
        alarm.alarm == NOSPACE for status in observed.statuses.values() for alarm in alarms_in(status)
    )
    if not killed or not (
        has_alarm or (not observed.has_majority and any(map(_shows_alarm, observed.members)))
    ):
        return None
    change = without_probe(probes.LIVENESS, killed[0], templates_of(observed))
    with_probe = [each.name for each in observed.members if _fails_during_alarm(each)]
    text = (
        f"The database is full (alarm {NOSPACE}), and the {probes.LIVENESS} fails during an alarm, so the kubelet"
        f" restarts {enumerated(each.name for each in killed)} again and again."
    )
    then = WayOut.of("the next diagnosis has the commands that free the space")
    return text, joined([way_to_restart(observed, [change], with_probe), then])


def _fails_during_alarm(member: MemberEvidence) -> bool:
    return probes.fails_during_alarm(member.own_container, probes.LIVENESS)


def _is_killed_for_alarm(member: MemberEvidence, observed: Observation) -> bool:
    """The Events of a member that serves are not read, so its recent restart has to do."""
    has_restarted = seconds_since_exit(member, observed.now) < RECENTLY.total_seconds()
    is_killed = failed_probe(member) == probes.LIVENESS or (
        member.name in observed.following and has_restarted
    )
    return is_killed and _fails_during_alarm(member)


def _shows_alarm(member: MemberEvidence) -> bool:
    in_events = any(NOSPACE in each["message"] for each in member.events)
    return (
        in_events or has_failed_for_alarm(member.logs.current) or has_failed_for_alarm(member.logs.previous)
    )


def unpublished_names(observed: Observation) -> Explanation | None:
    """The members find each other by the names of the headless Service, so those names must not wait for a quorum."""
    why = service.why_no_names(observed)
    if not why and service.hides_unready_pods(observed) and _are_unready_for_good(observed):
        name = observed.stateful_set["spec"]["serviceName"]
        why = f"the headless Service {name} publishes only pods that are Ready, and a pod is Ready only with a quorum"
    if not why:
        return None
    findings = findings_of(observed)
    if observed.has_majority:
        if not any(_lacks_a_name(each, observed.member(pod), observed) for pod, each in findings.items()):
            return None
    elif not may_regain_quorum(observed, findings):
        return None
    own = {pod: each for pod, each in findings.items() if each.is_own_cause and each.cause is not Cause.PROBE}
    idle = [observed.member(pod) for pod in findings if pod not in own]
    restarts = [
        restart_of_failed(each, observed.namespace, has_quorum=observed.has_majority)
        for each in idle
        if each.is_in_back_off and not why_not_deleted(each)
    ]
    remedies = [
        WayOut.of("let the Service publish every pod, Ready or not", service.correction(observed), *restarts)
    ]
    if repair := way_to_repair(observed, own):
        remedies.append(repair)
    elif pods_held_back(observed):
        remedies.append(by_recovery(observed, STARTS_HELD_BACK))
    return f"The members cannot resolve each other's names: {why}.", joined(remedies)


def _lacks_a_name(finding: Finding, member: MemberEvidence, observed: Observation) -> bool:
    is_symptom = finding.cause in (Cause.PROBE, Cause.HANGS) or not finding.is_own_cause
    return finding.trouble is Trouble.NAME_RESOLUTION or (
        is_symptom and service.is_turned_away(member, observed)
    )


def _are_unready_for_good(observed: Observation) -> bool:
    """Whether a pod is not Ready although its member has started, and not only because its probe has yet to run."""
    waits = probes.that_wait_for_quorum(observed.container)
    started = [each for each in observed.members if each.is_running or failed_probe(each)]
    return any(
        not is_ready(each.pod) and (waits or has_failed_probes(each, observed.now)) for each in started
    )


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
    sentence = "a recovery starts the pods that OrderedReady holds back, each with its own data, and restores nothing"
    return text, by_recovery(observed, sentence)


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
