"""Decides how a run repairs an etcd without a restore: what is edited, which pods restart, and how. No I/O.

`diagnose` advises a repair and `recover` plans it. Both call `repair_of`, so advice and plan agree:

1. Each function in `NEEDS` returns a partial repair for one kind of cause, and the parts are merged.
2. Precautions are added: the settings to suspend, and whether the members have to restart at once.
3. If an *obstacle* makes the repair unsafe, there is no repair, and `why_not_repaired` returns the obstacle.

A `Repair` lists pods: `failed` pods do not serve and are cured by the repair, `down` pods do not serve for other
reasons, and `restarted` pods restart even if they have the newest template. Its `space` is the plan for a full
database. Further terms:

- The *option* is the disaster recovery setting (`VARIABLE`) of a chart's start script. With the option, a pod that
  starts without enough healthy peers may delete its data.
- A *harmful hook* is a preStop hook that may remove the member from the cluster.
- The *alarm* is NOSPACE. Some probes fail during the alarm, so that the kubelet kills the members.
- A *working* member serves, if only between such kills.
- A *pending change* is in the pod template, but not yet in the pods. Any new pod gets that change.
- A *halted* rollout is a StatefulSet whose updateStrategy a run has set to OnDelete.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain

from replace_etcd.diagnosis.changes.memory import shortfall_of
from replace_etcd.diagnosis.changes.of_template import (
    Change,
    Templates,
    change_for,
    more_memory,
    time_to_start,
)
from replace_etcd.diagnosis.changes.owners import (
    service_to_commit,
    what_makes_it_last,
    what_to_commit,
)
from replace_etcd.diagnosis.changes.quota import is_lowered_below_size
from replace_etcd.diagnosis.changes.safe_start import (
    NO_START,
    has_healthy_peers,
    has_option,
    pods_to_renew,
    turning_off,
)
from replace_etcd.diagnosis.changes.template_proof import repair_of_unproved_template
from replace_etcd.diagnosis.changes.untried import (
    other_release,
    remedy_to_undo,
    started_members,
    untried_change,
    untried_input,
    working_members,
    would_leave_data,
)
from replace_etcd.diagnosis.etcd_start import (
    check_force_new_cluster,
    check_forcing_scripts,
    check_restoring_init_containers,
)
from replace_etcd.diagnosis.evidence.case import Case, PodStage
from replace_etcd.diagnosis.evidence.etcd_log import is_etcd_log
from replace_etcd.diagnosis.evidence.health import doubts_about, has_restarted_lately
from replace_etcd.diagnosis.evidence.hooks import harm_of_hook, harm_of_own_hook
from replace_etcd.diagnosis.evidence.member_state import states_in, unasked
from replace_etcd.diagnosis.evidence.password import wrong_password
from replace_etcd.diagnosis.evidence.pending_changes import edited_template
from replace_etcd.diagnosis.evidence.pod import Finding
from replace_etcd.diagnosis.evidence.pod_deletion import in_pod, is_outdated, why_not_deleted
from replace_etcd.diagnosis.incident import ObservedIncident, RepairAndObstacle
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.diagnosis.repair import service
from replace_etcd.diagnosis.repair.alarms import killed_for_alarm, repair_of_space, works_in_pod
from replace_etcd.diagnosis.repair.authority import repair_of_authority
from replace_etcd.diagnosis.repair.defragmentation import (
    QUICKLY_FREED,
    bytes_to_copy,
    compaction,
    danger_to,
    has_corrupt_alarm,
    is_only_cure,
    remedy_for_danger,
)
from replace_etcd.diagnosis.repair.membership import recovery_adds_members, repair_of_listener
from replace_etcd.diagnosis.repair.never_formed import has_never_formed, repair_to_form
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.edits.halted_rollout import former_strategy, is_halted, suspended_in
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.charts import DELETES, VARIABLE
from replace_etcd.kubernetes.shapes.known_shapes import recognise
from replace_etcd.kubernetes.shapes.template_edits import applied, differences, setting
from replace_etcd.models.commands import ours
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy, joined
from replace_etcd.models.repair import Edit, Repair
from replace_etcd.runs.situations import remedy_of

type Findings = Mapping[str, Finding]
NOTHING = Repair()
ONLY_THE_OPTION = Remedy.of("turn that variable off until etcd is healthy").because(DELETES, NO_START)
"""Describes a repair that has no cause to cure, and only turns the option off."""
BY_NO_RUN = "plan the change yourself, because no run can make the change safely"
WITHOUT_HOOK = Remedy.of(
    "put that hook into the pod template, with updateStrategy OnDelete",
    why="a repair adds a member again only after a hook of the template",
)
RESTART_SECONDS = 90
"""What the restart of one member may take, with its guard."""


def templates_of(observed: Observation) -> Templates:
    """Return the StatefulSet with its earlier templates, and the pods that serve."""
    serving = [
        member for member in observed.members if member.name in observed.following or member.is_only_ready
    ]
    return Templates(observed.stateful_set, observed.revisions, serving)


def repair_of(incident: ObservedIncident) -> Repair | None:
    """Return the repair that this etcd needs; None if no repair applies, or if the repair has an obstacle."""
    repair, obstacle = incident.repair_and_obstacle
    return None if obstacle else repair


def why_not_repaired(incident: ObservedIncident) -> Remedy | None:
    """Return the obstacle to the repair that this etcd needs, as a remedy; None if there is no obstacle."""
    _, obstacle = incident.repair_and_obstacle
    return obstacle


def suspension_of_option(incident: ObservedIncident) -> Repair:
    """Return the repair that keeps the pods of a restore from deleting the restored data when they start.

    The cause that has made the pods restart may lie in the template, too, and would stop the restored members. So the
    repair includes the edits that each failed member's own evidence calls for.
    """
    observed = incident.observed
    findings = incident.findings
    templates = templates_of(observed)
    own_findings = {pod: incident.alone(observed.member(pod)) for pod in findings}
    proposed = [
        change_for(finding, observed.member(pod), templates)
        for pod, finding in own_findings.items()
        if not finding.is_symptom
    ]
    # A restored member has to load its data again. So it gets more time if a probe has killed it, even without a log.
    proposed += [
        time_to_start(finding, observed.member(pod), templates)
        for pod, finding in own_findings.items()
        if finding.cause is Cause.PROBE
        and finding.is_symptom
        and not is_etcd_log(Case(observed.member(pod), observed.now).log)
    ]
    changes = [change for change in proposed if change and not change.is_by_hand]
    own_repair = _repair_from_changes(
        [change for change in changes if not _renames_container(observed, change.edits)]
    )
    repair = _with_precautions(
        observed, _merged(observed, [own_repair]), findings, may_restart=_data_outlives_pods(observed)
    )
    return repair.model_copy(update={"down": [], "crashing": [], "restarted": [], "is_part_of_restore": True})


def decide_repair(observed: Observation, findings: Findings) -> RepairAndObstacle:
    """Return the repair, if any applies, and its first obstacle, if any. No repair applies during a replacement."""
    if observed.unfinished_replacement or observed.kept_stopped or not observed.container:
        return None, None
    parts = _partial_repairs(observed, findings)
    if renaming := next((part for part in parts if _renames_container(observed, part.edits)), None):
        serving = templates_of(observed).serving
        by_hand = (
            remedy_to_undo(observed, serving, why="")
            if serving
            else Remedy.of("roll the pod template back yourself")
        )
        return renaming, by_hand.because("no run can rename etcd's container")
    needed = _with_memory_of_members(observed, _merged(observed, parts))
    working = working_members(observed, killed_for_alarm(observed))
    why_kept = _why_working_pods_must_stay(observed, needed, working)
    may_restart = _data_outlives_pods(observed) and not why_kept
    repair = _with_precautions(observed, needed, findings, may_restart=may_restart)
    if not repair.sentence:
        return None, None
    if why_kept and _needs_restart_of_working(repair, working):
        return repair, remedy_to_undo(observed, working).because(why_kept)
    obstacles = chain(
        () if needed.together else _unknown_members(observed, repair),
        _dangers_of_defragmentation(observed, repair),
        _obstacles_to(observed, repair),
        _harms_of_pending_change(observed, repair, findings),
        _harms_of_restarts(observed, repair),
    )
    return repair, next(obstacles, None)


def _renames_container(observed: Observation, edits: Sequence[Edit]) -> bool:
    """Every step of a run finds etcd's container by one name."""
    path = ["spec", "containers", observed.container.name]
    return any(edit.path == path and edit.after is None for edit in edits)


