"""Queries every member, and collects evidence about the members outside the majority, for `plan` and `doctor`.

A single query can mislead: a leader has just died, a container is about to restart, or an answer is slow. So the
members are queried again until the diagnosis is conclusive, or until the caller's time limits expire.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from replace_etcd.cluster import NODE, STATEFUL_SET, Object
from replace_etcd.diagnosis.collect import (
    collect_member,
    collect_node,
    collect_volume_use,
    now_of,
    raise_if_not_sent,
    refresh_pod,
)
from replace_etcd.diagnosis.evidence import Evidence, MajorityView, MemberEvidence
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.majority import largest_group_with_leader
from replace_etcd.diagnosis.scaled_down import claims_without_replica, of_members
from replace_etcd.errors import Forbidden
from replace_etcd.etcd.command_results import CommandOutcome, answer_of
from replace_etcd.etcd.health import ClusterHealth, read_statuses
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import Survivors, container_runs
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.ordinals import first_pod
from replace_etcd.kubernetes.pods.member_pods import pod_names
from replace_etcd.kubernetes.shapes.config_maps import read_config_maps
from replace_etcd.kubernetes.shapes.etcdctl_access import accesses
from replace_etcd.kubernetes.shapes.hosted_etcd import container_name
from replace_etcd.models.etcd_diagnosis import Cause, Cure, MemberDiagnosis
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.credentials.etcd_access import try_other_accesses
from replace_etcd.preflight.state import Findings, PreflightState
from replace_etcd.runtime.gather import gather
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

TRIES = 2  # a single lost connection does not mean that the member has failed


@dataclass(frozen=True)
class WaitLimits:
    """How long an examination waits for each kind of temporary condition, in seconds."""

    answer: float
    slow_answer: float = 0.0
    """The timeout of a second query to a running member that has not answered, so that a slow member is not failed."""
    election: float = 0.0
    """The wait for a leader election, and for a running member to follow the leader."""
    start: float = 0.0
    """The wait for a starting container, and for running members that do not answer while there is no majority."""
    defragmentation: float = 0.0
    pause: float = 0.3


@dataclass(frozen=True)
class Examination:
    """The result of the last round of queries to the members."""

    health: ClusterHealth
    evidence: Evidence
    locked: list[str]
    """The pods whose members answer `member list` but not `endpoint status`, as during a defragmentation."""


async def state_of(tools: Toolbox, stateful_set: Object) -> PreflightState:
    """Return what `examine` needs to know about a StatefulSet, for callers that run no preflight."""
    state = PreflightState(
        tools,
        ReplacementRequest(user_cluster=stateful_set["metadata"]["namespace"]),
        Findings(),
        stateful_set=stateful_set,
        pods={pod["metadata"]["name"]: pod for pod in await pods_of(tools, stateful_set)},
        container=container_name(stateful_set, tools.settings.container),
    )
    specs = [stateful_set["spec"]["template"]["spec"]]
    state.config_maps = await read_config_maps(
        tools.cluster, state.namespace, specs, state.container, first_pod=first_pod(stateful_set)
    )
    state.etcdctl, *_ = accesses(state.etcd_container, tools.settings, state.namespace)
    return state


async def examine(
    state: PreflightState,
    limits: WaitLimits,
    *,
    is_resumed: bool = False,
    on_denial: Callable[[PreflightState, ClusterHealth], Awaitable[None]] | None = None,
) -> Examination:
    """Query the members repeatedly, until more waiting would not change the diagnosis.

    With `is_resumed`, the failed replica is not waited for, because the replacement itself stopped or started its pod.
    `on_denial` is called once if a member denies its status, to provide a client Pod for the further queries.
    """
    survivors, begun = Survivors(state.tools), time.monotonic()
    health = await try_other_accesses(state, survivors, await _ask(state, survivors, limits), limits.answer)
    is_first = True
    while True:
        if health.denied and on_denial:
            await on_denial(state, health)
            on_denial, begun = None, time.monotonic()
            if state.trial_client:
                health = await _ask(state, survivors, limits)
        health, locked = await _ask_silent_again(state, survivors, health, limits)
        found = Examination(health, await _collect(state, health, locked), locked)
        limit, awaited = _worth_waiting(found, limits, is_resumed=is_resumed)
        if health.leader is None:
            # Raises if the API server is unreachable, so that its outage is not reported as a lost quorum.
            await state.tools.cluster.get(STATEFUL_SET, state.stateful_set_name, state.namespace)
        if not limit or (not is_first and time.monotonic() - begun >= limit):
            return found
        is_first = False
        report_progress(f"waiting for {awaited}")
        await asyncio.sleep(limits.pause)
        health = await _ask(state, survivors, limits)


async def _ask(state: PreflightState, survivors: Survivors, limits: WaitLimits) -> ClusterHealth:
    state.asked_at = time.monotonic()
    health = await read_statuses(survivors, state, state.pods, seconds=limits.answer, tries=TRIES)
    raise_if_not_sent(health.silent.values())
    return health


async def _ask_silent_again(
    state: PreflightState, survivors: Survivors, health: ClusterHealth, limits: WaitLimits
) -> tuple[ClusterHealth, list[str]]:
    """Query running members that did not answer again, with a longer timeout.

    Returns the updated health, and the pods whose database is locked. A defragmentation locks the database: `endpoint
    status`, `get`, `hashkv` and `alarm list` block until it ends, but `member list` does not (observed on 3.5.1 and
    3.6.16). A container that is not running holds no lock, and a member that denies its status is not blocked.
    """
    running = [
        pod
        for pod in health.silent
        if pod not in health.denied and container_runs(state.pods[pod], state.container)
    ]
    if not running or not limits.slow_answer:
        return health, []
    asked = (partial(survivors.members_by, state, pod, seconds=limits.answer) for pod in running)
    second, lists = await gather(
        read_statuses(survivors, state, running, seconds=limits.slow_answer),
        gather(*(answer_of(ask, tries=TRIES) for ask in asked)),
    )
    raise_if_not_sent([*second.silent.values(), *lists])
    silent = {pod: answer for pod, answer in health.silent.items() if pod not in second.statuses}
    silent |= {pod: second.silent[pod] for pod in second.denied}
    locked = [
        pod
        for pod, answer in zip(running, lists, strict=True)
        if answer.value is not None and pod in silent and pod not in second.denied
    ]
    return ClusterHealth(dict(sorted((health.statuses | second.statuses).items())), silent), locked


async def _collect(state: PreflightState, health: ClusterHealth, locked: list[str]) -> Evidence:
    cluster, following = state.tools.cluster, largest_group_with_leader(health.statuses)

    async def evidence_of(name: str) -> MemberEvidence:
        status = health.statuses.get(name)
        answer = CommandOutcome(value=status) if status else health.silent.get(name)
        member = MemberEvidence(
            name, state.container, state.pods.get(name), answer, is_database_locked=name in locked
        )
        if name in following:
            return member
        member = await refresh_pod(cluster, state.namespace, member)
        if member.pod is not None:
            state.pods[name] = member.pod
        member = await collect_member(cluster, state.namespace, member)
        if not following:
            member = await collect_volume_use(cluster, state.stateful_set, member)
        try:
            return await collect_node(cluster, member, await cluster.find(NODE))
        except Forbidden:  # the permissions check reports this
            return member

    members = await gather(*(evidence_of(name) for name in pod_names(state.stateful_set)))
    voters = [pod for pod, status in following.items() if not status.learner]
    listed = None
    if 0 < len(voters) < quorum(len(members)):  # the others may have left the cluster
        answer = await answer_of(partial(Survivors(state.tools).members_by, state, voters[0]))
        raise_if_not_sent([answer])
        listed = answer.value
    claims = dict[str, str]()
    if len(following) < quorum(len(members)):
        with suppress(Forbidden):  # the permissions check reports this
            claims = of_members(
                await claims_without_replica(cluster, state.stateful_set), state.etcd_container
            )
    return Evidence(
        state.stateful_set,
        list(members),
        now_of(cluster),
        MajorityView(listed),
        state.etcd_container,
        state.etcdctl,
        claims_without_replica=claims,
    )


def _worth_waiting(found: Examination, limits: WaitLimits, *, is_resumed: bool) -> tuple[float, str]:
    """Return how long further queries may change the diagnosis, in seconds since the first, and what is awaited."""
    if found.locked:
        return (
            limits.defragmentation,
            f"{', '.join(found.locked)}, whose database is locked by a defragmentation",
        )
    members = {member.name: member for member in found.evidence.members}
    diagnosis, following = diagnose(found.evidence), largest_group_with_leader(found.health.statuses)
    if len(following) < quorum(len(members)):
        if found.health.denied and diagnosis.cure is Cure.UNKNOWN:
            return 0.0, ""
        may_answer = any(members[pod].is_running for pod in found.health.silent if pod in members)
        return limits.start if may_answer else limits.election, "a majority that follows one leader"
    if replace(found.health, statuses=following).leader is None:
        return limits.election, "an election"
    waits = [
        (_seconds_until_conclusive(failed, members[failed.pod], limits), str(failed))
        for failed in diagnosis.failed
    ]
    return (0.0, "") if is_resumed else max(waits, default=(0.0, ""))


def _seconds_until_conclusive(failed: MemberDiagnosis, member: MemberEvidence, limits: WaitLimits) -> float:
    """Return for how many seconds the diagnosis of one member may still change by itself."""
    if failed.cause.cure is Cure.WAIT:
        return limits.start
    if member.is_running and failed.cause.cure is Cure.REPAIR:
        return limits.election
    # A leader that has just been cut off reports itself as the leader until its election timeout expires.
    may_step_down = member.status is not None and failed.cause is Cause.OTHER_CLUSTER
    # These causes are inferred from missing log lines, which a container that has just started may still write.
    may_log_more = failed.cause in (Cause.CONTAINER, Cause.UNKNOWN_ERROR)
    return limits.election / 3 if may_step_down or may_log_more else 0.0
