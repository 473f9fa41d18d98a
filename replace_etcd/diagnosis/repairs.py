"""Puts the remedies of all failed members together. Whatever restarts a member is one command: `recover`. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from replace_etcd.diagnosis.alarms import Statuses, remedy_without_run
from replace_etcd.diagnosis.changes import Change, Templates, change_for
from replace_etcd.diagnosis.expiry import repair_of_authority
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.diagnosis.never_formed import change_to_form
from replace_etcd.diagnosis.owners import before_an_edit
from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.remedies import remedy_outside_template
from replace_etcd.diagnosis.repair import repair_of, templates_of, why_not_repaired
from replace_etcd.diagnosis.restarts import why_not_deleted
from replace_etcd.diagnosis.safe_start import before_a_start, has_healthy_peers, has_option, pods_to_renew
from replace_etcd.diagnosis.template_proof import repair_of_unproved_template
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.edits.field_owners import healers_of
from replace_etcd.kubernetes.edits.halted_rollout import halting
from replace_etcd.kubernetes.edits.patches import as_patch
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.shapes.charts import helm_release_of
from replace_etcd.models.commands import OurCommand, ours
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.remedy import Parts, Remedy
from replace_etcd.observation.value import MemberEvidence, Observation

NO_CURE = "A replacement does not cure this."
IN_THE_SOURCE = (
    ", in the source of the tool that applies the StatefulSet; the same commit has to set updateStrategy OnDelete until"
    " every member serves"
)
NO_QUORUM = "a member cannot be replaced without a quorum"
RECOVER = "If no failed member can be brought back, recover the cluster"


def remedy_to_run_repair(incident: ObservedIncident) -> Remedy | None:
    """Return the command that carries out the etcd's repair; None if the etcd has none."""
    if (repair := repair_of(incident)) is None:
        return None
    command = ours("recover", user_cluster=incident.observed.namespace, stateful_set=incident.observed.name)
    return Remedy.of(repair.sentence, command.model_copy(update={"repairs": True}))


def advises_repair(remedy: Remedy | None) -> bool:
    """Whether a remedy has the command of `remedy_to_run_repair`."""
    commands = remedy.typed_commands if remedy else []
    return any(isinstance(each, OurCommand) and each.repairs for each in commands)


def repair_or(incident: ObservedIncident, sentence: str) -> Remedy:
    """Return the repair; if no run may make it, what is needed and why."""
    if obstacle := why_not_repaired(incident):
        return obstacle.introduced(f"{sentence}; but ")
    return remedy_to_run_repair(incident) or Remedy.of(sentence)


def cure_of_first_install(incident: ObservedIncident) -> str:
    """Return what the members need if no earlier template has ever served."""
    as_new = replace(incident, observed=replace(incident.observed, revisions=[]))
    remedy = (
        remedy_to_repair(as_new, as_new.own_causes) or repair_of(as_new) or change_to_form(as_new.observed)
    )
    return remedy.sentence if remedy else "correct the errors in the members' logs"


def remedy_to_free_space(incident: ObservedIncident, members: Statuses) -> Remedy:
    """Return the remedy for NOSPACE. `members` are those that follow the leader."""
    in_words = "the database is full, and needs room before the alarm is disarmed"
    return remedy_without_run(incident.observed, members) or repair_or(incident, in_words)


def remedy_for_healthy_etcd(incident: ObservedIncident) -> Remedy | None:
    """Return what is left to do although every member serves, such as a rollout that a run has halted."""
    if obstacle := why_not_repaired(incident):
        return obstacle.introduced("keep updateStrategy OnDelete: ")
    return remedy_to_run_repair(incident)


def remedy_to_prove_template(incident: ObservedIncident) -> Remedy | None:
    """Return the rollback that has to come before a replacement; None if there is none, or no run may make it."""
    is_needed = repair_of_unproved_template(incident.observed, incident.findings)
    return remedy_to_run_repair(incident) if is_needed else None


def first_step(incident: ObservedIncident, diagnosis: EtcdDiagnosis) -> Remedy | None:
    """Return what takes the place of every other remedy while a pod that starts could delete its data.

    Almost any remedy starts a pod, if only by letting the kubelet succeed. A repair and a restore need no such step.
    """
    observed = incident.observed
    is_replacing = observed.held or observed.unfinished_replacement
    if is_replacing or (diagnosis.cure is Cure.REPLACE and observed.has_majority):
        is_safe = observed.has_majority and has_healthy_peers(observed)
        return None if is_safe else before_a_start(observed)
    remedy = diagnosis.remedy
    is_restore = diagnosis.cure is Cure.RESTORE and remedy == recover_instead(observed.stateful_set)
    may_start = diagnosis.cure in (Cure.REPAIR, Cure.RESTORE) or (remedy and remedy.commands)
    if not may_start or is_restore or advises_repair(remedy) or not has_option(observed):
        return None
    if has_healthy_peers(observed) or not (before_a_start(observed) or pods_to_renew(observed)):
        return None
    return remedy_to_run_repair(incident) or before_a_start(observed)


def recover_instead(stateful_set: StatefulSet) -> Remedy:
    """Return the remedy for a lost quorum. The recovery itself refuses if something less than a restore helps."""
    namespace, name = stateful_set.namespace, stateful_set.name
    command = ours("recover", user_cluster=namespace, stateful_set=name)
    return Remedy.of(f"{NO_QUORUM}. {RECOVER}", command)


def remedy_for_finding(finding: Finding, member: MemberEvidence, stateful_set: StatefulSet) -> Remedy | None:
    """Return the remedy for the member of a replacement that holds; None if a replacement cures the member."""
    if (change := change_for(finding, member, Templates(stateful_set))) is None:
        return remedy_outside_template(finding, member, stateful_set, has_quorum=True)
    return remedy_to_change(stateful_set, change, member)


