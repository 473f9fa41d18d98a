"""Derives a diagnosis from evidence, without I/O: which members have failed, why, and whether a replacement helps.

Only a majority that follows one leader is authoritative. A member outside the majority, or with different data, counts
as failed even if it reports itself as healthy.
"""

from collections import Counter
from collections.abc import Hashable, Mapping

from replace_etcd.cluster import Object
from replace_etcd.diagnosis import membership, scaled_up, unfinished
from replace_etcd.diagnosis.alarms import Statuses, way_to_end_corrupt_alarm
from replace_etcd.diagnosis.doubts import doubts_about
from replace_etcd.diagnosis.expiry import expired_certificates
from replace_etcd.diagnosis.members import findings_of, may_regain_quorum
from replace_etcd.diagnosis.never_formed import NEVER_FORMED, change_to_form, has_never_formed
from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.quoting import quoted, without_passwords
from replace_etcd.diagnosis.repairs import (
    RECOVER,
    advises_repair,
    first_step,
    recover_instead,
    way_out_of,
    way_to_change_by_hand,
    way_to_free_space,
    way_to_repair,
    way_to_run_repair,
)
from replace_etcd.diagnosis.root_causes import root_cause_of, unpublished_names
from replace_etcd.diagnosis.whose_data import way_to_decide
from replace_etcd.etcd.etcdctl import ALL_MEMBERS, CORRUPT, NOBODY, Alarm, alarms_in
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis, Problem, RootCause
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.value import MemberEvidence, Observation

UNTIL_CURED = "Until this is cured, etcd has no quorum."
NO_LEADER = (
    "repair the network between the members, or start the member that was added and counts toward the quorum"
)
WHOSE_DATA = (
    "do not replace a member, because the new member could copy corrupt data. Decide whose data is right, and"
    " recover with --source POD"
)
NUMBERS = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine")
WITHOUT_DATA = (Cause.DAMAGED_DATA, Cause.LOST_DATA, Cause.OTHER_CLUSTER, Cause.REMOVED, Cause.NODE_DOWN)
"""A member that has failed for one of these causes would not return to a quorum with a new certificate."""
OF_A_ROOT_CAUSE = (Cause.PROBE, Cause.HANGS, Cause.NETWORK)
"""A sound member that waits for a quorum may also look like one that has failed for one of these causes."""
CONCLUSIONS = {
    Cure.REPLACE: "A replacement cures this.",
    Cure.REPAIR: "A replacement does not cure this.",
    Cure.WAIT: "It is too early to tell whether a replacement is needed.",
    Cure.UNKNOWN: "It is not known whether a replacement is needed.",
}
CONCLUSIONS_BY_CAUSE = {
    Cause.NODE_DOWN: "A replacement cures this, once somebody confirms that the machine is off.",
    Cause.UNKNOWN_ERROR: "A replacement may cure this; the old data is kept until the new member is a voter.",
    Cause.UNEXPLAINED: "A replacement may cure this.",
    Cause.NOT_PROMOTED: "A replacement continues with its promotion.",
    Cause.NEWER_DATA: "Only a person can say whose data is right.",
}


def diagnose(observed: Observation) -> EtcdDiagnosis:
    """Return which members of an etcd cluster have failed, why, and whether a replacement cures the cluster."""
    found = _with_causes(observed)
    if not (first := first_step(observed, found)):
        return found
    failed = [each.model_copy(update={"way_out": each.way_out and first}) for each in found.failed]
    return found.model_copy(update={"way_out": first, "failed": failed})