def _unknown_members(observed: Observation, repair: Repair) -> Iterator[Remedy]:
    """Yield an obstacle if the members would restart at once only because some of them count as down."""
    is_together = repair.together or (repair.space and repair.space.together and repair.space.higher_quota)
    if is_together and (unknown := unasked(states_in(observed))):
        why = f"{enumerated(unknown)} may be serving, and the repair would restart all members at once"
        yield Remedy.of(f"find out why etcdctl gets no answer in {enumerated(unknown)}", why=why)


def _partial_repairs(observed: Observation, findings: Findings) -> list[Repair]:
    """Return a partial repair for each cause.

    The repair of a cluster that has never formed excludes all others. A template that no member has proved to work is
    rolled back only if nothing else is needed.
    """
    if formation := repair_to_form(observed):
        return [formation]
    if parts := [part for need in NEEDS if (part := need(observed, findings))]:
        return parts
    rollback = repair_of_unproved_template(observed, findings)
    return [rollback] if rollback else []


def _with_memory_of_members(observed: Observation, repair: Repair) -> Repair:
    """Give the pods that a repair creates the memory limit to which the members were resized."""
    changed = as_changed(observed, repair).stateful_set
    shortfall = shortfall_of(observed, changed.template)
    if not (shortfall and shortfall.is_resized and (repair.edits or repair.failed or repair.restarted)):
        return repair
    remedy = Remedy.of(shortfall.action, why=shortfall.evidence)
    return _merged(observed, [repair, Repair.of(remedy, edits=shortfall.edits(changed))])


