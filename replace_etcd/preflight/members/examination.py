"""Asks every member, and collects the evidence about those that are not in the majority; for `plan` and `doctor`.

One reading can mislead: a leader has just died, a container is about to restart, an answer is slow. So the members are
asked again until the diagnosis is conclusive, or until the caller's patience ends.
"""

import asyncio
import time
from dataclasses import dataclass, replace
from functools import partial

from replace_etcd.cluster import NODE, STATEFUL_SET
from replace_etcd.diagnosis.collect import (
    collect_member,
    collect_node,
    must_have_been_sent,
    now_of,
    refresh_pod,
)
from replace_etcd.diagnosis.evidence import Evidence, MemberEvidence
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.majority import largest_following
from replace_etcd.errors import Forbidden
from replace_etcd.etcd.command_results import CommandOutcome, answer_of
from replace_etcd.etcd.health import ClusterHealth, read_statuses
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import Survivors, container_runs
from replace_etcd.kubernetes.pods.member_pods import pod_names
from replace_etcd.models.etcd_diagnosis import Cause, Cure, MemberDiagnosis
from replace_etcd.preflight.credentials.etcd_access import by_another_endpoint
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather
from replace_etcd.step import report_progress

TRIES = 2  # one lost connection is no failed member


@dataclass(frozen=True)
class Patience:
    """How long to wait, in seconds."""

    answer: float
    slow_answer: float = 0.0
    """For a second question to a member that runs and has not answered: a slow answer is not a missing one."""
    election: float = 0.0
    """For a leader, and for a running member that does not follow the leader."""
    start: float = 0.0
    """For a container that starts, and for silent members that run while there is no majority."""
    defragmentation: float = 0.0
    pause: float = 0.3


@dataclass(frozen=True)
class Examination:
    """The last reading of an etcd."""

    health: ClusterHealth
    evidence: Evidence
    held: list[str]
    """The pods whose members list the members and give no status, as during a defragmentation."""


async def examine(state: PreflightState, patience: Patience, *, is_resumed: bool = False) -> Examination:
    """Read until more waiting would not change the diagnosis.

    A run that `is_resumed` does not wait for its replica, whose pod the run itself has stopped or started.
    """
    survivors, begun = Survivors(state.tools), time.monotonic()
    health = await by_another_endpoint(
        state, survivors, await _ask(state, survivors, patience), patience.answer
    )
    is_first = True
    while True:
        health, held = await _ask_silent_again(state, survivors, health, patience)
        found = Examination(health, await _collect(state, health, held), held)
        limit, awaited = _worth_waiting(found, patience, is_resumed=is_resumed)
        if health.leader is None:
            # Fails where the API server is away: members that it could not ask are not lost.
            await state.tools.cluster.get(STATEFUL_SET, state.stateful_set_name, state.namespace)
        if not limit or (not is_first and time.monotonic() - begun >= limit):
            return found
        is_first = False
        report_progress(f"waiting for {awaited}")
        await asyncio.sleep(patience.pause)
        health = await _ask(state, survivors, patience)


async def _ask(state: PreflightState, survivors: Survivors, patience: Patience) -> ClusterHealth:
    state.asked_at = time.monotonic()
    health = await read_statuses(survivors, state, state.pods, seconds=patience.answer, tries=TRIES)
    must_have_been_sent(health.silent.values())
    return health


async def _ask_silent_again(
    state: PreflightState, survivors: Survivors, health: ClusterHealth, patience: Patience
) -> tuple[ClusterHealth, list[str]]:
    """Give each silent member that runs more time; return the new health, and the pods whose database is held.

    A defragmentation locks the database: `endpoint status`, `get`, `hashkv` and `alarm list` wait until it has
    ended, `member list` does not (seen on 3.5.1 and 3.6.16). A container that does not run holds none.
    """
    running = [pod for pod in health.silent if container_runs(state.pods[pod], state.container)]
    if not running or not patience.slow_answer:
        return health, []
    asked = (partial(survivors.members_by, state, pod, seconds=patience.answer) for pod in running)
    late, lists = await gather(
        read_statuses(survivors, state, running, seconds=patience.slow_answer),
        gather(*(answer_of(ask, tries=TRIES) for ask in asked)),
    )
    must_have_been_sent([*late.silent.values(), *lists])
    silent = {pod: answer for pod, answer in health.silent.items() if pod not in late.statuses}
    held = [
        pod for pod, answer in zip(running, lists, strict=True) if answer.value is not None and pod in silent
    ]
    return ClusterHealth(dict(sorted((health.statuses | late.statuses).items())), silent), held


async def _collect(state: PreflightState, health: ClusterHealth, held: list[str]) -> Evidence:
    cluster, following = state.tools.cluster, largest_following(health.statuses)

    async def of(name: str) -> MemberEvidence:
        status = health.statuses.get(name)
        answer = CommandOutcome(value=status) if status else health.silent.get(name)
        member = MemberEvidence(name, state.container, state.pods.get(name), answer, is_held=name in held)
        if name in following:
            return member
        member = await refresh_pod(cluster, state.namespace, member)
        if member.pod is not None:
            state.pods[name] = member.pod
        member = await collect_member(cluster, state.namespace, member)
        try:
            return await collect_node(cluster, member, await cluster.find(NODE))
        except Forbidden:  # the check of the rights names it
            return member

    members = await gather(*(of(name) for name in pod_names(state.stateful_set)))
    return Evidence(state.stateful_set, list(members), now_of(cluster))


def _worth_waiting(found: Examination, patience: Patience, *, is_resumed: bool) -> tuple[float, str]:
    """Return until when another reading may tell more, in seconds from the first one, and what is waited for."""
    if found.held:
        return patience.defragmentation, f"{', '.join(found.held)}: a defragmentation holds its database"
    members = {member.name: member for member in found.evidence.members}
    diagnosis, following = diagnose(found.evidence), largest_following(found.health.statuses)
    if len(following) < quorum(len(members)):
        may_answer = any(members[pod].is_running for pod in found.health.silent if pod in members)
        return patience.start if may_answer else patience.election, "a majority that follows one leader"
    if replace(found.health, statuses=following).leader is None:
        return patience.election, "an election"
    waits = [(_may_change(failed, members[failed.pod], patience), str(failed)) for failed in diagnosis.failed]
    return (0.0, "") if is_resumed else max(waits, default=(0.0, ""))


def _may_change(failed: MemberDiagnosis, member: MemberEvidence, patience: Patience) -> float:
    """Return for how many seconds the diagnosis of one member may still change by itself."""
    if failed.cause.cure is Cure.WAIT:
        return patience.start
    if member.is_running and failed.cause.cure is Cure.REPAIR:
        return patience.election
    # A leader that was cut off just now names itself until its election time-out is over.
    may_step_down = member.status is not None and failed.cause is Cause.OTHER_CLUSTER
    # These two rest on what a log lacks, and the log may have been that of a run which had only just begun.
    may_log_more = failed.cause in (Cause.CONTAINER, Cause.UNKNOWN_ERROR)
    return patience.election / 3 if may_step_down or may_log_more else 0.0
