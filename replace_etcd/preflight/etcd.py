"""Preflight: observes the etcd, and checks that a majority serves and that exactly one member has failed."""

from contextlib import suppress
from dataclasses import replace
from functools import partial

from replace_etcd.cluster import POD
from replace_etcd.diagnosis.judge import NO_LEADER, diagnose
from replace_etcd.diagnosis.membership import after_pods_left, pods_that_left, recovery_adds_members
from replace_etcd.diagnosis.remedies import REMEDIES, way_to_ask, way_to_create
from replace_etcd.errors import CommandFailed, NotYet
from replace_etcd.etcd.command_results import CommandOutcome, denial_in
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.files import has_known_scripts
from replace_etcd.observation.observe import WaitLimits, observe
from replace_etcd.observation.value import MemberEvidence, Observation
from replace_etcd.preflight.credentials.certificates import check_certificates
from replace_etcd.preflight.members.cause import NAME as CAUSE
from replace_etcd.preflight.members.failed_member import describe_members, find_failed_member
from replace_etcd.preflight.members.joining import check_member_names
from replace_etcd.preflight.members.membership import check_initial_cluster
from replace_etcd.preflight.members.old_data import check_decision, with_decision
from replace_etcd.preflight.members_left import refuse_members_left
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.trial_client import start_trial_client
from replace_etcd.runtime.gather import gather
from replace_etcd.step import report_progress

LIMITS = WaitLimits(answer=5, slow_answer=10.0, election=15.0, start=25.0, defragmentation=45.0, pause=0.5)
"""An election takes one or two seconds. The kubelet pauses 10 s, then 20 s, before it restarts a container."""
CREATED_SECONDS = 10.0
"""How long to wait for a missing pod. It may just have been deleted, or its creation may just have been unblocked."""
ACCESS = "access to etcd"
TOO_SLOW = (
    "the members answer too slowly, but may still have a quorum: check the load and the disks of their nodes"
)


async def check_etcd(state: PreflightState) -> None:
    """Observe the etcd, and identify the one member to replace."""
    await gather(*(_wait_for_pod(state, each.name) for each in state.objects.members if each.pod is None))
    patience = partial(_patience, is_resumed=state.record is not None)
    as_root = partial(start_trial_client, state)
    observed = await observe(state.tools, state.objects, LIMITS, patience=patience, as_root=as_root)
    await check_members(state, observed)


async def check_members(state: PreflightState, observed: Observation) -> None:
    """Refuse unless a majority serves; then find the failed member, and where an earlier run has stopped."""
    observed = with_decision(state, observed)
    state.adopt(observed)
    state.statuses, diagnosis = observed.following, diagnose(observed)
    check_certificates(state, observed)
    if not state.findings.may_go_on and diagnosis.cure is not Cure.RESTORE:  # nobody can ask as root
        return
    if _refuse_locked_database(state, observed):
        return
    if left := pods_that_left(observed, state.statuses):
        voters = [pod for pod in state.statuses if pod not in left]
        is_by_hand = not recovery_adds_members(state.stateful_set, state.etcd_container)
        is_known = is_by_hand and await has_known_scripts(state.tools, state.objects, voters)
        refuse_members_left(state, left, has_known_scripts=is_known)
    else:
        _check_majority(state, observed, diagnosis)


def _check_majority(state: PreflightState, observed: Observation, diagnosis: EtcdDiagnosis) -> None:
    if len(state.statuses) < observed.quorum:
        state.findings.refuse(*_why_no_majority(state, observed, diagnosis), fatal=True)
        return
    _report_access(state, observed)
    if not _check_member_list(state, observed) or _refuse_missing_pods(state, observed, diagnosis):
        return
    if diagnosis.way_out and not diagnosis.failed and state.record is None:  # such as a NOSPACE alarm
        state.findings.refuse(CAUSE, diagnosis.summary, state.advice)
    # A member that is outside the majority, or has different data, counts like a member that does not answer.
    different = {member.pod for member in diagnosis.failed if member.cause is Cause.DIFFERENT_DATA}
    state.statuses = {pod: status for pod, status in state.statuses.items() if pod not in different}
    if not check_decision(state, diagnosis):
        return
    outsiders = {pod: each for pod, each in observed.statuses.items() if pod not in state.statuses}
    wrong = {pod: CommandOutcome(value=each) for pod, each in outsiders.items()}
    health = ClusterHealth(state.statuses, observed.health.silent | wrong)
    if state.request.new_volume and state.record is not None and len(health.silent) == 1:
        state.volume_is_lost = observed.member(*health.silent).is_volume_lost
    if not find_failed_member(state, health):
        check_member_names(state)
        return
    check_initial_cluster(state)


async def _wait_for_pod(state: PreflightState, name: str) -> None:
    """A trial: whether the StatefulSet creates the missing pod."""
    report_progress(f"waiting until the StatefulSet has created pod {name}")
    with suppress(NotYet):
        cluster = state.tools.cluster
        if pod := await cluster.wait_for(POD, name, state.namespace, bool, seconds=CREATED_SECONDS):
            state.pods[name] = pod