def _data_outlives_pods(observed: Observation) -> bool:
    return not any(why_not_deleted(member, observed) for member in observed.members if member.status)


def _why_working_pods_must_stay(
    observed: Observation, repair: Repair, working: Sequence[MemberEvidence]
) -> str:
    """Return why the working members must not restart with the pod template; empty if they may.

    A new pod could get another release of etcd, or a template, a ConfigMap or a certificate authority with which no
    member has started yet. An untried change is accepted if the failed members try it first, or if the change is the
    purpose of the repair, as when a halted rollout is resumed.
    """
    stateful_set = observed.stateful_set
    only_finishes = is_halted(stateful_set) and not (repair.begins_with_restarts or repair.space)
    resumes_rollout = only_finishes and not former_strategy(stateful_set).partition
    if why := other_release(observed, working, repair.edits, upgrades=resumes_rollout):
        return why
    is_tried_by_failed = repair.failed and not (repair.restarted or repair.space)
    if is_tried_by_failed or repair_of_listener(observed):
        return ""
    if resumes_rollout:
        has_restarts = suspended_in(stateful_set) or any(
            is_outdated(pod, stateful_set) for pod in observed.pods.values()
        )
        shortfall = shortfall_of(observed, stateful_set.template)
        why = shortfall.evidence if shortfall and shortfall.is_resized else untried_input(observed, working)
        return why if has_restarts else ""
    if why := untried_change(observed, working, repair.edits, others=started_members(observed)):
        return why
    return "" if repair.together else untried_input(observed, working)


def _harms_of_pending_change(observed: Observation, repair: Repair, findings: Findings) -> Iterator[Remedy]:
    """Yield an obstacle for each pending change that is harmful although a member would start with the change.

    No trial reveals such a change: another data directory, or a quota below the size of the database.
    """
    for pod in repair.failed:
        has_run_with_data = pod in findings and findings[pod].cause in (Cause.OUT_OF_MEMORY, Cause.PROBE)
        if has_run_with_data and would_leave_data(observed, observed.member(pod), repair.edits):
            why = f"{pod} would start without its data"
            yield Remedy.of("revert the pod template's data directory or its mount", why=why)
    if not repair.space and is_lowered_below_size(as_changed(observed, repair)):
        yield Remedy.of("revert the pod template's quota, which is below the database's size")


