"""Derives a diagnosis from evidence, without I/O: which members have failed, why, and whether a replacement helps.

Only a majority that follows one leader is authoritative. A member outside the majority, or with different data, counts
as failed even if it reports itself as healthy.
"""

from collections.abc import Iterable, Mapping
from datetime import timedelta

from replace_etcd.diagnosis import unfinished
from replace_etcd.diagnosis.account import account_of
from replace_etcd.diagnosis.causes import table
from replace_etcd.diagnosis.causes.etcd_entry import EtcdEntry, Explains
from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.clues import NOT_KNOWN, clues_about, what_has_changed
from replace_etcd.diagnosis.doubts import doubts_about, suspicions_about, unexplained_slowness
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.diagnosis.members import may_need_recovery, may_regain_quorum
from replace_etcd.diagnosis.pod import Finding, Mark, seconds_running
from replace_etcd.diagnosis.quoting import quoted, without_passwords
from replace_etcd.diagnosis.repairs import (
    NO_CURE,
    RECOVER,
    advises_repair,
    first_step,
    recover_instead,
    remedy_for_finding,
    remedy_to_repair,
)
from replace_etcd.diagnosis.slowness import slow_members
from replace_etcd.kubernetes.objects import Object, StatefulSet
from replace_etcd.models.etcd_diagnosis import Cure, Doubt, EtcdDiagnosis, MemberDiagnosis
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.value import MemberEvidence, Observation

FORMING_SECONDS = 60.0
"""For this long after a member's start, its name may be missing from the DNS, so that the members find no leader."""
NUMBERS = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine")
CONCLUSIONS = {
    Cure.REPLACE: "A replacement cures this.",
    Cure.REPAIR: NO_CURE,
    Cure.WAIT: "It is too early to tell whether a replacement is needed.",
    Cure.UNKNOWN: "It is not known whether a replacement is needed.",
}
IF_NOT_KNOWN = {
    Cure.REPLACE: "A replacement may cure this.",
    Cure.REPAIR: "A new member may fail in the same way.",
}


def diagnose(observed: Observation) -> EtcdDiagnosis:
    """Return which members of an etcd cluster have failed, why, and whether a replacement cures the cluster."""
    return diagnosis_of(incident_of(observed))


def diagnosis_of(incident: ObservedIncident) -> EtcdDiagnosis:
    """Return the same for an etcd whose findings the caller needs, too."""
    of_etcd = [each for each in table.TABLE if isinstance(each, EtcdEntry)]
    found = _by_members(incident)
    found = _explained([each for each in of_etcd if each.explains is Explains.STATE], incident, found)
    found = _explained([each for each in of_etcd if each.explains is not Explains.STATE], incident, found)
    if found.clues or any(Mark.OF_INPUT in finding.marks for finding in incident.findings.values()):
        found = found.model_copy(update={"changes": what_has_changed(incident.observed)})
    if not (first := first_step(incident, found)):
        return found
    failed = [each.model_copy(update={"remedy": each.remedy and first}) for each in found.failed]
    return found.model_copy(update={"remedy": first, "failed": failed})


def _explained(
    entries: Iterable[EtcdEntry], incident: ObservedIncident, found: EtcdDiagnosis
) -> EtcdDiagnosis:
    return next(filter(None, (each.diagnosis(incident, found) for each in entries)), found)


def _accounted(
    observed: Observation, findings: Mapping[str, Finding], *state: str, is_unknown: bool = False
) -> Object:
    """Return the fields that describe the failed members. If none has a cause of its own, the cause is not known."""
    has_cause = any(
        not each.is_symptom and not each.is_waiting and each.cause.cure is not Cure.WAIT
        for each in findings.values()
    )
    is_unknown |= not has_cause and any(each.is_symptom for each in findings.values())
    suspicions, slowness = (
        {pod: found for pod, found in by_pod.items() if pod not in findings and observed.has_majority}
        for by_pod in (suspicions_about(observed), unexplained_slowness(observed))
    )
    account = account_of(*[NOT_KNOWN] * is_unknown, {**findings, **suspicions}, slowness, state=state)
    return account | {"clues": clues_about(observed) if is_unknown else None}


