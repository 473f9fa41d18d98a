"""The detectors for the whole etcd. Each returns its evidence and remedy if its docstring holds. No I/O."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from replace_etcd.diagnosis.advice.account import account_of
from replace_etcd.diagnosis.advice.combined import (
    actions_of,
    advises_repair,
    by_recovery,
    cure_of_first_install,
    remedy_to_change_by_hand,
    remedy_to_free_space,
    remedy_to_repair,
    remedy_to_run_repair,
    remedy_to_start,
    repair_or,
)
from replace_etcd.diagnosis.advice.expiry import expired_certificates
from replace_etcd.diagnosis.advice.outside_template import READ_THE_LOGS
from replace_etcd.diagnosis.causes import peer_urls, scaled_up
from replace_etcd.diagnosis.causes.etcd_entry import Explanation
from replace_etcd.diagnosis.causes.member_detectors import have_different_data
from replace_etcd.diagnosis.changes.earlier_data import (
    TO_EARLIER_VOLUMES,
    by_hand,
    earlier_volumes,
    question_about,
    released_with_data,
)
from replace_etcd.diagnosis.changes.of_template import change_for
from replace_etcd.diagnosis.evidence.case import Case, PodStage
from replace_etcd.diagnosis.evidence.clues import unless_quoted
from replace_etcd.diagnosis.evidence.etcd_log import cluster_mismatch
from replace_etcd.diagnosis.evidence.member_state import may_regain_quorum, pods_held_back
from replace_etcd.diagnosis.evidence.pod import Finding, Mark, has_failed_probes
from replace_etcd.diagnosis.evidence.quoting import quoted
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.diagnosis.repair import membership, service
from replace_etcd.diagnosis.repair.alarms import Statuses, killed_for_alarm, remedy_to_end_corrupt_alarm
from replace_etcd.diagnosis.repair.authority import repair_of_authority
from replace_etcd.diagnosis.repair.decision import repair_of, templates_of
from replace_etcd.diagnosis.repair.never_formed import (
    IF_IT_HAD_DATA,
    change_to_form,
    has_never_formed,
    looks_empty,
    may_be_empty,
    move_that_hides_data,
)
from replace_etcd.etcd.etcdctl import ALL_MEMBERS, CORRUPT, NOSPACE, Alarm, alarms_in
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis, Trait
from replace_etcd.models.in_words import counted, enumerated
from replace_etcd.models.remedy import Remedy

START_ANEW = (
    Remedy.of("rename member/ in the data directory of each pod, such as to member.old")
    .because("etcd keeps the peer URLs of its first start in member/, and there are no keys to restore")
    .then("delete the pods")
)
SEPARATE_STARTS = (
    "That happens if members are first started, or restored, with different values of --initial-cluster or"
    " --initial-cluster-token."
)
SAME_OPTIONS = Remedy.of("give all members the same values of these two options")
ONE_CLUSTER = Remedy.of(
    "recover the members as one cluster",
    why="a recovery examines every volume, and lets you choose whose data is right before any change",
)
KEEPS_DATA = "a recovery starts each pod with its own data, and restores nothing"
STARTS_HELD_BACK = Remedy.of("start the pods that OrderedReady holds back", why=KEEPS_DATA)
WHOSE_DATA = Remedy.of(
    "decide whose data is right",
    why="do not replace a member, because the new member could copy corrupt data",
).then("recover with --source POD")


def shown_by(
    read: Callable[[Observation], tuple[str, Remedy] | None],
) -> Callable[[ObservedIncident, EtcdDiagnosis], Explanation | None]:
    """Turn a function that needs only the observation, and returns a sentence and a remedy, into a detector."""

    def detector(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
        found = read(incident.observed)
        return Explanation([found[0]], found[1]) if found else None

    return detector


def scaled_down(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """The StatefulSet has too few replicas for a quorum of the members."""
    if found.cure is not Cure.RESTORE or not incident.observed.claims_without_replica:
        return None
    text, remedy = membership.remedy_to_scale_back(incident.observed)
    if membership.is_scaled_back_by_recovery(incident.observed):
        action = "scale the StatefulSet back, and start the pods that OrderedReady holds back"
        remedy = by_recovery(incident.observed, Remedy.of(action, why=KEEPS_DATA))
    return Explanation([f"StatefulSet {text}.", incident.own_causes], remedy)


def too_few_replicas(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """A new etcd waits for members that have no replica. Its start script may wait, too, and may fail again and again.

    The further pods must not be able to form an empty cluster beside a member that may have data.
    """
    observed = incident.observed
    missing = membership.names_without_replica(observed)
    has_other_cause = any(not cause.is_symptom for cause in incident.own_causes.values())
    if (
        observed.has_majority
        or not (observed.members and missing and may_be_empty(observed))
        or has_other_cause
    ):
        return None
    replicas, size = len(observed.members), len(observed.members) + len(missing)
    if len(missing) >= quorum(size) and not looks_empty(observed):
        return None
    text = (
        f"StatefulSet {observed.name} has {counted(replicas, 'replica')}, but --initial-cluster also lists"
        f" {enumerated(missing)}."
    )
    remedy = membership.remedy_to_scale(observed.namespace, observed.name, size, is_back=False).otherwise(
        f"if etcd is to have only {counted(replicas, 'member')}, take {enumerated(missing)} out of that list instead"
    )
    failed = {pod: cause for pod, cause in incident.own_causes.items() if Mark.QUOTES_ERROR in cause.marks}
    return Explanation([text, failed], remedy)


def expired_certificate(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """The members reject each other, and would have a quorum with a new certificate."""
    observed = incident.observed
    lost = {pod: finding for pod, finding in incident.findings.items() if finding.cause.has(Trait.NO_VOTE)}
    if observed.voters - len(lost) < observed.quorum or not (expired := expired_certificates(incident)):
        return None
    text, remedy = expired
    return Explanation([text, lost], remedy)


def hidden_data(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """The members have formed a new cluster in another directory than that of an earlier template."""
    if not (evidence := incident.observed.hidden_data):
        return None
    remedy = (
        Remedy.of("decide whether you need the earlier data")
        .otherwise(
            "if you do, stop the clients, put the earlier directory back into the pod template, and delete the pods"
        )
        .otherwise("if you do not, rename member/ in the earlier directory, such as to member.old")
    )
    return Explanation([f"The data directory has changed: {evidence}."], remedy)


def moved_data(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """The members have found no data, and another template has another directory on the same volumes."""
    observed = incident.observed
    if found.cure is not Cure.RESTORE:
        return None
    if not (moved := move_that_hides_data(observed)):
        return _move_before_all_have_started(incident)
    obstacles = {
        pod: finding for pod, finding in incident.own_causes.items() if finding.cause.cure is Cure.REPAIR
    }
    causes = (f"The data directory has changed: {moved.evidence}.", obstacles)
    if moved.change.is_by_hand:
        return Explanation(causes, remedy_to_change_by_hand(observed.stateful_set, moved.change))
    remedy = repair_or(incident, moved.change.remedy)
    if advises_repair(remedy):  # only the volumes tell a move from a first install that has failed twice
        remedy = remedy.because("the repair searches the volumes first, and goes on only if they have data")
        if obstacles:
            cure = cure_of_first_install(incident)
            remedy = remedy.otherwise(
                f"if etcd has never held data, no rollback helps. In that case, {by_hand(cure)}"
            )
    return Explanation(causes, remedy)


def _move_before_all_have_started(incident: ObservedIncident) -> Explanation | None:
    """The pods that have started show a moved directory. Advise to start the other pods, which confirm the move."""
    observed = incident.observed
    if may_regain_quorum(observed, incident.findings) or not may_be_empty(observed):
        return None
    late = {
        pod: finding
        for pod, finding in incident.findings.items()
        if Case(observed.member(pod), observed.now).stage in PodStage.NOT_STARTED | PodStage.INITIALIZING
        or finding.cause is Cause.STARTING
    }
    started = [member for member in observed.members if member.name not in late]
    if not (moved := move_that_hides_data(replace(observed, members=started))):
        return None
    causes = (f"The data directory has changed: {moved.evidence}.", late)
    return Explanation(causes, remedy_to_start(observed, late))


def other_volumes(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """The members have found no data, and have had other volumes before, which may still have the data."""
    as_new = never_formed(incident, found)
    if not (as_new and as_new.remedy and (volumes := earlier_volumes(incident.observed))):
        return None
    question = question_about(TO_EARLIER_VOLUMES, _cure_by_hand(incident, as_new.remedy))
    failed = [member.model_copy(update={"remedy": None}) for member in found.failed]
    return Explanation(
        [*as_new.causes, *(f"{statement}." for statement in volumes)], question, failed, clues=as_new.clues
    )


def _cure_by_hand(incident: ObservedIncident, remedy: Remedy) -> str:
    repair = repair_of(incident) if advises_repair(remedy) else None
    return actions_of(repair.remedy if repair else remedy)


def never_formed(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """No member has data, so there is nothing to restore. The next diagnosis shows any further obstacle."""
    if found.cure is not Cure.RESTORE or not has_never_formed(incident.observed):
        return None
    explained = _obstacle_to_forming(incident, found)
    return replace(explained, remedy=explained.remedy and explained.remedy.otherwise(IF_IT_HAD_DATA))


def _obstacle_to_forming(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation:
    observed = incident.observed
    findings = {
        pod: finding for pod, finding in incident.findings.items() if pod in observed.pods
    } or incident.findings
    repair = remedy_to_run_repair(incident)
    if change := change_to_form(observed):
        text = "The members have --initial-cluster-state=existing, and look for a cluster to join."
        return Explanation([text], repair or remedy_to_change_by_hand(observed.stateful_set, change))
    if not repair and (unpublished := unpublished_names(incident, found)):
        return unpublished
    if not repair and (clusters := _about_clusters(observed)):
        return Explanation(clusters, SAME_OPTIONS.followed_by(START_ANEW))
    if not repair and (renamed := peer_urls.former_urls(observed)):
        return Explanation([renamed[0]], START_ANEW)
    remedy = repair or remedy_to_repair(incident, findings)
    remedy = remedy or READ_THE_LOGS
    if found.clues and not repair:
        return Explanation([*unless_quoted(findings), findings], remedy, clues=found.clues)
    return Explanation([findings], remedy)


def separate_clusters(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """The members belong to several clusters, and none has a majority. So no single member is the wrong one."""
    observed = incident.observed
    if found.cure is not Cure.RESTORE or not (causes := _about_clusters(observed)):
        return None
    others = {
        pod: cause for pod, cause in incident.own_causes.items() if cause.cause is not Cause.OTHER_CLUSTER
    }
    leading = [pod for pod, status in observed.statuses.items() if status.leader_id == status.member_id]
    state = [
        "None of these clusters has a majority of the pods.",
        f"A write to {enumerated(leading)} does not reach the other clusters." if leading else "",
    ]
    basis = found.model_copy(update=account_of(others, state=state))
    return Explanation(causes, by_recovery(observed, ONE_CLUSTER), basis=basis)


def _about_clusters(observed: Observation) -> list[str]:
    """Describe the members' cluster IDs; nothing if one cluster and the members without a known ID may be a quorum."""
    logged = {
        member.name: said for member in observed.members if (said := cluster_mismatch(member.logs.recent))
    }
    ids = {pod: cluster for pod, (_, cluster) in logged.items() if cluster}
    ids |= {pod: status.cluster_id for pod, status in observed.statuses.items()}
    sizes, unknown = Counter(ids.values()), len(observed.members) - len(ids)
    if len(sizes) < 2 or max(sizes.values()) + unknown >= observed.quorum:
        return []
    clusters = enumerated([f"{pod} has {cluster}" for pod, cluster in sorted(ids.items())])
    rejection = f", and reject each other ({quoted(min(logged.values())[0])})" if logged else ""
    return [f"The members have different cluster IDs{rejection}: {clusters}.", SEPARATE_STARTS]