def _harms_of_restarts(observed: Observation, repair: Repair) -> Iterator[Remedy]:
    """Yield an obstacle for each restart after which a member would be outside the cluster."""
    for check in check_restarts(observed, repair):
        if check.verdict is Verdict.REFUSE:
            yield remedy_of(check).because(f"a new pod would start with {check.name}", check.evidence)
    outdated = [name for name, pod in observed.pods.items() if has_other_revision(pod, observed.stateful_set)]
    for pod in pods_that_may_restart(repair, [member.name for member in observed.members], outdated):
        runs_hook = not repair.hook and pod not in repair.down and observed.member(pod).is_running
        if runs_hook and (harm := harm_of_own_hook(observed, pod)):
            yield WITHOUT_HOOK.because(f"the preStop hook of {pod} {harm}").then("diagnose again")


def check_restarts(observed: Observation, repair: Repair) -> list[Check]:
    """Check the options with which the pods of a repair start."""
    if not (repair.begins_with_restarts or repair.rolls_out):
        return []
    of_template = check_force_new_cluster(replace(as_changed(observed, repair), container=observed.container))
    template = edited_template(observed, repair.edits)
    restoring = [] if repair.has_no_data else check_restoring_init_containers(template)
    return [*(check_forcing_scripts(observed) or [of_template]), *restoring]


def pods_that_may_restart(repair: Repair, pods: Sequence[str], outdated: Sequence[str]) -> list[str]:
    """Return those of the members' pods that the repair may restart.

    If the quota may have to rise, all pods count: only the compaction shows that, and it cannot be rolled back.
    """
    changes_template = repair.edits or repair.suspended or repair.suspended_earlier
    due = {*repair.failed}
    if repair.together or has_spare_voter(len(pods), repair.down):
        due |= {*repair.restarted}
        if repair.rolls_out:
            due |= {*(pods if changes_template else outdated)}
    if repair.space and repair.space.higher_quota:
        due |= {*pods}
    return [pod for pod in pods if pod in due]


def _needs_restart_of_working(repair: Repair, working: Sequence[MemberEvidence]) -> bool:
    if any(member.name in (*repair.failed, *repair.restarted) for member in working):
        return True
    return not (repair.begins_with_restarts or repair.space)


def _repair_of_failed_members(observed: Observation, findings: Findings) -> Repair | None:
    """Return the changes that cure the failed members; None if a run can make no such change.

    Findings that another function of `NEEDS` cures are left out. *Idle* members need no change themselves, but
    restart too, so that no pod keeps the earlier template. They wait for peers in a back-off or without a pod, are
    stuck in their start script, or are still starting while there is no majority.
    """
    templates = templates_of(observed)
    killed = killed_for_alarm(observed)
    cured_elsewhere = []
    if killed or service.why_unresolved(observed, findings):
        cured_elsewhere.append(Cause.PROBE)
    if repair_of_authority(observed, findings):
        cured_elsewhere.append(Cause.CERTIFICATE)
    to_cure = {pod: finding for pod, finding in findings.items() if finding.cause not in cured_elsewhere}
    proposed = {pod: change_for(finding, observed.member(pod), templates) for pod, finding in to_cure.items()}
    changes = {pod: change for pod, change in proposed.items() if change and not change.is_by_hand}
    if renaming := [change for change in changes.values() if _renames_container(observed, change.edits)]:
        return _repair_from_changes(renaming[:1], failed=[*changes])
    waiting = [pod for pod, finding in to_cure.items() if finding.is_waiting]
    idle = [pod for pod in waiting if observed.member(pod).is_in_back_off or not observed.member(pod).pod]
    idle += [
        pod
        for pod in to_cure
        if pod not in (*changes, *idle) and _is_stuck_in_start_script(observed.member(pod), observed)
    ]
    if any(change.edits for change in changes.values()) and not observed.has_majority:
        starting = [
            pod for pod, finding in to_cure.items() if finding.cause is Cause.STARTING and pod not in idle
        ]
        idle += [pod for pod in starting if not why_not_deleted(observed.member(pod), observed)]
    return _repair_from_changes([*changes.values()], failed=[*changes, *idle]) if changes else None