def _by_members(incident: ObservedIncident) -> EtcdDiagnosis:
    """Return what the members' findings say, without a cause of the whole etcd."""
    observed, findings = incident.observed, incident.findings
    if not observed.has_majority:
        return _without_majority(incident)
    diagnosis = _with_majority(observed, findings, _diagnoses(incident))
    if incident.decisions or observed.unfinished_replacement or observed.held:
        return diagnosis
    remedy = remedy_to_repair(incident, incident.to_repair) or diagnosis.remedy
    return diagnosis.model_copy(update={"remedy": remedy})


def diagnose_member(finding: Finding, member: MemberEvidence, stateful_set: StatefulSet) -> MemberDiagnosis:
    """Return the diagnosis of one member of a cluster that has a quorum: the finding, with the remedy for its cause."""
    return _of_member(member.name, finding, remedy_for_finding(finding, member, stateful_set))


def _of_member(pod: str, finding: Finding, remedy: Remedy | None) -> MemberDiagnosis:
    log = [without_passwords(line) for line in finding.log]
    return MemberDiagnosis(
        pod=pod,
        cause=finding.cause,
        finding=finding.text,
        remedy=remedy,
        log=log,
        is_symptom=finding.is_symptom,
    )


def _diagnoses(incident: ObservedIncident) -> list[MemberDiagnosis]:
    return [
        _of_member(pod, each, _remedy_in(incident, each, incident.observed.member(pod)))
        for pod, each in incident.findings.items()
    ]


def _remedy_in(incident: ObservedIncident, finding: Finding, member: MemberEvidence) -> Remedy | None:
    """The usual remedy does not apply to a pod that a replacement has stopped, holds back, or has just started."""
    observed, record = incident.observed, incident.observed.unfinished_replacement
    if decision := incident.decisions.get(member.name):
        return decision
    remedy = remedy_to_repair(incident, {member.name: finding})
    if remedy and unfinished.has_stopped(observed, member):
        return unfinished.continuation(observed)
    if member.is_held or (record and record.replica == member.name and record.new_member_id):
        return unfinished.remedy_for_stale_dns(finding.cause) or remedy
    return remedy


def _with_majority(
    observed: Observation, findings: Mapping[str, Finding], failed: list[MemberDiagnosis]
) -> EtcdDiagnosis:
    healthy = len(observed.members) - len(failed)
    doubts = [each for each in doubts_about(observed) if each.pod not in {member.pod for member in failed}]
    slow = [Doubt(pod=pod, finding=slowness.text) for pod, slowness in slow_members(observed).items()]
    sampled = ""
    if (sample := observed.majority.sample) and not sample.difference and healthy > 1:
        sampled = f" Their data is {sample.agreement}."
    if not failed:
        unknown = observed.majority.why_no_hashes
        caveat = f" Their data could not be compared ({quoted(unknown)})." if unknown else sampled
        if doubts or slow:
            no_cure = "" if observed.learner_pods else ", and a replacement does not cure this"
            account = _accounted(observed, {}, f"Every member answers{no_cure}.{caveat}")
            return EtcdDiagnosis(cure=Cure.NONE_NEEDED, doubts=doubts, slow=slow, **account)
        who = "The only member is" if healthy == 1 else f"All {_number(healthy)} members are"
        return EtcdDiagnosis(cure=Cure.NONE_NEEDED, summary=f"{who} healthy.{caveat}")
    worst = max(failed, key=lambda member: list(CONCLUSIONS).index(member.cause.cure))
    cure = worst.cause.cure
    conclusion = findings[worst.pod].conclusion or (IF_NOT_KNOWN if worst.is_symptom else CONCLUSIONS)[cure]
    if len(failed) > 1 and cure is Cure.REPLACE:
        conclusion = "They form a quorum, so new members cure this."
    one, several = ("answers", "answer") if doubts or slow else ("is healthy", "are healthy")
    others = f"The other {_number(healthy)} {one if healthy == 1 else several}.{sampled}"
    account = _accounted(observed, findings, others, conclusion)
    return EtcdDiagnosis(cure=cure, failed=failed, remedy=worst.remedy, doubts=doubts, slow=slow, **account)


