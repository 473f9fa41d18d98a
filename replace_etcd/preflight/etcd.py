"""Preflight, second part: what etcd itself says. One member has failed, and the others can bear its removal."""

import asyncio
import time
from collections.abc import Iterable
from functools import partial
from typing import Any

from replace_etcd.cluster import STATEFUL_SET
from replace_etcd.errors import CommandFailed, NotSent
from replace_etcd.etcd.answers import Answer, answer_of
from replace_etcd.etcd.etcdctl import ALARM_LIST, MEMBER_LIST, USER_LIST
from replace_etcd.etcd.health import ClusterHealth, having_asked_and_hashed, read_statuses
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import LAST_PROBE_SECONDS, PROBE_SECONDS, Survivors, container_runs
from replace_etcd.gather import gather
from replace_etcd.kubernetes.etcdctl_access import accesses
from replace_etcd.preflight.access import by_another_endpoint, enough_answer, refuse_without_leader
from replace_etcd.preflight.certificates import check_certificates
from replace_etcd.preflight.failed_member import find_failed_member, listing
from replace_etcd.preflight.membership import check_initial_cluster
from replace_etcd.preflight.missing_pods import refuse_missing_pods, wait_for_missing_pods
from replace_etcd.preflight.new_volume import is_volume_lost
from replace_etcd.preflight.recent_starts import check_starts
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.survivors import (
    check_alarms,
    check_hashes,
    check_snapshot,
    check_statuses,
    check_versions,
    may_administer,
)
from replace_etcd.step import report_progress

ELECTION_SECONDS = 15.0  # an election takes one to two election time-outs, 1 s each by default
DEFRAGMENTATION_SECONDS = 45.0
ASK_AGAIN_SECONDS = 0.3
ANSWER_SECONDS = 5
TRIES = 2  # one lost connection is no failed member


async def check_etcd(state: PreflightState) -> None:
    """Ask every pod for its own status, and those that answer for the member list."""
    survivors = Survivors(state.tools)
    await wait_for_missing_pods(state)
    state.etcdctl, *_ = accesses(state.etcd_container, state.tools.settings, state.namespace)
    _, (health, held) = await gather(check_certificates(state), _once_they_can_answer(state, survivors))
    state.statuses = health.statuses
    if not await _enough_answer(state, health, held):
        return
    voting = [pod for pod, status in health.statuses.items() if not status.learner]  # a learner lists nobody
    questions = {pod: [MEMBER_LIST] for pod in voting}
    questions[voting[0]] += [ALARM_LIST, USER_LIST]
    etcd = state.etcd = await having_asked_and_hashed(survivors, state, questions)
    try:
        lists = await gather(*(etcd.members_by(state, pod) for pod in voting))
    except CommandFailed:
        if health.leader is None:  # a member lists the others only with a quorum of all that are listed
            refuse_without_leader(state, health)
            return
        if not await may_administer(state, etcd, voting[0]):  # then 3.6, and a late 3.5, list nothing
            state.findings.may_go_on = False
            return
        raise
    state.members = lists[0]
    agreed = all(members == state.members for members in lists)
    state.findings.judge("member list", agreed, listing(state.members), "wait until the survivors agree")
    if await refuse_missing_pods(state):
        return
    state.volume_is_lost = await is_volume_lost(state, health.silent)
    if not find_failed_member(state, health):
        return
    check_initial_cluster(state)
    if not state.is_removed:
        check_starts(state)


async def _enough_answer(state: PreflightState, health: ClusterHealth, held: list[str]) -> bool:
    if held:
        evidence = f"{', '.join(held)} lists the members and gives no status: its database is locked"
        way_out = "wait until its defragmentation has ended; if none is running, check its disk"
        state.findings.refuse("defragmentation", evidence, way_out, fatal=True)
        return False
    state.findings.ok("defragmentation", "every member that lists the members gives its status, too")
    return await enough_answer(state, health)


async def _once_they_can_answer(
    state: PreflightState, survivors: Survivors
) -> tuple[ClusterHealth, list[str]]:
    """What the pods' own members say of themselves, and the pods that a defragmentation still holds.

    Asked again until a quorum with its leader answers, where the last one has just died or answers were lost, and until
    no database is held.
    """
    begun, first = time.monotonic(), True
    while True:
        state.asked_at = time.monotonic()
        health = await read_statuses(survivors, state, state.pods, seconds=ANSWER_SECONDS, tries=TRIES)
        _must_be_asked(health.silent.values())
        if first:
            health = await by_another_endpoint(state, survivors, health, ANSWER_SECONDS)
            first = False
        held = await _held(state, survivors, health)
        voters = state.stateful_set["spec"]["replicas"]
        is_led = len(health.statuses) >= quorum(voters) and health.leader is not None
        if not is_led:
            # Fails where the API server is away: members that it could not ask are not lost.
            await state.tools.cluster.get(STATEFUL_SET, state.stateful_set_name, state.namespace)
        limit = DEFRAGMENTATION_SECONDS if held else ELECTION_SECONDS
        if (is_led and not held) or time.monotonic() - begun > limit:
            return health, held
        if held:
            report_progress(f"waiting for {', '.join(held)}: a defragmentation holds its database")
        await asyncio.sleep(ASK_AGAIN_SECONDS)


async def _held(state: PreflightState, survivors: Survivors, health: ClusterHealth) -> list[str]:
    """The pods whose members list the members and give no status.

    A defragmentation locks the database: `endpoint status`, `get`, `hashkv` and `alarm list` wait until it has
    ended, `member list` does not (seen on 3.5.1 and 3.6.16). A container that does not run holds none.
    """
    running = [pod for pod in health.silent if container_runs(state.pods[pod], state.container)]
    asked = (partial(survivors.members_by, state, pod, seconds=ANSWER_SECONDS) for pod in running)
    answers = await gather(*(answer_of(ask, tries=TRIES) for ask in asked))
    _must_be_asked(answers)
    return [pod for pod, answer in zip(running, answers, strict=True) if answer.value is not None]


def _must_be_asked(answers: Iterable[Answer[Any]]) -> None:
    """`NotSent` says nothing of a member: this worker had no turn to ask it."""
    for answer in answers:
        if isinstance(answer.error, NotSent):
            raise answer.error


async def check_silence(state: PreflightState) -> None:
    """Ask the failed member's own endpoint, which costs the whole time of the probe where it is dead.

    One whose container did not run has failed since its pod was asked, and a shorter probe finds out if it is back.
    """
    if state.is_removed:
        return
    survivors = Survivors(state.tools)
    runs = container_runs(state.pods[state.replica], state.container)
    seconds = PROBE_SECONDS if runs else LAST_PROBE_SECONDS
    answers, state.asked_in_vain_at = [], time.monotonic() if runs else state.asked_at
    for url in state.failed_member.client_urls:
        try:
            status = await survivors.status(state, state.survivors[0].pod, endpoint=url, seconds=seconds)
        except CommandFailed:
            continue
        if status.member_id == state.failed_member.id:
            answers.append(url)
    evidence = f"{', '.join(answers)} answers" if answers else "its endpoint does not answer"
    state.findings.judge(
        "the failed member is silent", not answers, evidence, "it has recovered: nothing to replace"
    )


async def check_survivors(state: PreflightState) -> None:
    """Whether the others bear the removal, and agree on what they hold."""
    first, etcd = state.survivors[0].pod, state.etcd or Survivors(state.tools)
    check_statuses(state)
    check_alarms(state, await etcd.alarms_by(state, first))
    check_versions(state)
    if await may_administer(state, etcd, first):
        await check_hashes(state, etcd)
    check_snapshot(state)