def _is_stuck_in_start_script(member: MemberEvidence, observed: Observation) -> bool:
    """Whether a restarted container's start script has not reached etcd yet, and the pod may be deleted."""
    case = Case(member, observed.now)
    has_failed = member.container_status.restarts and not why_not_deleted(member, observed)
    return bool(has_failed and case.stage is PodStage.SILENT and case.has_only_script_log)


def _repair_of_oom_kills(observed: Observation, _: Findings) -> Repair | None:
    """Return the repair that gives more memory to members that serve, but were OOM-killed; None without a need."""
    doubted = [observed.member(doubt.pod) for doubt in doubts_about(observed)]
    killed = [
        member
        for member in doubted
        if member.container_status.last_termination.reason == "OOMKilled"
        and has_restarted_lately(member, observed.now)
    ]
    if not killed:
        return None
    change = more_memory(None, killed[0], templates_of(observed))
    return _repair_from_changes([change], restarted=[member.name for member in killed]) if change else None


def _repair_from_changes(changes: Sequence[Change], **pods: list[str]) -> Repair:
    """Return a repair that makes these changes. `pods` sets its lists of pods, such as `failed`."""
    edits = [edit for change in changes for edit in change.edits]
    return Repair.of(_in_words([change.remedy for change in changes]), edits=edits, **pods)


def _in_words(parts: Sequence[Remedy]) -> Remedy:
    return joined([part for part in parts if part.sentence] or [NOTHING.remedy])


def _repair_of_full_database(observed: Observation, findings: Findings) -> Repair | None:
    """Return the repair that makes room in a full database; None if there is no such repair.

    Members that a probe kills during the alarm get new pods, with two exceptions: a member with damaged data, which a
    new pod does not cure, and a member that serves again and would lose its data with its pod.
    """
    repair = repair_of_space(observed)
    damaged = [pod for pod, finding in findings.items() if finding.cause is Cause.DAMAGED_DATA]
    staying = [pod for pod in observed.following if why_not_deleted(observed.member(pod), observed)]
    if repair is None:
        return None
    failed = [pod for pod in repair.failed if pod not in (*damaged, *staying)]
    return repair.model_copy(update={"failed": failed})


def _repair_of_unfinished_rollout(observed: Observation, findings: Findings) -> Repair | None:
    """Return the repair that ends an earlier run's suspensions and halted rollout, once every member serves."""
    stateful_set = observed.stateful_set
    fields = ", ".join(edit.field for edit in suspended_in(stateful_set))
    clauses = [f"put back what a run has suspended ({fields})"] if fields else []
    if is_halted(stateful_set):
        clauses.append("finish the halted rollout, and restore updateStrategy")
    is_due = clauses and observed.has_majority and not findings
    return Repair.of(joined([*map(Remedy.of, clauses)])) if is_due else None


NEEDS: Sequence[Callable[[Observation, Findings], Repair | None]] = (
    service.repair_of_names,
    _repair_of_failed_members,
    _repair_of_oom_kills,
    repair_of_authority,
    lambda observed, _: repair_of_listener(observed),
    _repair_of_full_database,
    _repair_of_unfinished_rollout,
)
"""Each function returns the partial repair for one kind of cause, or None. Edits are applied in this order."""


def _merged(observed: Observation, parts: Sequence[Repair]) -> Repair:
    """Merge partial repairs into one repair, whose edits of the pod template are the net effect of all parts."""
    template = observed.stateful_set.template.json
    edits = [edit for part in parts for edit in part.edits]
    changed = applied(template, [edit for edit in edits if not edit.config_map])
    return Repair.of(
        _in_words([part.remedy for part in parts]),
        edits=[*differences(template, changed), *(edit for edit in edits if edit.config_map)],
        suspended=[edit for part in parts for edit in part.suspended],
        service=next((part.service for part in parts if part.service), {}),
        space=next((part.space for part in parts if part.space), None),
        failed=[*dict.fromkeys(pod for part in parts for pod in part.failed)],
        restarted=[*dict.fromkeys(pod for part in parts for pod in part.restarted)],
        together=any(part.together for part in parts),
    )