def _with_causes(observed: Observation) -> EtcdDiagnosis:
    findings = findings_of(observed)
    found = _by_members(observed, findings)
    explained = root_cause_of(observed)
    if (
        explained and explained[0] is RootCause.OTHER_LEADER
    ):  # any other remedy could change that other cluster
        return _by_root_cause(found, findings, *explained)
    if found.cure is Cure.RESTORE and observed.claims_without_replica:
        text, way_out = membership.way_to_scale_back(observed)
        own = [each for each in found.failed if findings[each.pod].is_own_cause]
        loss = "etcd has no quorum without those members. Their data may be newer, so a restore could lose writes."
        summary = " ".join([f"StatefulSet {text}.", *_sentences(own), loss])
        return EtcdDiagnosis(
            cure=Cure.REPAIR,
            summary=summary,
            failed=found.failed,
            way_out=way_out,
            root_cause=RootCause.SCALED_DOWN,
        )
    lost = [member for member in found.failed if member.cause in WITHOUT_DATA]
    can_have_quorum = observed.voters - len(lost) >= observed.quorum
    if can_have_quorum and (expired := expired_certificates(observed)):
        text, way_out = expired
        return _repair(Problem.EXPIRED_CERTIFICATE, [text, *_sentences(lost)], way_out, found.failed)
    if found.cure is Cure.RESTORE and has_never_formed(observed):
        sentences = [NEVER_FORMED, *_sentences(found.failed)]
        return _repair(Problem.NEVER_FORMED, sentences, way_to_form(observed, found.failed), found.failed)
    if (not explained or explained[0] is RootCause.HELD_BACK) and (
        scale_up := scaled_up.scale_up_of(observed)
    ):
        return scaled_up.explain(observed, scale_up, found)
    return _by_root_cause(found, findings, *explained) if explained else found


def way_to_form(observed: Observation, failed: list[MemberDiagnosis]) -> WayOut:
    """Return the remedy for the first obstacle to a new cluster; the next diagnosis shows any further obstacle."""
    if repair := way_to_run_repair(observed):
        return repair
    if change := change_to_form(observed):
        return way_to_change_by_hand(observed.stateful_set, change)
    if unpublished := unpublished_names(observed):
        text, way_out = unpublished
        return way_out.introduced(f"{text[0].lower()}{text[1:-1]}. To cure this, ")
    with_pod_first = sorted(failed, key=lambda each: each.pod not in observed.pods)
    remedies = (each.way_out for each in with_pod_first if each.way_out)
    return next(remedies, WayOut.of("make the members reach each other at the URLs in --initial-cluster"))


def _by_root_cause(
    found: EtcdDiagnosis, findings: Mapping[str, Finding], cause: RootCause, text: str, way_out: WayOut
) -> EtcdDiagnosis:
    """The summary has the cause and the members' own failures, but not the symptoms that the cause explains."""
    symptoms = [
        pod for pod, each in findings.items() if not each.is_own_cause or each.cause in OF_A_ROOT_CAUSE
    ]
    failed = [
        each.model_copy(update={"way_out": way_out}) if each.pod in symptoms else each
        for each in found.failed
    ]
    is_lost = found.cure is Cure.RESTORE and cause is not RootCause.OTHER_LEADER
    own = [each for each in failed if each.pod not in symptoms]
    return EtcdDiagnosis(
        cure=Cure.RESTORE if is_lost else Cure.REPAIR,
        summary=" ".join([text, *_sentences(own), UNTIL_CURED if is_lost else CONCLUSIONS[Cure.REPAIR]]),
        failed=failed,
        way_out=way_out,
        problem=found.problem,
        root_cause=cause,
    )


def _by_members(observed: Observation, findings: Mapping[str, Finding]) -> EtcdDiagnosis:
    if left := membership.pods_that_left(observed, observed.following):
        return membership.after_members_left(observed, left)
    if not observed.has_majority:
        return _without_majority(observed, findings)
    wrong = _members_with_wrong_data(observed)
    failed = _with_choices(observed, _diagnoses(observed, {**findings, **wrong}))
    if problem := _problem_of_survivors(observed, wrong):
        kind, text, way_out = problem
        return _repair(kind, [*_sentences(failed), text], way_out, failed)
    if observed.members_without_pod:
        text, way_out = membership.after_pods_left(observed)
        return _repair(None, [*_sentences(failed), f"{text[0].upper()}{text[1:]}."], way_out, failed)
    diagnosis = _with_majority(observed, failed)
    if (
        any(each.cause is Cause.NEWER_DATA for each in failed)
        or observed.unfinished_replacement
        or observed.held
    ):
        return diagnosis
    repairs = {
        pod: each for pod, each in findings.items() if each.is_own_cause or each.cause is Cause.NETWORK
    }
    return diagnosis.model_copy(update={"way_out": way_to_repair(observed, repairs) or diagnosis.way_out})