def _patience(observed: Observation, limits: WaitLimits, *, is_resumed: bool) -> float:
    """Return for how long further queries may change the diagnosis, and report what is awaited.

    A resumed run does not wait for the failed replica, because the replacement itself stopped or started its pod.
    """
    diagnosis = diagnose(observed)
    if observed.locked:
        locked = f"{', '.join(observed.locked)}, whose database a defragmentation has locked"
        waits = [(limits.defragmentation, locked)]
    elif not observed.has_majority:
        may_answer = any(each.is_running and each.answer and not each.status for each in observed.members)
        is_denied = observed.health.denied and diagnosis.cure is Cure.UNKNOWN
        seconds = limits.start if may_answer else limits.election
        waits = [] if is_denied else [(seconds, "a majority that follows one leader")]
    elif replace(observed.health, statuses=observed.following).leader is None:
        waits = [(limits.election, "an election")]
    else:
        failed = [] if is_resumed else diagnosis.failed
        waits = [
            (_until_conclusive(one, observed.member(one.pod), limits), f"a change: {one}") for one in failed
        ]
    seconds, awaited = max(waits, default=(0.0, ""))
    if seconds:
        report_progress(f"waiting for {awaited}")
    return seconds


def _until_conclusive(failed: MemberDiagnosis, member: MemberEvidence, limits: WaitLimits) -> float:
    """Return for how many seconds the diagnosis of one member may still change by itself."""
    if failed.cause.cure is Cure.WAIT:
        return limits.start
    # A leader that has just been cut off reports itself as the leader until its election timeout expires.
    may_step_down = member.status is not None and failed.cause in (Cause.OTHER_CLUSTER, Cause.NEWER_DATA)
    if member.is_running and failed.cause.cure is Cure.REPAIR and not may_step_down:
        return limits.election
    # These causes are inferred from missing log lines, which a container that has just started may still write.
    may_log_more = failed.cause in (Cause.CONTAINER, Cause.UNKNOWN_ERROR)
    return limits.election / 3 if may_step_down or may_log_more else 0.0


def _refuse_locked_database(state: PreflightState, observed: Observation) -> bool:
    if not observed.locked:
        state.findings.ok("defragmentation", "no member is defragmenting")
        return False
    evidence = (
        f"{', '.join(observed.locked)} answers `member list` but not `endpoint status`: its database is locked,"
        " as during a defragmentation"
    )
    state.findings.refuse("defragmentation", evidence, REMEDIES[Cause.BUSY], fatal=True)
    return True


def _why_no_majority(
    state: PreflightState, observed: Observation, diagnosis: EtcdDiagnosis
) -> tuple[str, str, WayOut | str]:
    """Return the refusal. It reports a lost quorum only if the members were asked, and have not answered."""
    health = observed.health
    evidence = f"{len(health.statuses)} of {observed.voters} members answer"
    if diagnosis.cure is Cure.REPAIR:  # expired certificates, a cluster that never formed, or a scale-down
        return CAUSE, diagnosis.summary, state.advice
    if diagnosis.cure is Cure.RESTORE and len(health.statuses) >= observed.quorum:
        return "leader", _without_leader(observed), state.advice
    if diagnosis.cure is Cure.RESTORE:
        silent = {pod: each for pod, each in health.silent.items() if not each.is_denied}
        down = replace(health, silent=silent)
        evidence = f"{len(health.statuses) + len(health.denied)} of {observed.voters} members answer"
        evidence += f", so the quorum is lost; no answer from {down.why_silent or 'the missing pods'}"
        return "exactly one failed member", evidence, state.advice
    if not_asked := {m.name: m.answer.words for m in observed.members if m.answer and m.could_not_be_asked}:
        said = list(dict.fromkeys(not_asked.values()))
        evidence += f"; {', '.join(not_asked)} could not be asked: {'; '.join(said)}"
        return ACCESS, evidence, way_to_ask(said)
    evidence += f" and follow {health.followed}, which gives no status: {health.why_silent}"
    return ACCESS, evidence, TOO_SLOW


def _without_leader(observed: Observation) -> str:
    return (
        f"{len(observed.statuses)} of {observed.voters} members answer and follow {observed.health.followed}, so the"
        " member list cannot be read; either the leader election is failing, or an added member has not started and"
        " counts toward the quorum"
    )


def _report_access(state: PreflightState, observed: Observation) -> None:
    if access := observed.etcdctl:
        files = "without TLS" if access.endpoint.startswith("http://") else access.cert
        if access.skips_verification:
            files = "with a server certificate that cannot be verified (--auto-tls)"
        cleared = f"; variables unset: {', '.join(access.clear)}" if access.clear else ""
        endpoint = "each pod's ETCDCTL_ENDPOINTS" if access.has_fixed_endpoint else access.endpoint
        state.findings.ok(ACCESS, f"etcdctl at {endpoint}, {files}{cleared}")


def _check_member_list(state: PreflightState, observed: Observation) -> bool:
    """Return whether the voters have listed the members, and every member has a pod."""
    error, findings = observed.majority.why_no_members, state.findings
    if isinstance(error, CommandFailed) and denial_in(str(error)):
        findings.refuse("authentication", str(error), way_to_ask([str(error)]), fatal=True)
    elif isinstance(error, CommandFailed) and ClusterHealth(state.statuses).leader is None:
        findings.refuse("leader", _without_leader(observed), NO_LEADER, fatal=True)  # the list needs a quorum
    elif error:
        raise error
    elif observed.members_without_pod:
        findings.refuse("every member has a pod", *after_pods_left(observed), fatal=True)
    else:
        way_out = "wait until all survivors report the same member list"
        findings.judge("member list", observed.majority.is_agreed, describe_members(state.members), way_out)
    return findings.may_go_on


def _refuse_missing_pods(state: PreflightState, observed: Observation, diagnosis: EtcdDiagnosis) -> bool:
    """A member must not be removed while its pod is missing."""
    if missing := [each.name for each in observed.members if each.pod is None]:
        evidence = "; ".join(str(diagnosis.of(pod)) for pod in missing)
        way_out = way_to_create(state.namespace, missing[0]).model_copy(
            update={"afterwards": "then start again"}
        )
        state.findings.refuse("every replica has a pod", evidence, way_out, fatal=True)
    return bool(missing)