def _with_precautions(
    observed: Observation, repair: Repair, findings: Findings, *, may_restart: bool
) -> Repair:
    """Return the repair with the settings to suspend, the pods to restart, and whether they restart at once.

    `may_restart` says whether members that serve may be restarted to give them the new template.
    """
    stateful_set = observed.stateful_set
    space = repair.space
    hook_harm = "" if has_never_formed(observed) else harm_of_hook(observed)
    down = [pod for pod in findings if pod not in repair.failed]
    crashing = [
        pod for pod in down if _crashes_on_damaged_data(observed.member(pod), findings[pod], observed)
    ]

    # A probe that may kill members before the space is freed has to be suspended first, which takes restarts.
    probe_removals = _removals_of_killing_probes(observed, repair) if space and may_restart else []
    is_killed = bool(killed_for_alarm(observed))
    may_be_killed = bool(probe_removals) and (is_killed or observed.health.database_size > QUICKLY_FREED)
    begins_with_restarts = repair.begins_with_restarts or may_be_killed or not space

    # Members restart at once if the change has to reach them all, and a rolling restart is impossible.
    cannot_roll = not has_spare_voter(observed.voters, down) or bool(
        space and _probe_outruns_restarts(observed, hook_harm)
    )
    must_reach_all = bool(repair.restarted or is_killed or (probe_removals and begins_with_restarts))
    together = repair.together or (must_reach_all and cannot_roll)

    # A pod that may start without healthy peers must not have the option, so failed pods that have it are renewed.
    may_lack_peers = together or not has_healthy_peers(observed)
    suspended = _suspensions(observed, repair, probe_removals, hook=hook_harm, is_exposed=may_lack_peers)
    renewed = (
        pods_to_renew(observed) if may_lack_peers and begins_with_restarts and has_option(observed) else []
    )
    if space:
        # If space is freed without restarts, only the restarts for a higher quota need the suspensions.
        for_higher_quota = [] if begins_with_restarts else suspended
        space = space.model_copy(update={"suspended": for_higher_quota, "together": cannot_roll})

    if not repair.sentence and (suspended or renewed):
        repair = repair.described_by(ONLY_THE_OPTION)
    update = {
        "suspended": suspended if begins_with_restarts else [],
        "suspended_earlier": suspended_in(stateful_set),
        "space": space,
        "service": repair.service or service.correction_before_a_restart(observed),
        "down": down,
        "crashing": [] if hook_harm else crashing,
        "restarted": [*dict.fromkeys([*repair.restarted, *renewed])],
        "pod_uids": {name: pod.uid for name, pod in observed.pods.items()},
        "rolls_out": may_restart
        and not (_returns_to_serving(observed, repair, crashing) and not suspended)
        and bool(repair.edits or suspended or suspended_in(stateful_set) or former_strategy(stateful_set)),
        "together": together,
        "hook": hook_harm,
        "has_no_data": has_never_formed(observed),
    }
    return for_the_owner(observed, repair.model_copy(update=update))


def _returns_to_serving(observed: Observation, repair: Repair, crashing: Sequence[str]) -> bool:
    """Whether the repair only returns to a revision that members serve with, so that only the failed pods restart.

    A rollout that an earlier run has halted is still finished.
    """
    if repair.space or repair.restarted or suspended_in(observed.stateful_set):
        return False
    if not repair.edits or any(edit.config_map for edit in repair.edits):
        return False
    templates, edited = templates_of(observed), edited_template(observed, repair.edits)
    proven = [
        revision.name for revision in templates.proven if templates.serving and revision.template == edited
    ]
    due = [*crashing, *(member.name for member in templates.serving if is_halted(observed.stateful_set))]
    return bool(proven) and all(pod.revision in proven for name, pod in observed.pods.items() if name in due)