def diagnose_member(finding: Finding, member: MemberEvidence, stateful_set: Object) -> MemberDiagnosis:
    """Return the diagnosis of one member of a cluster that has a quorum: the finding, with the remedy for its cause."""
    return _diagnosis_of(member.name, finding, way_out_of(finding, member, stateful_set))


def _diagnosis_of(pod: str, finding: Finding, way_out: WayOut | None) -> MemberDiagnosis:
    log = [without_passwords(line) for line in finding.log]
    return MemberDiagnosis(pod=pod, cause=finding.cause, finding=finding.text, way_out=way_out, log=log)


def _diagnoses(observed: Observation, findings: Mapping[str, Finding]) -> list[MemberDiagnosis]:
    return [
        _diagnosis_of(member.name, findings[member.name], _remedy_in(observed, findings[member.name], member))
        for member in observed.members
        if member.name in findings
    ]


def _remedy_in(observed: Observation, finding: Finding, member: MemberEvidence) -> WayOut | None:
    """The usual remedy does not apply to a pod that a replacement has stopped, holds back, or has just started."""
    record = observed.unfinished_replacement
    way_out = way_to_repair(observed, {member.name: finding})
    if way_out and unfinished.why_stopped(member, observed):
        return unfinished.continuation(observed)
    if member.is_held or (record and record.replica == member.name and record.new_member_id):
        return unfinished.way_past_stale_dns(finding.cause) or way_out
    return way_out


def _with_majority(observed: Observation, failed: list[MemberDiagnosis]) -> EtcdDiagnosis:
    healthy = len(observed.members) - len(failed)
    doubts = [each for each in doubts_about(observed) if each.pod not in {member.pod for member in failed}]
    named = [f"{each.pod} {each.finding}." for each in doubts]
    if not failed:
        unknown = observed.majority.why_no_hashes
        caveat = f" Their data could not be compared ({quoted(unknown)})." if unknown else ""
        if doubts:
            no_cure = "" if observed.learner_pods else ", and a replacement does not cure this"
            summary = f"{' '.join(named)} Every member answers{no_cure}.{caveat}"
            return EtcdDiagnosis(cure=Cure.NONE_NEEDED, summary=summary, doubts=doubts)
        who = "The only member is" if healthy == 1 else f"All {_number(healthy)} members are"
        return EtcdDiagnosis(cure=Cure.NONE_NEEDED, summary=f"{who} healthy.{caveat}")
    worst = max(failed, key=lambda member: list(CONCLUSIONS).index(member.cause.cure))
    cure = worst.cause.cure
    conclusion = CONCLUSIONS_BY_CAUSE.get(worst.cause, CONCLUSIONS[cure])
    evidence = observed.member(worst.pod)
    if worst.cause is Cause.UNKNOWN_ERROR and data_ends_with_pod(evidence.pod, evidence.container):
        conclusion = "A replacement may cure this; the old data is deleted with the pod."
    if len(failed) > 1 and cure is Cure.REPLACE:
        conclusion = "They form a quorum, so new members cure this."
    one, several = ("answers", "answer") if doubts else ("is healthy", "are healthy")
    others = f"The other {_number(healthy)} {one if healthy == 1 else several}."
    summary = " ".join([*_sentences(failed), others, *named, conclusion])
    return EtcdDiagnosis(cure=cure, summary=summary, failed=failed, way_out=worst.way_out, doubts=doubts)