def remedy_to_change(stateful_set: StatefulSet, change: Change, member: MemberEvidence) -> Remedy:
    """Return the edit for a pod that does not serve, while a replacement has the lock that a repair would need."""
    namespace, name = stateful_set.namespace, stateful_set.name
    if change.is_by_hand:
        return remedy_to_change_by_hand(stateful_set, change)
    operations = [*halting(stateful_set), *as_patch(stateful_set, change.edits)]
    edit = [kubectl.patch(namespace, "statefulset", name, operations)] if operations else []
    sentence = before_an_edit(stateful_set, change.sentence) if edit else change.sentence
    if why := why_not_deleted(member):
        return Remedy.of(f"{sentence}; but do not delete {member.name}, because {why}", *edit)
    return Remedy.of(sentence, *edit, kubectl.delete_pod(namespace, member.name))


def remedy_to_change_by_hand(stateful_set: StatefulSet, change: Change) -> Remedy:
    """Return the remedy for a change that only a person can make. Its command keeps a rollout from starting."""
    namespace, name = stateful_set.namespace, stateful_set.name
    where = IN_THE_SOURCE if healers_of(stateful_set) else ""
    editor = kubectl.editor(stateful_set)
    if not (halt := halting(stateful_set)):
        return Remedy.of(f"{change.sentence}{where}", editor, afterwards="then diagnose again")
    by_helm = ["; with Helm, set updateStrategy.type=OnDelete too"] if helm_release_of(stateful_set) else []
    return Remedy.of(
        f"{change.sentence}{where}; but first stop rollouts, which restarts no pod",
        kubectl.patch(namespace, "statefulset", name, halt),
        afterwards=["then make the change, as with ", editor, *by_helm, ", and diagnose again"],
    )


def remedy_to_repair(incident: ObservedIncident, findings: Mapping[str, Finding]) -> Remedy | None:
    """Return the remedies of these members as one; None if none has a remedy."""
    observed = incident.observed
    templates, has_quorum = templates_of(observed), observed.has_majority
    changes: list[Remedy] = []
    others: dict[str, Remedy] = {}
    for pod, finding in _with_shared_names(findings).items():
        member = observed.member(pod)
        if finding.cause is Cause.CERTIFICATE and (authority := repair_of_authority(observed, findings)):
            changes.append(repair_or(incident, authority.sentence))
        elif change := change_for(finding, member, templates):
            changes.append(_remedy_to_make(change, member, incident))
        elif remedy := remedy_outside_template(finding, member, observed.stateful_set, has_quorum=has_quorum):
            others[pod] = remedy
    if repair := next(filter(advises_repair, changes), None):  # the next diagnosis has what is left
        return repair
    # A member that only waits for the others needs no advice of its own. Without a quorum, it may show any symptom.
    needed = {
        pod: each
        for pod, each in others.items()
        if not findings[pod].is_waiting and (has_quorum or not findings[pod].is_symptom)
    }
    if not (changes or needed):
        needed = {pod: each for pod, each in others.items() if not findings[pod].is_waiting} or others
    remedies = [*_by_sentence(needed, among=len(findings)), *changes]
    return joined(remedies) if remedies else None


def _with_shared_names(findings: Mapping[str, Finding]) -> dict[str, Finding]:
    """Let members with the same cause share one remedy, which names the objects of them all."""

    def shared(finding: Finding) -> Finding:
        alike = [each.names for each in findings.values() if each.entry is finding.entry]
        values = {
            name: [*dict.fromkeys(each[name] for each in alike if name in each)] for name in finding.names
        }
        names = {name: max(each) if name == "deadline" else enumerated(each) for name, each in values.items()}
        return replace(finding, names=names)

    return {pod: shared(each) for pod, each in findings.items()}


def _remedy_to_make(change: Change, member: MemberEvidence, incident: ObservedIncident) -> Remedy:
    observed = incident.observed
    if observed.unfinished_replacement or observed.held:
        return remedy_to_change(observed.stateful_set, change, member)
    if change.is_by_hand:
        return remedy_to_change_by_hand(observed.stateful_set, change)
    return repair_or(incident, change.sentence)


def by_recovery(observed: Observation, sentence: str) -> Remedy:
    """Return a remedy that another procedure of `recover` carries out, after its own checks."""
    return Remedy.of(sentence, ours("recover", user_cluster=observed.namespace, stateful_set=observed.name))


def joined(remedies: Sequence[Remedy]) -> Remedy:
    """Return several remedies as one, in their order, with each sentence and each command once."""
    if len(remedies) == 1:
        return remedies[0]
    sentences = {each.sentence: each.sentence_parts for each in remedies}
    commands = {str(command): command for each in remedies for command in each.typed_commands}
    afterwards = {each.afterwards: each.afterwards_parts for each in remedies if each.afterwards}
    return Remedy.of(
        _separated(list(sentences.values())),
        *commands.values(),
        afterwards=_separated(list(afterwards.values())),
    )


def _separated(clauses: Sequence[Parts]) -> Parts:
    return [part for clause in clauses for part in ("; ", *clause)][1:]


def _by_sentence(by_pod: Mapping[str, Remedy], *, among: int) -> list[Remedy]:
    """Return each sentence once, with all its commands, and with its pods unless it holds for all failed pods."""
    groups: dict[str, list[str]] = {}
    for pod, remedy in by_pod.items():
        groups.setdefault(remedy.sentence, []).append(pod)
    merged = [(pods, joined([by_pod[pod] for pod in pods])) for pods in groups.values()]
    return [
        each.introduced(f"for {enumerated(pods)}, ") if len(pods) < among else each for pods, each in merged
    ]
