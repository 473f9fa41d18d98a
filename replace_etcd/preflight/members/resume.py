"""Preflight: finds where to resume an interrupted replacement, or a runbook that a person left half done.

The state of the cluster determines where the run continues. The record adds what that state cannot show: the original
flag, update strategy and PodDisruptionBudget. The run begins with the phase

- `protecting` if the failed member is still listed,
- `cleaning` if the failed member is removed, and no member has its name or one of its peer URLs,
- `adding` if the new member is listed, but is not a started voter,
- `restoring` if the new member is a started voter.
"""

import re
import shlex

from replace_etcd.cluster import Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.held_pod import has_finalizer, is_held
from replace_etcd.kubernetes.shapes.flag_in_config_map import copied_from, is_in_config_map
from replace_etcd.kubernetes.shapes.known_shapes import expects_entrypoint
from replace_etcd.kubernetes.shapes.pod_template import container_in, flag_text_in
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import BEFORE_THE_EDIT, PAST_THE_REMOVAL, Phase
from replace_etcd.models.plan import Member, Resume
from replace_etcd.models.record import Record
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.members.membership import listed_by_template
from replace_etcd.preflight.state import PreflightState
from replace_etcd.temporal.runs import Chain

NAME = "no other replacement"
_INITIAL_CLUSTER = re.compile(r"--?initial-cluster[= ][^\s'\"]+")
AFTER_THE_REMOVAL = tuple(phase for phase in PAST_THE_REMOVAL if phase is not Phase.REMOVING)
AFTER_ADDING = (Phase.ADDING, Phase.REJOINING, Phase.RESTORING, Phase.VERIFYING)
BY_HAND = (
    "follow the instructions in its key what-to-do-by-hand.txt, or, if that Temporal is gone for good, start with"
    " take_over and a reason"
)


def check_record(state: PreflightState, found: tuple[Record, Chain] | None) -> None:
    """Check whether the record of another replacement exists, and whether this run may take it over."""
    name, findings = state.tools.settings.record, state.findings
    if found is None:
        findings.ok(NAME, "no replacement has a record in this namespace")
        return
    record, chain = found
    status = record.outcome.value if record.outcome else "under way"
    evidence = f"{record.workflow_id}: {record.phase.value}, {status}"
    if record.held_by:
        evidence += f", by {record.held_by} in local mode"
    if record.taken_by_hand:
        evidence = f"{record.taken_by_hand} has taken over {record.workflow_id} and continues by hand"
        give = kubectl_commands.patch(
            state.namespace, "configmap", name, {"data": {"taken-over-by-hand": None}}
        )
        sentence = "wait until it is finished, or give the record back"
        findings.refuse(NAME, evidence, WayOut(sentence=sentence, commands=[give]))
    elif _is_own_unused_record(state, record):
        findings.ok(NAME, "the record belongs to this run")
    elif chain is Chain.CLOSED:
        state.record = record
        findings.warn(NAME, f"{evidence}; its run has ended, and this run continues it")
    elif state.request.dry_run:
        findings.warn(NAME, evidence, "a plan changes nothing; a replacement would be refused")
    elif chain is Chain.UNKNOWN and state.request.take_over:
        state.record = record
        findings.warn(NAME, f"{evidence}; taken over: {state.request.take_over}")
    elif chain is Chain.UNKNOWN and record.held_by:
        way_out = WayOut(
            sentence=f"ask {record.held_by} to finish or abort it: the same command continues it on that machine."
            " If that machine is gone for good, take the record over",
            commands=[shlex.join(["replace-etcd", "take-over", state.namespace, "--reason", "WHY"])],
            afterwards="then start again",
        )
        findings.refuse(NAME, evidence, way_out)
    elif chain is Chain.UNKNOWN:
        findings.refuse(NAME, f"{evidence}; its Temporal cannot be asked", BY_HAND)
    else:
        cancel = shlex.join(["temporal", "workflow", "cancel", "--workflow-id", record.workflow_id])
        way_out = WayOut(sentence=f"wait for {record.workflow_id}, or stop it", commands=[cancel])
        findings.refuse(NAME, evidence, way_out)


