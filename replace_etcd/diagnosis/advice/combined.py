"""Combines the remedies of all failed members. Every remedy that restarts a member becomes `recover`. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from replace_etcd.diagnosis.advice.outside_template import RETRIES, remedy_outside_template
from replace_etcd.diagnosis.changes.memory import MAY_BE_REFUSED
from replace_etcd.diagnosis.changes.of_template import Change, Templates, change_for
from replace_etcd.diagnosis.changes.owners import before_an_edit
from replace_etcd.diagnosis.changes.safe_start import (
    before_a_start,
    has_healthy_peers,
    has_option,
    pods_to_renew,
)
from replace_etcd.diagnosis.changes.template_proof import repair_of_unproved_template
from replace_etcd.diagnosis.evidence.pod import Finding, Mark
from replace_etcd.diagnosis.evidence.pod_deletion import why_not_deleted
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.diagnosis.repair.alarms import Statuses, remedy_without_run
from replace_etcd.diagnosis.repair.authority import repair_of_authority
from replace_etcd.diagnosis.repair.decision import repair_of, templates_of, why_not_repaired
from replace_etcd.diagnosis.repair.never_formed import change_to_form
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.edits.field_owners import healers_of
from replace_etcd.kubernetes.edits.halted_rollout import halting
from replace_etcd.kubernetes.edits.patches import as_patch
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.shapes.charts import helm_release_of
from replace_etcd.models.commands import Command, OurCommand, ours
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis
from replace_etcd.models.in_words import as_sentence, enumerated
from replace_etcd.models.remedy import Remedy, Sentence, joined

NO_CURE = "A replacement does not cure this."
IN_THE_SOURCE = (
    "a tool applies the StatefulSet, so the change belongs in that tool's source. The same commit has to set"
    " updateStrategy OnDelete until every member serves"
)
KEEP_ON_DELETE = "a manifest or a chart that you apply has to set updateStrategy to OnDelete, too"
NO_QUORUM = "a member cannot be replaced without a quorum"
IF_NONE_RETURNS = "if no failed member can be brought back"
DIAGNOSE_AGAIN = "diagnose again"
STOP_ROLLOUTS = "stop rollouts, so that your edit of the pod template restarts no pod"
NOT_LISTED = ("deadline", "room", "action", "why", "otherwise")
"""The keys of `Finding.names` whose values are not enumerated: the greatest value stands for all members."""


def advise(sentence: Sentence, *commands: Command) -> Remedy:
    """Return advice whose commands only read, or are commands of replace-etcd, which make their own checks."""
    return Remedy.of(sentence, *commands)


def remedy_to_run_repair(incident: ObservedIncident) -> Remedy | None:
    """Return the command that carries out the etcd's repair; None if the etcd has none."""
    if (repair := repair_of(incident)) is None:
        return None
    command = ours("recover", user_cluster=incident.observed.namespace, stateful_set=incident.observed.name)
    return _as_one_action(repair.remedy).with_commands(command.model_copy(update={"repairs": True}))


def _as_one_action(changes: Remedy) -> Remedy:
    """Turn several changes into one step, because one run makes them all. The changes become that step's reasons."""
    advice = changes.advice
    if len(advice.steps) == 1:
        return changes
    needs = [f"the repair has to {step.text}" for step in advice.steps]
    return Remedy.of("run the repair, which makes all these changes").because(*advice.why, *needs)


def actions_of(remedy: Remedy) -> str:
    """Return the steps of a remedy as a part of a sentence."""
    return ", and ".join(step.text for step in remedy.advice.steps)


def advises_repair(remedy: Remedy | None) -> bool:
    """Whether a remedy has the command of `remedy_to_run_repair`."""
    commands = remedy.command_values if remedy else []
    return any(isinstance(command, OurCommand) and command.repairs for command in commands)


def repair_or(incident: ObservedIncident, needed: Remedy) -> Remedy:
    """Return the remedy that runs the repair; if the repair has an obstacle, that obstacle; otherwise `needed`."""
    if obstacle := why_not_repaired(incident):
        cure = f"no run can {actions_of(needed)} yet"
        return obstacle.because(*needed.advice.why, cure)
    return remedy_to_run_repair(incident) or needed


def cure_of_first_install(incident: ObservedIncident) -> str:
    """Return in words what would cure the members if this were a first installation, without earlier templates."""
    as_new = replace(incident, observed=replace(incident.observed, revisions=[]))
    remedy = remedy_to_repair(as_new, as_new.own_causes)
    if remedy is None or advises_repair(remedy):
        cure = repair_of(as_new) or change_to_form(as_new.observed)
        remedy = cure.remedy if cure else None
    return actions_of(remedy) if remedy else "correct the errors in the members' logs"


def remedy_to_free_space(incident: ObservedIncident, members: Statuses) -> Remedy:
    """Return the remedy for NOSPACE. `members` are those that follow the leader."""
    needed = Remedy.of("make room in the database before the alarm is disarmed", why="the database is full")
    return remedy_without_run(incident.observed, members) or repair_or(incident, needed)