def _probe_outruns_restarts(observed: Observation, hook_harm: str) -> bool:
    """Whether a probe that fails during the alarm would kill members before a rolling restart has finished.

    With a harmful hook, or without a majority, only kills that were observed count: no pod is then deleted because of
    a prediction.
    """
    if hook_harm or not observed.has_majority:
        return bool(killed_for_alarm(observed))
    for member in observed.members:
        container = observed.stated_container(member)
        is_starting = member.container_status.has_passed_startup is False and container.startup_probe
        probe = probes.STARTUP if is_starting else probes.LIVENESS
        if probes.fails_during_alarm(container, probe) and (
            probes.seconds_of_failures(container, probe) < RESTART_SECONDS * observed.voters
        ):
            return True
    return False


def _crashes_on_damaged_data(member: MemberEvidence, finding: Finding, observed: Observation) -> bool:
    """Whether the member crashes on damaged data that outlives its pod, so that a new pod would crash, too."""
    has_crashed = member.container_status.restarts and not member.status
    return bool(has_crashed and finding.cause is Cause.DAMAGED_DATA and not why_not_deleted(member, observed))


def _suspensions(
    observed: Observation, repair: Repair, probe_removals: list[Edit], *, hook: str, is_exposed: bool
) -> list[Edit]:
    """Return the edits that turn settings off during the repair: probes, the option, and a harmful hook.

    `is_exposed` means that a pod may start without enough healthy peers. `hook` describes the harmful hook, if any.
    That hook is suspended only along with another setting, because the restarts that end the suspension would run the
    hook again.
    """
    changed = as_changed(observed, repair)
    template = changed.stateful_set.template
    name = observed.container.name
    suspended = [*repair.suspended, *probe_removals]
    # An edit of the environment, such as a rollback of the template, may turn the option on.
    sets_variables = any("env" in edit.path or "envFrom" in edit.path for edit in repair.edits)
    if is_exposed and (has_option(observed) or (sets_variables and has_option(changed))):
        suspended += turning_off(template, observed.container)
    if suspended and hook and observed.has_majority:
        suspended += setting(template.json, ["spec", "containers", name, "lifecycle", "preStop"], None)
    return suspended


def for_the_owner(observed: Observation, repair: Repair) -> Repair:
    """Return the repair with advice on what to change in the StatefulSet's source, such as Helm values or Git.

    Otherwise the tool that applies the StatefulSet would revert the repair's edits.
    """
    stateful_set = observed.stateful_set
    container = observed.container
    space = repair.space
    clauses = [what_makes_it_last(stateful_set, container, repair.edits, "the change")]
    service_changes = service_to_commit(stateful_set, repair.service)
    if space:
        clauses.append(what_makes_it_last(stateful_set, container, space.edits, "a higher quota"))
        space = space.model_copy(
            update={
                "to_commit": what_to_commit(stateful_set, container, [*repair.edits, *space.edits])
                + service_changes
            }
        )
    to_commit = what_to_commit(stateful_set, container, repair.edits) + service_changes
    return repair.model_copy(
        update={"owner": [*filter(None, clauses)], "to_commit": to_commit, "space": space}
    )


def has_spare_voter(voters: int, down: Sequence[str]) -> bool:
    """Whether one more voter may stop while the voters in `down` do not serve.

    The quorum has to remain, except in a cluster of one or two voters, where every restart interrupts the service.
    """
    return voters <= 2 or voters - len(down) > quorum(voters)


def _removals_of_killing_probes(observed: Observation, repair: Repair) -> list[Edit]:
    """Return the edits that remove the liveness and startup probes that fail during the alarm."""
    container = as_changed(observed, repair).container
    path = ["spec", "containers", container.name]
    killing = [
        probe for probe in (probes.LIVENESS, probes.STARTUP) if probes.fails_during_alarm(container, probe)
    ]
    return [Edit(path=[*path, probe], before=container.probe(probe).json) for probe in killing]