def _is_own_unused_record(state: PreflightState, record: Record) -> bool:
    """Whether this run created the record, and has not edited anything yet.

    After an edit, even this run's own record is treated as one to resume, because only the record has the original
    state. That happens when the preflight runs again after a removal was sent but never applied.
    """
    begun_here = state.run_id == record.run_id == record.first_run_id and not record.previous_run_ids
    return begun_here and record.furthest in BEFORE_THE_EDIT


def original_flag(state: PreflightState) -> FlagPlace:
    """Return `--initial-cluster-state` as it was before any edit, from the record or from the survivors' pods."""
    flag, target = state.flag, state.begun
    if not state.joining.edits_flag or state.in_place:
        return flag
    if target is not None and flag.original in (target.flag.original, target.flag.existing):
        return target.flag.model_copy(update={"lifecycles": target.flag.lifecycles | flag.lifecycles})
    if is_in_config_map(flag):
        name = copied_from(state.config_maps.found.get(flag.original))
        return flag.model_copy(update={"original": name or flag.original})
    answering = [pod for name, pod in state.pods.items() if name in state.statuses]
    in_pods = {flag_text_in(pod, state.container) for pod in answering}
    if flag.original == flag.existing and len(in_pods) == 1 and flag.existing not in in_pods:
        return flag.model_copy(update={"original": in_pods.pop()})
    return flag


def is_half_done(state: PreflightState) -> bool:
    """Whether a replacement was begun: a record exists, or the template has `existing` and the survivors do not."""
    is_held = any(map(has_finalizer, state.pods.values()))
    return state.record is not None or is_held or original_flag(state).original != state.flag.original


def only_the_flag_differs(state: PreflightState, pod: Object) -> bool:
    """Whether the pod differs from the template only in initial-cluster flags, which a member with data ignores."""
    mine = container_in(pod["spec"], state.container)
    theirs = container_in(state.stateful_set["spec"]["template"]["spec"], state.container)
    flag = original_flag(state)
    return all(
        _without_state(mine.get(field), flag) == _without_state(theirs.get(field), flag)
        for field in ("image", "command", "args", "env")
    )


def _without_state(value: object, flag: FlagPlace) -> str:
    text = str(value)
    if is_in_config_map(flag):
        text = text.replace(repr(flag.existing), repr(flag.original))
    return _INITIAL_CLUSTER.sub("", text).replace("existing", "new")


def resume_from_removed(state: PreflightState, silent: list[str]) -> bool:
    """Resume at `cleaning` if exactly one pod does not answer and its member is removed; return whether that is so."""
    answered = {status.member_id for status in state.statuses.values()}
    others = {member.id for member in state.members} - {each.member_id for each in state.other_members}
    if len(silent) != 1 or len(others) != state.voters - 1 or others != answered:
        return False
    state.replica = silent[0]
    state.failed_member = _removed_member(state)
    _resume(state, Phase.CLEANING, f"the member of {silent[0]} is removed, and no new one was added")
    return True


def resume_with_silent_member(state: PreflightState, failed: Member) -> None:
    """Decide where to resume if a listed member does not answer: it is the failed member, or the new member."""
    record = state.record
    is_new = record is not None and record.furthest in AFTER_ADDING and _was_added(failed, record)
    if is_new and (failed.started or state.volume_is_lost or not _has_started_wrongly(state)):
        if state.volume_is_lost:
            why = f"the new member {failed.id} is lost with its node, and is replaced too"
            _resume(state, Phase.PROTECTING, why)
        elif failed.started and not failed.learner:
            why = f"the new member {failed.id} was a voter, but its pod does not answer yet"
            _resume(state, Phase.RESTORING, why)
        else:
            _resume(state, Phase.ADDING, f"the new member {failed.id} was added, but has not joined yet")
    elif not failed.started and (record is None or failed.id != record.member_id) and _may_be_kept(state):
        # This member has no data yet, so it need not be removed: only the old data directory has to be emptied.
        state.added_member_id = failed.id
        state.failed_member = _removed_member(state).model_copy(update={"peer_urls": failed.peer_urls})
        kind = "learner" if failed.learner else "member"
        why = f"{kind} {failed.id} was added for {state.replica} and never started; it is kept"
        _resume(state, Phase.CLEANING, why)
    elif not failed.started:
        why = f"member {failed.id} was added but never started; it is replaced again"
        _resume(state, Phase.PROTECTING, why)
    elif is_half_done(state):
        _resume(state, Phase.PROTECTING, f"member {failed.id} is not removed yet")


