"""Preflight: confirms with etcd that exactly one member has failed, and that the survivors tolerate its removal."""

import time
from dataclasses import replace

from replace_etcd.diagnosis.collect import ask_majority
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.majority import largest_group_with_leader
from replace_etcd.diagnosis.remedies import REMEDIES
from replace_etcd.errors import CommandFailed
from replace_etcd.etcd.command_results import CommandOutcome, denial_in
from replace_etcd.etcd.etcdctl import ALARM_LIST, MEMBER_LIST, USER_LIST, MemberStatus
from replace_etcd.etcd.health import ClusterHealth, prefetch_with_hashes
from replace_etcd.etcd.survivors import LAST_PROBE_SECONDS, PROBE_SECONDS, Survivors, container_runs
from replace_etcd.kubernetes.shapes.etcdctl_access import accesses
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.preflight.credentials.certificates import check_certificates
from replace_etcd.preflight.credentials.etcd_access import refuse_without_leader, require_majority, way_out
from replace_etcd.preflight.members.cause import (
    check_cause,
    refuse_if_majority_is_kept_apart,
    refuse_if_no_member_is_the_cause,
)
from replace_etcd.preflight.members.examination import Examination, WaitLimits, examine
from replace_etcd.preflight.members.failed_member import describe_members, find_failed_member
from replace_etcd.preflight.members.joining import check_member_names
from replace_etcd.preflight.members.membership import check_initial_cluster
from replace_etcd.preflight.members.recent_starts import check_starts
from replace_etcd.preflight.members.survivors import (
    check_alarms,
    check_hashes,
    check_snapshot,
    check_statuses,
    may_administer,
)
from replace_etcd.preflight.members.version import check_etcd_version
from replace_etcd.preflight.members_left import refuse_if_members_left
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.stateful_set.missing_pods import refuse_missing_pods, wait_for_missing_pods
from replace_etcd.preflight.storage.new_volume import is_volume_lost
from replace_etcd.preflight.trial_client import start_trial_client
from replace_etcd.runtime.gather import gather

ANSWER_SECONDS = 5
SLOW_ANSWER_SECONDS = 10.0
ELECTION_SECONDS = 15.0  # an election takes one to two election time-outs, 1 s each by default
START_SECONDS = 25.0  # the kubelet pauses 10 s, then 20 s, before it restarts a container
DEFRAGMENTATION_SECONDS = 45.0
ASK_AGAIN_SECONDS = 0.5
SILENT = "the failed member is silent"


async def check_etcd(state: PreflightState) -> None:
    """Query every member, diagnose the cluster, and identify the one member to replace."""
    await wait_for_missing_pods(state)
    limits = WaitLimits(
        ANSWER_SECONDS,
        SLOW_ANSWER_SECONDS,
        ELECTION_SECONDS,
        START_SECONDS,
        DEFRAGMENTATION_SECONDS,
        ASK_AGAIN_SECONDS,
    )
    state.etcdctl, *_ = accesses(state.etcd_container, state.tools.settings, state.namespace)
    certificates, found = await gather(
        check_certificates(state),
        examine(state, limits, is_resumed=state.record is not None, on_denial=start_trial_client),
    )
    evidence = replace(found.evidence, certificates=certificates)
    state.evidence, state.diagnosis = evidence, diagnose(evidence)
    state.statuses = largest_group_with_leader(found.health.statuses)
    if not state.findings.may_go_on and state.diagnosis.cure is not Cure.RESTORE:  # nobody can ask as root
        return
    if (
        _refuse_locked_database(state, found)
        or await refuse_if_members_left(state)
        or refuse_if_majority_is_kept_apart(state)
        or not await require_majority(state, found.health)
        or not await _list_members(state)
    ):
        return
    view = await ask_majority(state.etcd or Survivors(state.tools), state, _voter_pods(state), state.members)
    state.evidence = replace(evidence, majority=view)
    state.diagnosis = diagnose(state.evidence)
    if await refuse_missing_pods(state):
        return
    health = _without_wrong_members(state, found.health)
    refuse_if_no_member_is_the_cause(state)
    state.volume_is_lost = await is_volume_lost(state, health.silent)
    if not find_failed_member(state, health):
        check_member_names(state)
        return
    check_initial_cluster(state)
    if not state.is_removed:
        check_starts(state)


def _refuse_locked_database(state: PreflightState, found: Examination) -> bool:
    if not found.locked:
        state.findings.ok("defragmentation", "no member is defragmenting")
        return False
    evidence = (
        f"{', '.join(found.locked)} answers `member list` but not `endpoint status`: its database is locked, as during"
        " a defragmentation"
    )
    state.findings.refuse("defragmentation", evidence, REMEDIES[Cause.BUSY], fatal=True)
    return True