def _without_majority(observed: Observation, findings: Mapping[str, Finding]) -> EtcdDiagnosis:
    """Diagnose a cluster in which no majority was seen to follow one leader.

    The quorum counts as lost only if the members that could not be queried are too few to complete a majority.
    """
    failed = _diagnoses(observed, findings)
    causes_first = sorted(failed, key=lambda each: not findings[each.pod].is_own_cause)
    not_asked = sum(_may_serve(member, findings.get(member.name)) for member in observed.members)
    if len(observed.following) + not_asked >= observed.quorum or observed.is_led_from_outside:
        summary = " ".join(
            [*_sentences(causes_first), "It is not known whether a majority follows one leader."]
        )
        known = {pod: each for pod, each in findings.items() if each.is_own_cause}
        return EtcdDiagnosis(
            cure=Cure.UNKNOWN, summary=summary, failed=failed, way_out=way_to_repair(observed, known)
        )
    lost = f"No majority of the {_number(observed.voters)} members follows one leader: the quorum is lost."
    if observed.voters == 1:
        lost = "The only member does not serve: the quorum is lost."
    released = [
        f"PersistentVolume {each['metadata']['name']} may have the data of {each['spec']['claimRef']['name']}."
        for each in observed.released_volumes
    ]
    summary = " ".join([*_sentences(causes_first), lost, *released])
    may_be_repaired = may_regain_quorum(observed, findings)
    way_out = (
        way_to_regain_quorum(observed, findings)
        if may_be_repaired
        else recover_instead(observed.stateful_set)
    )
    return EtcdDiagnosis(cure=Cure.RESTORE, summary=summary, failed=failed, way_out=way_out)


def _may_serve(member: MemberEvidence, finding: Finding | None) -> bool:
    """Whether a member without a status may be healthy. A crash loop also shows in a failed exec, but has its cause."""
    is_crashing = finding is not None and finding.is_own_cause and member.may_have_just_crashed
    return member.is_only_ready or (member.could_not_be_asked and not is_crashing)


def way_to_regain_quorum(observed: Observation, findings: Mapping[str, Finding]) -> WayOut:
    """Return the remedies of the failed members. The recovery is only quoted, because it would refuse as things are."""
    repair = way_to_repair(observed, findings) or WayOut.of(NO_LEADER)
    if advises_repair(repair):
        return repair.introduced("the data may be intact, so restore nothing yet: ")
    before = [*repair.afterwards_parts, ". "] if repair.afterwards else []
    return WayOut.of(
        [
            "the data may be intact, though the volumes were not compared, so try this repair first: ",
            *repair.sentence_parts,
        ],
        *repair.typed_commands,
        afterwards=[*before, f"{RECOVER}: ", *recover_instead(observed.stateful_set).typed_commands],
    )


def _problem_of_survivors(
    observed: Observation, wrong: Mapping[str, Finding]
) -> tuple[Problem, str, WayOut] | None:
    """Return the problem of the members that a replacement would keep, and its remedy; None if they are healthy."""
    survivors = {pod: status for pod, status in observed.following.items() if pod not in wrong}
    if _have_different_data(observed, survivors):
        text = f"The data of {' and '.join(survivors)} differs, and no majority shows which data is correct."
        return Problem.DATA_DIFFERS, text, WayOut.of(WHOSE_DATA)
    pods = {status.member_id: pod for pod, status in survivors.items()} | {ALL_MEMBERS: "all members"}
    # An alarm outlives its member, even through a restore. A replacement disarms only that of the failed member.
    has_learner = any(each.learner for each in survivors.values())
    none_has_failed = len(survivors) == len(observed.members) and not has_learner
    # A member with wrong data explains a CORRUPT alarm, whichever member the alarm names: the leader raises the alarm
    # for every member whose hash differs from its own, even if the leader's data is wrong.
    explains_alarm = bool(wrong) and _have_different_data(observed, observed.following)
    alarms = [
        alarm
        for alarm in _alarms(observed, survivors)
        if (alarm.member_id in pods or none_has_failed) and not (alarm.alarm == CORRUPT and explains_alarm)
    ]
    if not alarms:
        return None
    named = ", ".join(f"{alarm.alarm} of {pods.get(alarm.member_id, 'a former member')}" for alarm in alarms)
    text = f"etcd refuses writes because of an alarm: {named}."
    if any(alarm.alarm == CORRUPT for alarm in alarms):
        return Problem.CORRUPT_ALARM, text, way_to_end_corrupt_alarm(observed, survivors)
    return Problem.DATABASE_FULL, text, way_to_free_space(observed, survivors)


def _alarms(observed: Observation, survivors: Statuses) -> list[Alarm]:
    """Return the listed alarms; without that list, the NOSPACE alarms in a status. CORRUPT needs the hashes, too."""
    if observed.majority.alarms is not None or not survivors:
        return observed.majority.alarms or []
    reported = alarms_in(next(iter(survivors.values())))
    return [] if any(alarm.alarm == CORRUPT for alarm in reported) else reported