def released_volumes(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """The quorum is lost, and a volume whose claim was deleted may have data that a restore would not see."""
    if found.cure is not Cure.RESTORE or not (volumes := released_with_data(incident.observed)):
        return None
    return Explanation([f"{statement}." for statement in volumes], found.remedy)


def new_authority(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """The certificate authority has changed, and the older members reject those that have started since."""
    is_advised = found.remedy and any(member.cause is Cause.CERTIFICATE for member in found.failed)
    if not (is_advised and repair_of_authority(incident.observed, incident.findings)):
        return None
    text = "The certificate authority has changed, and a running etcd trusts only the authority of its start."
    basis = found.model_copy(update=account_of(incident.findings, state=[found.state]))
    return Explanation([text], found.remedy, basis=basis)


def scale_up(incident: ObservedIncident, found: EtcdDiagnosis) -> Explanation | None:
    """The StatefulSet has more replicas, and nobody has added their members."""
    observed = incident.observed
    if (pods := scaled_up.scale_up_of(incident)) is None:
        return None
    size, basis = len(observed.members), scaled_up.diagnosis_after(pods, incident, found)
    text = (
        f"StatefulSet {observed.name} was scaled up from {size - len(pods.added)} to {size} replicas, but nobody"
        f" added {enumerated(pods.added)} to etcd's members."
    )
    return Explanation([text], basis.remedy, basis=basis)


def probe_during_alarm(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """A probe that asks for etcd's health fails during an alarm. The kubelet then restarts every member, for ever."""
    if not (killed := killed_for_alarm(incident.observed)):
        return None
    text = (
        f"The database is full (alarm {NOSPACE}), and the {probes.LIVENESS} fails during an alarm, so the kubelet"
        f" restarts {enumerated(killed)} again and again."
    )
    needed = Remedy.of(f"suspend the {probes.LIVENESS}, and free space")
    return Explanation([text], repair_or(incident, needed))


def unpublished_names(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """The members find each other by the names of the headless Service, so those names must not wait for a quorum."""
    observed = incident.observed
    if not (why := service.why_unresolved(observed, incident.findings)):
        return None
    causes = [f"The members cannot resolve each other's names: {why}."]
    if service.only_lacks_held_back_pods(observed, incident.findings):
        return Explanation(causes, by_recovery(observed, STARTS_HELD_BACK))
    remedy = remedy_to_run_repair(incident) or Remedy.of(service.PUBLISH, service.correction(observed))
    return Explanation(causes, remedy)


def held_back(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """With OrderedReady, a pod that never becomes Ready holds back the pods that it needs for a quorum."""
    observed = incident.observed
    if not (waiting := pods_held_back(observed)):
        return None
    awaited = observed.member(next(iter(waiting.values())))
    finding = incident.findings.get(awaited.name)
    pods = enumerated(waiting)
    are_held_back = f"The StatefulSet has OrderedReady, and holds back {pods} until {awaited.name} is Ready."
    if finding and finding.is_own_cause:
        is_repaired_first = observed.has_majority and finding.cause.cure is Cure.REPAIR
        if is_repaired_first or _would_stop_every_pod(finding, awaited, observed):
            return None
        text = are_held_back
    elif observed.has_majority:
        return None
    elif names := probes.that_wait_for_quorum(observed.container):
        text = f"{are_held_back} But the {names[0]} of that pod passes only with a quorum."
    elif has_failed_probes(awaited, observed.now):
        text = f"{are_held_back} But that pod does not become Ready without a quorum."
    else:
        return None
    return Explanation([text], by_recovery(observed, STARTS_HELD_BACK))


def _would_stop_every_pod(finding: Finding, member: MemberEvidence, observed: Observation) -> bool:
    """Whether the cause is in what all pods share, so that it has to be cured before further pods are started."""
    is_shared = finding.cause in (Cause.NO_POD, Cause.IMAGE)
    return is_shared or change_for(finding, member, templates_of(observed)) is not None


def members_left(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """So many pods have no voter that the remaining members are no majority of the pods."""
    observed = incident.observed
    if not (left := membership.pods_that_left(observed, observed.following)):
        return None
    rest = enumerated([member.name for member in observed.members if member.name not in left])
    text = f"etcd accepts writes, but only with the vote of {rest}. It has no voting member in {enumerated(left)}."
    finding = "has no voting member in the cluster"
    failed = [MemberDiagnosis(pod=pod, cause=Cause.REMOVED, finding=finding) for pod in left]
    return Explanation([text], membership.remedy_to_add_again(observed), failed)


def members_without_pod(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """The member list has members that no replica runs."""
    if not (incident.observed.has_majority and incident.observed.members_without_pod):
        return None
    text, remedy = membership.after_pods_left(incident.observed)
    return Explanation([incident.findings, f"{text[0].upper()}{text[1:]}."], remedy)


def different_data(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """The members that a replacement would keep disagree about the data."""
    survivors = _survivors(incident)
    if not have_different_data(incident.observed, survivors):
        return None
    text = f"The data of {' and '.join(survivors)} differs, and no majority shows which data is correct."
    return Explanation([incident.findings, text], WHOSE_DATA)


def corrupt_alarm(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """etcd has a CORRUPT alarm that no member's data explains."""
    alarms = _unexplained_alarms(incident)
    if all(alarm.alarm != CORRUPT for alarm in alarms):
        return None
    remedy = remedy_to_end_corrupt_alarm(incident.observed, _survivors(incident))
    return Explanation([incident.findings, _in_words(alarms, incident)], remedy)


def full_database(incident: ObservedIncident, _: EtcdDiagnosis) -> Explanation | None:
    """etcd has the alarm NOSPACE."""
    alarms = _unexplained_alarms(incident)
    if all(alarm.alarm == CORRUPT for alarm in alarms):
        return None
    remedy = remedy_to_free_space(incident, _survivors(incident))
    return Explanation([incident.findings, _in_words(alarms, incident)], remedy)


def _survivors(incident: ObservedIncident) -> Statuses:
    following = incident.observed.following if incident.observed.has_majority else {}
    wrong = [pod for pod, finding in incident.findings.items() if finding.cause.has(Trait.OWN_DATA)]
    return {pod: status for pod, status in following.items() if pod not in wrong}


def _unexplained_alarms(incident: ObservedIncident) -> list[Alarm]:
    """Return the alarms that a replacement would not end: it disarms only the alarm of the failed member."""
    observed, survivors = incident.observed, _survivors(incident)
    ids = {ALL_MEMBERS, *(status.member_id for status in survivors.values())}
    has_learner = any(survivor.learner for survivor in survivors.values())
    none_has_failed = len(survivors) == len(observed.members) and not has_learner
    # A member with wrong data explains a CORRUPT alarm, whichever member the alarm names: the leader raises the alarm
    # for every member whose hash differs from its own, even if the leader's data is wrong.
    has_wrong_member = len(survivors) < len(observed.following)
    explains_alarm = has_wrong_member and have_different_data(observed, observed.following)
    return [
        alarm
        for alarm in _alarms(observed, survivors)
        if (alarm.member_id in ids or none_has_failed) and not (alarm.alarm == CORRUPT and explains_alarm)
    ]


def _alarms(observed: Observation, survivors: Statuses) -> list[Alarm]:
    """Return the listed alarms, or else those in a status. CORRUPT in a status is ignored: the hashes must judge it."""
    if not survivors:
        return []
    if observed.majority.alarms is not None:
        return observed.majority.alarms
    reported = alarms_in(next(iter(survivors.values())))
    return [] if any(alarm.alarm == CORRUPT for alarm in reported) else reported


def _in_words(alarms: list[Alarm], incident: ObservedIncident) -> str:
    pods = {status.member_id: pod for pod, status in _survivors(incident).items()} | {
        ALL_MEMBERS: "all members"
    }
    named = ", ".join(f"{alarm.alarm} of {pods.get(alarm.member_id, 'a former member')}" for alarm in alarms)
    return f"etcd refuses writes because of an alarm: {named}."