def _without_majority(incident: ObservedIncident) -> EtcdDiagnosis:
    """Diagnose a cluster in which no majority was seen to follow one leader.

    The quorum counts as lost only if the members that could not be queried are too few to complete a majority.
    """
    observed, findings = incident.observed, incident.findings
    failed, explaining = _diagnoses(incident), _explaining(incident)
    not_asked = sum(_may_serve(member, findings.get(member.name)) for member in observed.members)
    if len(observed.following) + not_asked >= observed.quorum or observed.is_led_from_outside:
        account = _accounted(observed, explaining, "It is not known whether a majority follows one leader.")
        known = {pod: each for pod, each in explaining.items() if each.is_own_cause}
        return EtcdDiagnosis(
            cure=Cure.UNKNOWN, failed=failed, remedy=remedy_to_repair(incident, known), **account
        )
    lost = f"No majority of the {_number(observed.voters)} members follows one leader: the quorum is lost."
    if observed.voters == 1:
        lost = "The only member does not serve: the quorum is lost."
    only_wait = all(each.is_waiting for each in explaining.values()) and not _seconds_to_form(observed)
    account = _accounted(observed, explaining, lost, is_unknown=only_wait)
    remedy = recover_instead(observed.stateful_set)
    if may_regain_quorum(observed, findings):
        remedy = remedy_to_regain_quorum(incident, explaining)
    return EtcdDiagnosis(cure=Cure.RESTORE, failed=failed, remedy=remedy, **account)


def _explaining(incident: ObservedIncident) -> dict[str, Finding]:
    """Return the findings, the causes first. A member that answers counts if it has a cause, or no other has."""
    observed, findings = incident.observed, incident.findings
    only_wait = all(each.is_waiting for each in findings.values()) and not _seconds_to_form(observed)
    answering = {
        pod: each for pod, each in incident.without_leader.items() if only_wait or not each.is_symptom
    }
    return dict(
        sorted((answering | dict(findings)).items(), key=lambda each: (not each[1].is_own_cause, each[0]))
    )


def _seconds_to_form(observed: Observation) -> float:
    youngest = min(
        (seconds_running(each, observed.now) for each in observed.members), default=FORMING_SECONDS
    )
    return max(0.0, FORMING_SECONDS - youngest)


def _may_serve(member: MemberEvidence, finding: Finding | None) -> bool:
    """Whether a member without a status may be healthy. A crash loop also shows in a failed exec, but has its cause."""
    is_crashing = finding is not None and finding.is_own_cause and member.may_have_just_crashed
    return member.is_only_ready or (member.could_not_be_asked and not is_crashing)


def remedy_to_regain_quorum(incident: ObservedIncident, findings: Mapping[str, Finding]) -> Remedy:
    """Return the remedies of the failed members. The recovery is only quoted, because a repair loses less."""
    observed = incident.observed
    only_wait = all(each.is_waiting for each in findings.values())
    if only_wait and (seconds := _seconds_to_form(observed)):
        deadline = observed.now + timedelta(seconds=seconds)
        return Remedy.of(
            f"wait until the members have found each other, at most until {deadline:%H:%M:%S} UTC"
        )
    repair = (not only_wait and remedy_to_repair(incident, findings)) or Remedy.of(
        "read the members' logs, and compare them with what has changed"
    )
    is_waiting = not only_wait and all(
        each.cause.cure is Cure.WAIT or each.is_waiting for each in findings.values()
    )
    repair = repair if is_waiting else repair.introduced("the data may be intact, so restore nothing yet: ")
    if advises_repair(repair) or not (only_wait or may_need_recovery(observed, findings)):
        return repair
    before = [*repair.afterwards_parts, ". "] if repair.afterwards else []
    return repair.with_afterwards(
        [*before, f"{RECOVER}: ", *recover_instead(observed.stateful_set).typed_commands]
    )


def _number(count: int) -> str:
    return NUMBERS[count] if count < len(NUMBERS) else str(count)