def remedy_for_healthy_etcd(incident: ObservedIncident) -> Remedy | None:
    """Return what is left to do although every member serves, such as a halted rollout."""
    if obstacle := why_not_repaired(incident):
        return obstacle.because("keep updateStrategy OnDelete for now")
    return remedy_to_run_repair(incident)


def remedy_to_prove_template(incident: ObservedIncident) -> Remedy | None:
    """Return the rollback that has to come before a replacement; None if there is none, or no run may make it."""
    is_needed = repair_of_unproved_template(incident.observed, incident.findings)
    return remedy_to_run_repair(incident) if is_needed else None


def first_step(incident: ObservedIncident, diagnosis: EtcdDiagnosis) -> Remedy | None:
    """Return the step that turns off ETCD_DISASTER_RECOVERY, with which a pod that starts could delete its data.

    That step replaces the diagnosis's remedy, because almost any remedy lets a pod start. The result is None if the
    peers are healthy, if the remedy starts no pod, or if it is a repair or a restore: those turn the option off.
    """
    observed = incident.observed
    is_replacing = observed.kept_stopped or observed.unfinished_replacement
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
    remedy = Remedy.of(f"recover the cluster, {IF_NONE_RETURNS}", command)
    return remedy.because(NO_QUORUM, "a recovery examines every volume, and shows its plan before any change")


def remedy_for_finding(finding: Finding, member: MemberEvidence, stateful_set: StatefulSet) -> Remedy | None:
    """Return the remedy for the member of a replacement that holds; None if a replacement cures the member."""
    if change := change_for(finding, member, Templates(stateful_set)):
        return remedy_to_change(stateful_set, change, member)
    remedy = remedy_outside_template(finding, member, stateful_set, None)
    if remedy and Mark.MAY_EDIT in finding.marks:
        return _without_rollout(remedy, [member], stateful_set, is_in_run=True)
    return remedy


def _without_rollout(
    remedy: Remedy, members: Sequence[MemberEvidence], stateful_set: StatefulSet, *, is_in_run: bool
) -> Remedy:
    """Halt rollouts before a remedy that may lead to an edit of the template, because etcd lacks these members."""
    reasons = [why for why in remedy.advice.why if why != as_sentence(RETRIES)]
    remedy = Remedy(advice=remedy.advice.model_copy(update={"why": reasons})).because(KEEP_ON_DELETE)
    stop = remedy_to_stop_rollouts(stateful_set)
    if not is_in_run:  # the next diagnosis advises the repair that restarts the pods
        return joined([*filter(None, [stop]), remedy, Remedy.of(DIAGNOSE_AGAIN)])
    namespace = stateful_set.namespace
    for member in members:  # without a rollout, an edit reaches only a pod that is deleted
        if member.pod and not why_not_deleted(member):
            remedy = remedy.then(
                ["run ", kubectl.delete_pod(namespace, member.name), " if you have edited the template"]
            )
    if not stop:
        return remedy
    resume = ours("recover", user_cluster=namespace, stateful_set=stateful_set.name)
    afterwards: Sentence = [
        "once the run has ended, ",
        resume,
        " restores updateStrategy, and finishes the rollout",
    ]
    return stop.followed_by(remedy).otherwise(afterwards)


def remedy_to_stop_rollouts(stateful_set: StatefulSet) -> Remedy | None:
    """Return the step before a person's edit of the pod template; None if rollouts are halted already."""
    if not (halt := halting(stateful_set)):
        return None
    stop = kubectl.patch(stateful_set.namespace, "statefulset", stateful_set.name, halt)
    return Remedy.of(STOP_ROLLOUTS, stop)


def remedy_to_change(stateful_set: StatefulSet, change: Change, member: MemberEvidence) -> Remedy:
    """Return the `kubectl` commands that make a change while a replacement has the lock, so that no repair can run."""
    namespace, name = stateful_set.namespace, stateful_set.name
    if change.is_by_hand:
        return remedy_to_change_by_hand(stateful_set, change)
    if change.may_be_refused:
        return remedy_to_change_by_hand(stateful_set, change).because(MAY_BE_REFUSED)
    is_printable = all(edit.is_harmless for edit in change.edits)
    if not (is_printable or change.revision):
        return remedy_to_change_by_hand(stateful_set, change)
    operations = [*halting(stateful_set), *as_patch(stateful_set, change.edits if is_printable else [])]
    edit = [kubectl.patch(namespace, "statefulset", name, operations)] if operations else []
    if not is_printable:
        edit.append(kubectl.roll_back(stateful_set, change.revision))
    if why := why_not_deleted(member):
        remedy = change.remedy.with_commands(*edit).because(f"do not delete {member.name}, because {why}")
    else:
        remedy = change.remedy.with_commands(*edit, kubectl.delete_pod(namespace, member.name))
    return before_an_edit(stateful_set, remedy) if edit else remedy