def _has_started_wrongly(state: PreflightState) -> bool:
    """Whether the replica's pod may have written to the emptied volume, as a member other than the added one."""
    if state.runs_learner:
        return not is_held(state.pods[state.replica])
    has_other_id = state.cause in (Cause.REMOVED, Cause.OTHER_CLUSTER)
    return state.joining.workflow_adds_member and has_other_id and _may_be_kept(state)


def _may_be_kept(state: PreflightState) -> bool:
    """Whether the pod can start as a member that is listed already: start scripts that add the member cannot."""
    return state.runs_learner or not expects_entrypoint(state.stateful_set, state.etcd_container)


def _was_added(member: Member, record: Record) -> bool:
    """Whether this is the new member. The record lacks the new member's ID if `member add` gave no answer."""
    if record.new_member_id is None:
        return member.id != record.member_id
    return member.id == record.new_member_id


def _follows_a_removal(record: Record) -> bool:
    """Whether the record's replacement has already removed a member, so that the next removal is a second one."""
    # A worker of an earlier release does not write `follows_earlier_removal`.
    if record.new_member_id == record.member_id:
        return True
    known = record.target is not None and record.target.follows_earlier_removal
    return record.furthest in AFTER_THE_REMOVAL or (record.furthest is Phase.REMOVING and known)


def resume_with_all_answering(state: PreflightState) -> bool:
    """Resume if every pod answers, but the new member is a learner or the edits are not restored; else False."""
    learners = [member for member in state.members if member.learner]
    pods = {status.member_id: pod for pod, status in state.statuses.items()}
    record = state.record
    if len(learners) == 1 and learners[0].id in pods:
        state.failed_member, state.replica = learners[0], pods[learners[0].id]
        _resume(state, Phase.ADDING, f"the new member {learners[0].id} is a learner")
        return True
    if learners or record is None or record.furthest not in PAST_THE_REMOVAL:
        return False
    status = state.statuses.get(record.replica)
    member = next((m for m in state.members if status and m.id == status.member_id), None)
    if member is None or (record.furthest is Phase.REMOVING and member.id == record.member_id):
        return False
    state.failed_member, state.replica = member, record.replica
    _resume(state, Phase.RESTORING, f"the new member {member.id} is a voter")
    return True


def _resume(state: PreflightState, step: Phase, why: str) -> None:
    record = state.record
    state.follows_earlier_removal = (
        step is Phase.PROTECTING and record is not None and _follows_a_removal(record)
    )
    state.resume = Resume(
        step=step,
        why=why,
        backup=record.backup if record else None,
        new_member_id=state.failed_member.id if step in (Phase.ADDING, Phase.RESTORING) else None,
        previous_run_ids=[record.first_run_id, *record.previous_run_ids] if record else [],
    )
    state.findings.warn("resume", f"resume from {step.value}: {why}")


def _removed_member(state: PreflightState) -> Member:
    """Return the removed member as the record describes it, or else as the options in the pod template do."""
    if target := state.begun_for(state.replica):
        return Member(
            id=target.member_id,
            name=target.member_name,
            peer_urls=target.peer_urls,
            client_urls=target.client_urls,
        )
    return listed_by_template(state)