def _obstacles_to(observed: Observation, repair: Repair) -> Iterator[Remedy]:
    """Yield each reason why the repair's edits or restarts are unsafe. A repair that only frees space has none."""
    if repair.space and not (repair.begins_with_restarts or repair.suspended_earlier):
        return
    stateful_set = observed.stateful_set
    shape, _ = recognise(stateful_set, observed.container)
    if shape.own_remedy and (repair.edits or repair.suspended):
        why = f"{shape.name} manages the StatefulSet, and would undo an edit"
        yield Remedy.of(f"make the change through {shape.name}", why=why)
    if wrong_password(observed) and any(VARIABLE in edit.field for edit in repair.to_put_back):
        why = f"with a wrong password no peer counts as healthy, and {DELETES}"
        yield Remedy.of(f"keep {VARIABLE} off until root's password is right", why=why)
    outdated = [
        name
        for name, pod in observed.pods.items()
        if is_outdated(pod, stateful_set) and name not in repair.down
    ]
    to_restart = [*repair.failed, *repair.restarted] or outdated
    existing = [pod for pod in observed.pods if pod in to_restart]
    for member in observed.members:
        would_be_deleted = member.name in existing and not (member.is_only_ready or repair.has_no_data)
        if would_be_deleted and (why := why_not_deleted(member, observed)):
            yield _without_deletion(observed, repair, member.name, existing).because(
                f"no run deletes {member.name}, because {why}"
            )
    if why := why_members_would_not_return(observed, repair):
        yield Remedy.of(BY_NO_RUN, why=why)
    if repair.hook and repair.together and observed.has_majority and not killed_for_alarm(observed):
        why = f"all members would have to restart at once, and their preStop hook {repair.hook}"
        yield Remedy.of(BY_NO_RUN, why=why)


def _without_deletion(observed: Observation, repair: Repair, pod: str, to_restart: Sequence[str]) -> Remedy:
    """Return the way out if a pod of the repair may not be deleted. Beside a majority, that is a new member."""
    if observed.has_majority and pod in observed.following:
        move = ours("start", user_cluster=observed.namespace, stateful_set=observed.name, replica=pod)
        return Remedy.of(["replace one member at a time instead, beginning with ", move])
    edits = (
        f"{', and '.join(step.text for step in repair.remedy.advice.steps)} under updateStrategy OnDelete, "
        if repair.edits
        else ""
    )
    question = Remedy.of(
        f"decide whether you need the data of {pod if observed.has_majority else 'the pods'}"
    )
    if observed.has_majority:
        return question.otherwise(f"if you do not, {edits}remove its member with etcdctl, and diagnose again")
    deletion = kubectl(observed.namespace, "delete", "pod", *to_restart)
    return question.otherwise(
        "if you do, copy member/snap/db out of a pod, and recover with --from-snapshot FILE"
    ).otherwise([f"only if you can give up that data, {edits}run ", deletion])


def _dangers_of_defragmentation(observed: Observation, repair: Repair) -> Iterator[Remedy]:
    """Yield an obstacle for each member that has to be defragmented, and that the defragmentation would endanger.

    A member that restarts first is judged by the changed template, and any other member by its present container.
    """
    if not (space := repair.space):
        return
    if has_corrupt_alarm(observed.following.values()):
        why = "a repair of the full database would disarm the alarm CORRUPT, too"
        yield Remedy.of("first find out why the alarm CORRUPT was raised", why=why)
    with_suspensions = repair.model_copy(update={"edits": [*repair.edits, *repair.suspended]})
    restarts_first = repair.begins_with_restarts and repair.rolls_out
    for pod, status in observed.following.items():
        member = observed.member(pod)
        container = (
            as_changed(observed, with_suspensions).container
            if restarts_first
            else observed.stated_container(member)
        )
        if not is_only_cure(status, space):
            continue
        if danger := danger_to(container, bytes_to_copy(*observed.following.values())):
            arguments = compaction(*observed.following.values())
            command = in_pod(observed, pod, arguments) if works_in_pod(observed) else None
            remedy = remedy_for_danger(space, command)
            yield remedy.because(f"do not defragment {pod}, because {danger}")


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