def remedy_to_change_by_hand(stateful_set: StatefulSet, change: Change) -> Remedy:
    """Return the remedy for a change that only a person can make. Its command keeps a rollout from starting."""
    reasons = [change.why, IN_THE_SOURCE if healers_of(stateful_set) else ""]
    editor = kubectl.editor(stateful_set)
    if not (remedy := remedy_to_stop_rollouts(stateful_set)):
        return Remedy.of(change.action, editor).because(*reasons).then(DIAGNOSE_AGAIN)
    if helm_release_of(stateful_set):
        reasons.append("an upgrade with Helm has to set updateStrategy.type=OnDelete, too")
    return remedy.because(*reasons).then([change.action, ", with ", editor]).then(DIAGNOSE_AGAIN)


def remedy_to_repair(incident: ObservedIncident, findings: Mapping[str, Finding]) -> Remedy | None:
    """Return the remedies of these members as one; None if none has a remedy."""
    observed = incident.observed
    templates, has_quorum = templates_of(observed), observed.has_majority
    changes: list[Remedy] = []
    others: dict[str, Remedy] = {}
    for pod, finding in _with_shared_names(findings).items():
        member = observed.member(pod)
        if finding.cause is Cause.CERTIFICATE and (authority := repair_of_authority(observed, findings)):
            changes.append(repair_or(incident, authority.remedy))
        elif change := change_for(finding, member, templates):
            changes.append(_remedy_to_make(change, member, incident))
        elif remedy := remedy_outside_template(finding, member, observed.stateful_set, observed):
            others[pod] = remedy
    if repair := next(filter(advises_repair, changes), None):  # the next diagnosis shows the rest
        return repair
    # A member that only waits for the others needs no advice of its own. Without a quorum, it may show any symptom.
    needed = {
        pod: advice
        for pod, advice in others.items()
        if not findings[pod].is_waiting and (has_quorum or not findings[pod].is_symptom)
    }
    if not (changes or needed):
        needed = {pod: advice for pod, advice in others.items() if not findings[pod].is_waiting} or others
    remedies = [*_by_action(needed, has_others=bool(changes)), *changes]
    advised = {pod: findings[pod] for pod in needed}
    return _with_rollouts_halted(joined(remedies), observed, advised) if remedies else None


def _with_rollouts_halted(remedy: Remedy, observed: Observation, findings: Mapping[str, Finding]) -> Remedy:
    if edited := [
        observed.member(pod) for pod, finding in findings.items() if Mark.MAY_EDIT in finding.marks
    ]:
        is_in_run = bool(observed.unfinished_replacement or observed.kept_stopped)
        remedy = _without_rollout(remedy, edited, observed.stateful_set, is_in_run=is_in_run)
    # A step that several remedies share is merged at its last position, but no edit may come before this step.
    steps = sorted(remedy.advice.steps, key=lambda step: step.text != STOP_ROLLOUTS)
    return Remedy(advice=remedy.advice.model_copy(update={"steps": steps}))


def remedy_to_start(observed: Observation, findings: Mapping[str, Finding]) -> Remedy:
    """Return how to start these pods without a repair. Rollouts are halted before any edit of the pod template."""
    remedies = {
        pod: remedy
        for pod, finding in findings.items()
        if (remedy := remedy_outside_template(finding, observed.member(pod), observed.stateful_set, observed))
    }
    return _with_rollouts_halted(joined([*remedies.values()]), observed, findings)


def _with_shared_names(findings: Mapping[str, Finding]) -> dict[str, Finding]:
    """Let members with the same cause share one remedy, which names the objects of them all."""

    def shared(finding: Finding) -> Finding:
        alike = [other.names for other in findings.values() if other.entry is finding.entry]
        values = {
            name: [*dict.fromkeys(names[name] for names in alike if name in names)] for name in finding.names
        }
        names = {
            name: max(texts) if name in NOT_LISTED else enumerated(texts) for name, texts in values.items()
        }
        return replace(finding, names=names)

    return {pod: shared(finding) for pod, finding in findings.items()}


def _remedy_to_make(change: Change, member: MemberEvidence, incident: ObservedIncident) -> Remedy:
    observed = incident.observed
    if observed.unfinished_replacement or observed.kept_stopped:
        return remedy_to_change(observed.stateful_set, change, member)
    if change.is_by_hand:
        return remedy_to_change_by_hand(observed.stateful_set, change)
    return repair_or(incident, change.remedy)


def by_recovery(observed: Observation, remedy: Remedy) -> Remedy:
    """Return a remedy that another procedure of `recover` carries out, after its own checks."""
    return remedy.with_commands(ours("recover", user_cluster=observed.namespace, stateful_set=observed.name))


def _by_action(by_pod: Mapping[str, Remedy], *, has_others: bool) -> list[Remedy]:
    """Return each action once, with all its commands. If there are several actions, each names its pods."""
    groups: dict[str, list[str]] = {}
    for pod, remedy in by_pod.items():
        groups.setdefault(remedy.action, []).append(pod)
    remedies = []
    for action, pods in groups.items():
        remedy = joined([by_pod[pod] for pod in pods])
        is_clear = (len(groups) == 1 and not has_others) or all(pod in action for pod in pods)
        remedies.append(remedy if is_clear else remedy.qualified(f" (for {enumerated(pods)})"))
    return remedies