def _voter_pods(state: PreflightState) -> list[str]:
    """Return the pods of the majority's voters. Learners are left out, because they do not serve `member list`."""
    return [pod for pod, status in state.statuses.items() if not status.learner]


async def _list_members(state: PreflightState) -> bool:
    """Read the member list from each voter, and return whether that succeeded.

    The same exec also runs the commands whose results later checks need.
    """
    voting = _voter_pods(state)
    questions = {pod: [MEMBER_LIST] for pod in voting}
    questions[voting[0]] += [ALARM_LIST, USER_LIST]
    etcd = state.etcd = await prefetch_with_hashes(Survivors(state.tools), state, questions)
    try:
        lists = await gather(*(etcd.members_by(state, pod) for pod in voting))
    except CommandFailed as error:
        health = ClusterHealth(state.statuses)
        if denial_in(str(error)):
            state.findings.refuse("authentication", str(error), way_out([str(error)]), fatal=True)
            return False
        if health.leader is None:  # `member list` needs a quorum of all listed members
            refuse_without_leader(state, health)
            return False
        raise
    state.members = lists[0]
    agreed = all(members == state.members for members in lists)
    state.findings.judge(
        "member list",
        agreed,
        describe_members(state.members),
        "wait until all survivors report the same member list",
    )
    return True


def _without_wrong_members(state: PreflightState, health: ClusterHealth) -> ClusterHealth:
    """Count a member that is outside the majority, or has different data, like a member that does not answer."""
    failed = state.diagnosis.failed if state.diagnosis else []
    different = {member.pod for member in failed if member.cause is Cause.DIFFERENT_DATA}
    state.statuses = {pod: status for pod, status in state.statuses.items() if pod not in different}
    wrong = {
        pod: CommandOutcome(value=status)
        for pod, status in health.statuses.items()
        if pod not in state.statuses
    }
    return ClusterHealth(state.statuses, health.silent | wrong)


async def check_silence(state: PreflightState) -> None:
    """Confirm from a survivor that the failed member does not answer, then check the cause of its failure."""
    has_answered = state.evidence is not None and state.replica in state.evidence.statuses
    if not state.is_removed and not has_answered:
        await _ask_from_a_survivor(state)
    check_cause(state)


async def _ask_from_a_survivor(state: PreflightState) -> None:
    """Probe the failed member's client URLs from a survivor, and refuse if the member answers.

    A member may be serving although an exec into its own pod fails. Probing a dead member takes the whole timeout. If
    the container was not running, the member is already known to have been down at the first query, so a shorter probe
    is enough to detect a recovery.
    """
    survivors = Survivors(state.tools)
    runs = container_runs(state.pods[state.replica], state.container)
    seconds = PROBE_SECONDS if runs else LAST_PROBE_SECONDS
    state.asked_in_vain_at = time.monotonic() if runs else state.asked_at
    for url in state.failed_member.client_urls:
        try:
            status = await survivors.status(state, state.survivors[0].pod, endpoint=url, seconds=seconds)
        except CommandFailed as error:
            if denial_in(str(error)):
                evidence = f"{url} answers, but denies its status: {error}"
                state.findings.refuse(SILENT, evidence, way_out([str(error)]))
                return
            if state.cause is Cause.NOT_ASKED:
                _diagnose_again(state, CommandOutcome(error=error))
            continue
        if status.member_id == state.failed_member.id:
            _diagnose_again(state, CommandOutcome(value=status))
            state.findings.refuse(SILENT, f"{url} answers", "the member has recovered: nothing to replace")
            return
    state.findings.ok(SILENT, "a probe from a survivor confirms that the failed member does not answer")


def _diagnose_again(state: PreflightState, answer: CommandOutcome[MemberStatus]) -> None:
    if state.evidence is not None:
        members = [
            replace(each, answer=answer) if each.name == state.replica else each
            for each in state.evidence.members
        ]
        state.evidence = replace(state.evidence, members=members)
        state.diagnosis = diagnose(state.evidence)


async def check_survivors(state: PreflightState) -> None:
    """Check that the survivors keep the quorum without the failed member, and that they have the same data."""
    first, etcd = state.survivors[0].pod, state.etcd or Survivors(state.tools)
    alarms = state.evidence.majority.alarms if state.evidence else None
    check_statuses(state)
    check_alarms(state, await etcd.alarms_by(state, first) if alarms is None else alarms)
    check_etcd_version(state.statuses.values(), state.findings)
    if await may_administer(state, etcd, first):
        await check_hashes(state, etcd)
    check_snapshot(state)