def _repair(
    problem: Problem | None, sentences: list[str], way_out: WayOut, failed: list[MemberDiagnosis]
) -> EtcdDiagnosis:
    summary = " ".join([*sentences, CONCLUSIONS[Cure.REPAIR]])
    return EtcdDiagnosis(cure=Cure.REPAIR, summary=summary, failed=failed, way_out=way_out, problem=problem)


def _sentences(failed: list[MemberDiagnosis]) -> list[str]:
    return [f"{member}." for member in failed]


def _number(count: int) -> str:
    return NUMBERS[count] if count < len(NUMBERS) else str(count)


def _with_choices(observed: Observation, failed: list[MemberDiagnosis]) -> list[MemberDiagnosis]:
    """Give the members that may have the only copy of their data one remedy, with a command for each side."""
    undecided = [observed.member(each.pod) for each in failed if each.cause is Cause.NEWER_DATA]
    if not undecided:
        return failed
    by_cluster: dict[Hashable, MemberEvidence] = {}
    for member in undecided:
        status = observed.statuses[member.name]
        leader = member.name if status.leader_id == NOBODY else status.leader_id
        by_cluster.setdefault((status.cluster_id, leader), member)
    compared = [each.compared for each in by_cluster.values() if each.compared and each.compared.own]
    described = [*(each.own for each in compared), *(each.majority for each in compared[:1])]
    failed_pods = {each.pod for each in failed}
    survivor = min(observed.following, key=lambda pod: (pod in failed_pods, pod))
    outsiders = [each.name for each in by_cluster.values()]
    way_out = way_to_decide(observed.namespace, observed.name, outsiders, survivor, described=described)
    return [
        each.model_copy(update={"way_out": way_out}) if each.cause is Cause.NEWER_DATA else each
        for each in failed
    ]


def _members_with_wrong_data(observed: Observation) -> dict[str, Finding]:
    """Return, by pod, the voters whose data differs from the majority's data, or that have a CORRUPT alarm."""
    majority, needed = observed.following, observed.quorum
    fingerprints, measure = _fingerprints(observed, majority)
    alarmed = {alarm.member_id for alarm in observed.majority.alarms or [] if alarm.alarm == CORRUPT}
    if len(set(fingerprints.values())) > 1:
        usual, count = Counter(fingerprints.values()).most_common(1)[0]
        versions = {majority[pod].version for pod, own in fingerprints.items() if own == usual}
        alarm = ", alarm CORRUPT" if alarmed else ""
        return {
            pod: Finding(
                Cause.DIFFERENT_DATA,
                f"has other data than the majority ({measure} {own}, not {usual}{alarm})",
            )
            for pod, own in fingerprints.items()
            # Hashes are comparable only within one etcd version, because releases differ in which data they hash.
            if own != usual and count >= needed and majority[pod].version in versions
        }
    named = [pod for pod, status in majority.items() if status.member_id in alarmed]
    if len(named) != 1 or len(majority) - 1 < needed:
        return {}
    text = "has a CORRUPT alarm, which makes etcd refuse reads and writes"
    return {named[0]: Finding(Cause.DIFFERENT_DATA, text)}


def _have_different_data(observed: Observation, pods: Statuses) -> bool:
    """Whether these members are known to disagree about the data."""
    return len(set(_fingerprints(observed, pods)[0].values())) > 1


def _fingerprints(observed: Observation, statuses: Statuses) -> tuple[dict[str, Hashable], str]:
    """Return, by pod, a value that is equal for equal data, and the name of that value: "hashkv" or "revision".

    A member that has lost its newest writes cannot compute a hash at the other members' revision. The revisions are
    compared in that case, because members that have applied the same Raft entries must have the same revision.
    """
    if hashes := observed.majority.hashes:
        return {pod: f"{hashes[pod].hash:x}" for pod in statuses if pod in hashes}, "hashkv"
    voters = {pod: status for pod, status in statuses.items() if not status.learner}
    was_tried = bool(observed.majority.why_no_hashes)
    if was_tried and len({status.raft_applied_index for status in voters.values()}) == 1:
        return {pod: status.revision for pod, status in voters.items()}, "revision"
    return {}, ""
