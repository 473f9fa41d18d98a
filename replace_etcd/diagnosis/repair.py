"""Derives the one repair of an etcd: what `diagnose` advises is what `recover` plans. No I/O.

Each cause contributes its changes and its pods. The precautions follow from their sum.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain

from replace_etcd.diagnosis import service
from replace_etcd.diagnosis.alarms import killed_for_alarm, repair_of_space, works_in_pod
from replace_etcd.diagnosis.case import Case, PodStage
from replace_etcd.diagnosis.changes import Change, Templates, change_for, more_memory
from replace_etcd.diagnosis.defragmentation import (
    QUICKLY_FREED,
    bytes_to_copy,
    compaction,
    danger_to,
    is_only_cure,
    remedy_for_danger,
)
from replace_etcd.diagnosis.doubts import doubts_about
from replace_etcd.diagnosis.expiry import repair_of_authority
from replace_etcd.diagnosis.hooks import harm_of_hook
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.diagnosis.membership import recovery_adds_members, repair_of_listener
from replace_etcd.diagnosis.never_formed import has_never_formed, repair_to_form
from replace_etcd.diagnosis.owners import service_to_commit, what_makes_it_last, what_to_commit
from replace_etcd.diagnosis.password import wrong_password
from replace_etcd.diagnosis.pending import edited_template
from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.quota import is_lowered_below_size
from replace_etcd.diagnosis.restarts import in_pod, is_outdated, why_not_deleted
from replace_etcd.diagnosis.rollout import (
    other_release,
    remedy_to_undo,
    started_members,
    untried_change,
    untried_input,
    working_members,
    would_leave_data,
)
from replace_etcd.diagnosis.safe_start import has_healthy_peers, has_option, pods_to_renew, turning_off
from replace_etcd.diagnosis.template_proof import repair_of_unproved_template
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.edits.halted_rollout import former_strategy, is_halted, suspended_in
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.disaster_recovery import DELETES, VARIABLE
from replace_etcd.kubernetes.shapes.known_shapes import recognise
from replace_etcd.kubernetes.shapes.template_edits import applied, differences, setting
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.repair import Edit, Repair
from replace_etcd.observation.value import MemberEvidence, Observation

Findings = Mapping[str, Finding]
NOTHING = Repair(sentence="")
ONLY_THE_OPTION = (
    f"start and delete no pod yet: {DELETES}. First turn that variable off until etcd is healthy"
)
RESTART_SECONDS = 90
"""What the restart of one member may take, with its guard."""


def templates_of(observed: Observation) -> Templates:
    """Return the StatefulSet with its earlier templates, and the pods that serve."""
    serving = [each for each in observed.members if each.name in observed.following or each.is_only_ready]
    return Templates(observed.stateful_set, observed.revisions, serving)


def repair_of(incident: ObservedIncident) -> Repair | None:
    """Return what a run can do for this etcd; None if there is nothing, or if that is not safe."""
    repair, obstacle = _judged(incident)
    return None if obstacle else repair


def why_not_repaired(incident: ObservedIncident) -> Remedy | None:
    """Return why no run makes the change that the etcd needs; None if nothing stands against that."""
    return _judged(incident)[1]


def suspension_of_option(incident: ObservedIncident) -> Repair:
    """Return the repair that keeps the pods of a restore from deleting the restored data when they start.

    The cause that has made the pods restart may lie in the template, too, and would stop the restored members.
    """
    observed, findings = incident.observed, incident.findings
    templates = templates_of(observed)
    alone = {pod: incident.alone(observed.member(pod)) for pod in findings}
    found = [
        change_for(each, observed.member(pod), templates)
        for pod, each in alone.items()
        if not each.is_symptom
    ]
    changes = _by_changes([each for each in found if each and not each.is_by_hand])
    repair = _with_precautions(
        observed, _sum_of(observed, [changes]), findings, may_restart=_keeps_data(observed)
    )
    return repair.model_copy(update={"down": [], "crashing": [], "restarted": [], "is_part_of_restore": True})


def _judged(incident: ObservedIncident) -> tuple[Repair | None, Remedy | None]:
    observed, findings = incident.observed, incident.findings
    if observed.unfinished_replacement or observed.held or not observed.container:
        return None, None
    formation = repair_to_form(observed)
    parts = [formation] if formation else [each for need in NEEDS if (each := need(observed, findings))]
    parts = parts or [*filter(None, [repair_of_unproved_template(observed, findings)])]
    needed = _sum_of(observed, parts)
    working = working_members(observed, killed_for_alarm(observed))
    why_kept = _why_pods_are_kept(observed, needed, working)
    repair = _with_precautions(observed, needed, findings, may_restart=_keeps_data(observed) and not why_kept)
    if not repair.sentence:
        return None, None
    if why_kept and _has_to_restart(repair, working):
        return repair, remedy_to_undo(observed, working).introduced(f"{why_kept}. First ")
    obstacles = chain(
        _dangers_of_defragmentation(observed, repair),
        map(Remedy.of, _obstacles_to(observed, repair)),
        map(Remedy.of, _harms_of_pending_change(observed, repair, findings)),
    )
    return repair, next(obstacles, None)


def _keeps_data(observed: Observation) -> bool:
    return not any(why_not_deleted(member) for member in observed.members if member.status)


def _why_pods_are_kept(observed: Observation, repair: Repair, working: Sequence[MemberEvidence]) -> str:
    """Return why no working member may get the template. A pending change may be what the repair is for."""
    found = observed.stateful_set
    only_finishes = is_halted(found) and not (repair.begins_with_restarts or repair.space)
    resumes_rollout = only_finishes and not former_strategy(found).partition
    if why := other_release(observed, working, repair.edits, upgrades=resumes_rollout):
        return why
    is_tried_by_failed = repair.failed and not (repair.restarted or repair.space)
    if is_tried_by_failed or repair_of_listener(observed):
        return ""
    if resumes_rollout:
        has_restarts = suspended_in(found) or any(is_outdated(pod, found) for pod in observed.pods.values())
        return untried_input(observed, working) if has_restarts else ""
    of_template = untried_change(observed, working, repair.edits, others=started_members(observed))
    return of_template or ("" if repair.together else untried_input(observed, working))


def _harms_of_pending_change(observed: Observation, repair: Repair, findings: Findings) -> Iterator[str]:
    """Yield the changes with which a member would start and serve, so that no trial shows their harm."""
    for pod in repair.failed:
        has_run_with_data = pod in findings and findings[pod].cause in (Cause.OUT_OF_MEMORY, Cause.PROBE)
        if has_run_with_data and would_leave_data(observed, observed.member(pod), repair.edits):
            yield f"first revert the pod template's data directory or its mount, or {pod} starts without its data"
    if not repair.space and is_lowered_below_size(as_changed(observed, repair)):
        yield "first revert the pod template's quota, which is below the database's size"


def _has_to_restart(repair: Repair, working: Sequence[MemberEvidence]) -> bool:
    """Whether the repair achieves nothing while these members keep their pods."""
    if any(member.name in (*repair.failed, *repair.restarted) for member in working):
        return True
    return not (repair.begins_with_restarts or repair.space)


def _of_failed_members(observed: Observation, findings: Findings) -> Repair | None:
    """A member that only waits for the others restarts with them, so that no pod is left with the earlier template."""
    templates, killed = templates_of(observed), killed_for_alarm(observed)
    symptoms = [Cause.PROBE] if killed or service.why_unresolved(observed, findings) else []
    symptoms += [Cause.CERTIFICATE] if repair_of_authority(observed, findings) else []
    own = {pod: each for pod, each in findings.items() if each.cause not in symptoms}
    found = {pod: change_for(each, observed.member(pod), templates) for pod, each in own.items()}
    changes = {pod: each for pod, each in found.items() if each and not each.is_by_hand}
    waiting = [pod for pod, each in own.items() if each.is_waiting]
    idle = [pod for pod in waiting if observed.member(pod).is_in_back_off or not observed.member(pod).pod]
    idle += [
        pod for pod in own if pod not in (*changes, *idle) and _is_in_script(observed.member(pod), observed)
    ]
    if any(each.edits for each in changes.values()) and not observed.has_majority:
        silent = [pod for pod, each in own.items() if each.cause is Cause.STARTING and pod not in idle]
        idle += [pod for pod in silent if not why_not_deleted(observed.member(pod))]
    return _by_changes([*changes.values()], failed=[*changes, *idle]) if changes else None


def _is_in_script(member: MemberEvidence, observed: Observation) -> bool:
    """Whether the container has failed before, and its start script has not come as far as etcd since."""
    case = Case(member, observed.now)
    has_failed = member.container_status.restarts and not why_not_deleted(member)
    return bool(has_failed and case.stage is PodStage.SILENT and case.has_only_script_log)


def _of_restarting_members(observed: Observation, _: Findings) -> Repair | None:
    """A member that serves may still be killed again and again for lack of memory."""
    doubted = [observed.member(each.pod) for each in doubts_about(observed)]
    killed = [member for member in doubted if member.container_status.last_termination.reason == "OOMKilled"]
    change = more_memory(None, killed[0], templates_of(observed)) if killed else None
    return _by_changes([change], restarted=[each.name for each in killed]) if change else None


def _by_changes(changes: Sequence[Change], **pods: list[str]) -> Repair:
    sentence = "; ".join(dict.fromkeys(each.sentence for each in changes))
    return Repair.model_validate(
        {"sentence": sentence, "edits": [edit for each in changes for edit in each.edits], **pods}
    )


def _of_full_database(observed: Observation, findings: Findings) -> Repair | None:
    """The probe that kills members during the alarm may also have killed one whose data has been damaged since.

    A killed member that serves again needs no new pod, if that pod would lack the data.
    """
    repair = repair_of_space(observed)
    damaged = [pod for pod, each in findings.items() if each.cause is Cause.DAMAGED_DATA]
    staying = [pod for pod in observed.following if why_not_deleted(observed.member(pod))]
    return repair and repair.model_copy(
        update={"failed": [pod for pod in repair.failed if pod not in (*damaged, *staying)]}
    )


def _of_unfinished_rollout(observed: Observation, findings: Findings) -> Repair | None:
    found = observed.stateful_set
    fields = ", ".join(each.field for each in suspended_in(found))
    clauses = [f"put back what a run has suspended ({fields})"] if fields else []
    clauses += ["finish the rollout that a run has halted, and restore updateStrategy"] * is_halted(found)
    is_due = clauses and observed.has_majority and not findings
    return Repair(sentence="; ".join(clauses)) if is_due else None


NEEDS: Sequence[Callable[[Observation, Findings], Repair | None]] = (
    service.repair_of_names,
    _of_failed_members,
    _of_restarting_members,
    repair_of_authority,
    lambda observed, _: repair_of_listener(observed),
    _of_full_database,
    _of_unfinished_rollout,
)


def _sum_of(observed: Observation, parts: Sequence[Repair]) -> Repair:
    template = observed.stateful_set.template.json
    edits = [edit for each in parts for edit in each.edits]
    changed = applied(template, [each for each in edits if not each.config_map])
    return Repair(
        sentence="; ".join(each.sentence for each in parts),
        edits=[*differences(template, changed), *(each for each in edits if each.config_map)],
        suspended=[edit for each in parts for edit in each.suspended],
        service=next((each.service for each in parts if each.service), {}),
        space=next((each.space for each in parts if each.space), None),
        failed=[*dict.fromkeys(pod for each in parts for pod in each.failed)],
        restarted=[*dict.fromkeys(pod for each in parts for pod in each.restarted)],
        together=any(each.together for each in parts),
    )


def _with_precautions(
    observed: Observation, repair: Repair, findings: Findings, *, may_restart: bool
) -> Repair:
    """Add what has to be suspended, and how the members restart. `may_restart` concerns the members that serve."""
    found, space = observed.stateful_set, repair.space
    hook = "" if has_never_formed(observed) else harm_of_hook(observed)
    down = [pod for pod in findings if pod not in repair.failed]
    crashing = [pod for pod in down if _crashes_for_its_data(observed.member(pod), findings[pod])]
    of_probes = _probes_that_kill(observed, repair) if space and may_restart else []
    is_killed = bool(killed_for_alarm(observed))
    may_be_killed = bool(of_probes) and (is_killed or observed.health.database_size > QUICKLY_FREED)
    begins_with_restarts = repair.begins_with_restarts or may_be_killed or not space
    cannot_overlap = not has_spare_voter(observed.voters, down) or bool(
        space and _probe_is_faster(observed, hook)
    )
    must_reach_all = bool(repair.restarted or is_killed or (of_probes and begins_with_restarts))
    together = repair.together or (must_reach_all and cannot_overlap)
    is_exposed = together or not has_healthy_peers(observed)
    suspended = _suspensions(observed, repair, of_probes, hook=hook, is_exposed=is_exposed)
    renewed = pods_to_renew(observed) if is_exposed and begins_with_restarts and has_option(observed) else []
    if space:
        later = [] if begins_with_restarts else suspended
        space = space.model_copy(update={"suspended": later, "together": cannot_overlap})
    update = {
        "sentence": repair.sentence or (ONLY_THE_OPTION if suspended or renewed else ""),
        "suspended": suspended if begins_with_restarts else [],
        "suspended_earlier": suspended_in(found),
        "space": space,
        "service": repair.service or service.correction_before_a_restart(observed),
        "down": down,
        "crashing": [] if hook else crashing,
        "restarted": [*dict.fromkeys([*repair.restarted, *renewed])],
        "pod_uids": {name: pod.uid for name, pod in observed.pods.items()},
        "rolls_out": may_restart
        and bool(repair.edits or suspended or suspended_in(found) or former_strategy(found)),
        "together": together,
        "hook": hook,
        "has_no_data": has_never_formed(observed),
    }
    return for_the_owner(observed, repair.model_copy(update=update))


def _probe_is_faster(observed: Observation, hook: str) -> bool:
    """Whether the alarm makes the kubelet stop members faster than they can restart one at a time.

    With a harmful hook, no pod is deleted for a stop that may not come.
    """
    if hook or not observed.has_majority:
        return bool(killed_for_alarm(observed))
    for member in observed.members:
        container = member.own_container
        is_starting = member.container_status.has_passed_startup is False and container.startup_probe
        probe = probes.STARTUP if is_starting else probes.LIVENESS
        if probes.fails_during_alarm(container, probe) and (
            probes.seconds_of_failures(container, probe) < RESTART_SECONDS * observed.voters
        ):
            return True
    return False


def _crashes_for_its_data(member: MemberEvidence, finding: Finding) -> bool:
    """Whether a new pod would end at the same data, which stays on its volume."""
    has_crashed = member.container_status.restarts and not member.status
    return bool(has_crashed and finding.cause is Cause.DAMAGED_DATA and not why_not_deleted(member))


def _suspensions(
    observed: Observation, repair: Repair, of_probes: list[Edit], *, hook: str, is_exposed: bool
) -> list[Edit]:
    """`is_exposed` means that a pod may start without enough healthy peers."""
    changed = as_changed(observed, repair)
    template, name = changed.stateful_set.template, observed.container.name
    suspended = [*repair.suspended, *of_probes]
    sets_variables = any({"env", "envFrom"} & {*each.path} for each in repair.edits)  # as a rollback may
    if is_exposed and (has_option(observed) or (sets_variables and has_option(changed))):
        suspended += turning_off(template, observed.container)
    if suspended and hook and observed.has_majority:  # or the restarts that end the suspension run it again
        suspended += setting(template.json, ["spec", "containers", name, "lifecycle", "preStop"], None)
    return suspended


def for_the_owner(observed: Observation, repair: Repair) -> Repair:
    """Return the repair with what makes its edits last."""
    found, etcd, space = observed.stateful_set, observed.container, repair.space
    clauses = [what_makes_it_last(found, etcd, repair.edits, "the change")]
    of_service = service_to_commit(found, repair.service)
    if space:
        clauses.append(what_makes_it_last(found, etcd, space.edits, "a higher quota"))
        space = space.model_copy(
            update={"to_commit": what_to_commit(found, etcd, [*repair.edits, *space.edits]) + of_service}
        )
    to_commit = what_to_commit(found, etcd, repair.edits) + of_service
    return repair.model_copy(
        update={"owner": [*filter(None, clauses)], "to_commit": to_commit, "space": space}
    )


def has_spare_voter(voters: int, down: Sequence[str]) -> bool:
    """Whether the guard lets one more member stop. It accepts the pause that one or two members cannot avoid."""
    return voters <= 2 or voters - len(down) > quorum(voters)


def _probes_that_kill(observed: Observation, repair: Repair) -> list[Edit]:
    container = as_changed(observed, repair).container
    path = ["spec", "containers", container.name]
    killing = [
        each for each in (probes.LIVENESS, probes.STARTUP) if probes.fails_during_alarm(container, each)
    ]
    return [Edit(path=[*path, probe], before=container.probe(probe).json) for probe in killing]


def _obstacles_to(observed: Observation, repair: Repair) -> Iterator[str]:
    """Yield what stands against the repair. Freeing space needs neither edits nor restarts."""
    if repair.space and not (repair.begins_with_restarts or repair.suspended_earlier):
        return
    found = observed.stateful_set
    shape, _ = recognise(found, observed.container)
    if shape.own_remedy and (repair.edits or repair.suspended):
        yield f"{shape.name} manages the StatefulSet, and would undo an edit: make the change there"
    if Change("", [*repair.suspended, *(repair.space.suspended if repair.space else [])]).is_by_hand:
        yield "a field that would be suspended contains a password, which a run must not store"
    if wrong_password(observed) and any(VARIABLE in each.field for each in repair.to_put_back):
        yield f"with a wrong password no peer counts as healthy, and {DELETES}"
    outdated = [
        name for name, pod in observed.pods.items() if is_outdated(pod, found) and name not in repair.down
    ]
    needed = [*repair.failed, *repair.restarted] or outdated
    for member in observed.members:
        is_due = member.pod and member.name in needed and not (member.is_only_ready or repair.has_no_data)
        if is_due and (why := why_not_deleted(member)):
            yield f"do not delete {member.name}, because {why}"
    if why := why_members_would_not_return(observed, repair):
        yield why
    if repair.hook and repair.together and observed.has_majority and not killed_for_alarm(observed):
        yield f"all members would have to restart at once, and their preStop hook {repair.hook}"


def _dangers_of_defragmentation(observed: Observation, repair: Repair) -> Iterator[Remedy]:
    """A member that restarts first is defragmented with the changed template."""
    if not (space := repair.space):
        return
    at_first = repair.model_copy(update={"edits": [*repair.edits, *repair.suspended]})
    restarts_first = repair.begins_with_restarts and repair.rolls_out
    for pod, status in observed.following.items():
        member = observed.member(pod)
        container = as_changed(observed, at_first).container if restarts_first else member.own_container
        if is_only_cure(status, space) and (
            danger := danger_to(container, bytes_to_copy(*observed.following.values()))
        ):
            words = compaction(*observed.following.values())
            remedy = remedy_for_danger(
                space, in_pod(observed, pod, words) if works_in_pod(observed) else None
            )
            yield remedy.introduced(f"do not defragment {pod}, because {danger}. First ")


def why_members_would_not_return(observed: Observation, repair: Repair) -> str:
    """Return why a restarted member may be lost to the cluster; empty if it returns, or can be added again."""
    can_return = observed.voters == 1 or recovery_adds_members(observed.stateful_set, observed.container)
    if can_return or not repair.hook:
        return ""
    return f"the preStop hook {repair.hook}, and no run can add a member to this etcd again"


def as_changed(observed: Observation, repair: Repair) -> Observation:
    """Return the observation with the template that the repair writes, without the options of ConfigMaps."""
    template = edited_template(observed, repair.edits)
    container = template.find_container(observed.container.name)
    return replace(observed, stateful_set=observed.stateful_set.with_template(template), container=container)
