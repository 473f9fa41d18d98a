"""Diagnoses one etcd cluster without the other preflight checks, for `diagnose`, `doctor` and `survey`."""

import asyncio
from dataclasses import replace

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.collect import ask_majority, collect_recent_log
from replace_etcd.diagnosis.evidence import Evidence, MemberEvidence
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.majority import largest_group_with_leader
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.quorum import quorum
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.preflight.credentials.certificates import check_certificates
from replace_etcd.preflight.credentials.etcd_access import way_out
from replace_etcd.preflight.members.cause import warn_of_unread_logs
from replace_etcd.preflight.members.examination import WaitLimits, examine, state_of
from replace_etcd.preflight.members.version import warn_of_etcd_version
from replace_etcd.preflight.state import Findings, PreflightState
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox

NAME = "members"
ANSWER_SECONDS = 3.0
SLOW_ANSWER_SECONDS = 6.0
ALL_ANSWERS_SECONDS = 20.0
"""The time limit for all attempts to reach the members. The other checks need the rest of the activity's timeout."""
ELECTION_SECONDS = 2.0  # an election takes one to two election time-outs, 1 s each by default
SEE_PLAN = "run `replace-etcd plan` to see whether a member can be replaced"


async def check_health(tools: Toolbox, stateful_set: Object, findings: Findings) -> None:
    """Report the members' health. A failed member is only a warning, because the worker itself is not at fault."""
    try:
        evidence = await examine_once(tools, stateful_set)
    except TimeoutError:
        findings.warn(NAME, f"the etcd members did not answer within {ALL_ANSWERS_SECONDS:.0f} s", SEE_PLAN)
        return
    warn_of_etcd_version(evidence.statuses.values(), findings)
    diagnosis = diagnose(evidence)
    if diagnosis.is_healthy:
        findings.ok(NAME, diagnosis.summary)
        return
    refusals = [
        member.answer.words for member in evidence.members if member.answer and member.could_not_be_asked
    ]
    otherwise = way_out(refusals) if diagnosis.cure is Cure.UNKNOWN and refusals else SEE_PLAN
    findings.warn(NAME, diagnosis.summary, diagnosis.way_out or otherwise)
    warn_of_unread_logs(evidence.members, findings)


async def examine_once(tools: Toolbox, stateful_set: Object, seconds: float | None = None) -> Evidence:
    """Collect the same evidence as the preflight, without waiting for restarts.

    Raises `TimeoutError` after `seconds`, by default `ALL_ANSWERS_SECONDS`.
    """
    state = await state_of(tools, stateful_set)
    async with asyncio.timeout(seconds or ALL_ANSWERS_SECONDS):
        certificates, evidence = await gather(check_certificates(state), _after_election(state))
        evidence = replace(evidence, certificates=certificates)
        following = largest_group_with_leader(evidence.statuses)
        voters = [pod for pod, status in following.items() if not status.learner]
        if not voters or len(following) < quorum(len(evidence.members)):
            return evidence
        majority, members = await gather(
            ask_majority(EtcdClient(tools), state, voters), _with_logs(state, evidence)
        )
        return replace(evidence, majority=majority, members=members)


async def _with_logs(state: PreflightState, evidence: Evidence) -> list[MemberEvidence]:
    if len(largest_group_with_leader(evidence.statuses)) < len(evidence.members):
        return evidence.members
    return list(
        await gather(
            *(collect_recent_log(state.tools.cluster, state.namespace, each) for each in evidence.members)
        )
    )


async def _after_election(state: PreflightState) -> Evidence:
    """Query the members, and once more if they may be electing a leader: an election is not a lost quorum."""
    limits = WaitLimits(ANSWER_SECONDS, SLOW_ANSWER_SECONDS)
    evidence = (await examine(state, limits)).evidence
    if (
        len(largest_group_with_leader(evidence.statuses))
        < quorum(len(evidence.members))
        <= len(evidence.statuses)
    ):
        await asyncio.sleep(ELECTION_SECONDS)
        return (await examine(state, limits)).evidence
    return evidence
