"""The diagnosis of one etcd without the other checks of a plan: for `doctor`, and for a survey of one namespace."""

import asyncio
from dataclasses import replace

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.collect import ask_majority
from replace_etcd.diagnosis.evidence import Evidence
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.majority import largest_following
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.shapes.etcdctl_access import accesses
from replace_etcd.kubernetes.shapes.hosted_etcd import container_name
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.credentials.etcd_access import way_out
from replace_etcd.preflight.members.cause import warn_of_unread_logs
from replace_etcd.preflight.members.examination import Patience, examine
from replace_etcd.preflight.state import Findings, PreflightState
from replace_etcd.toolbox import Toolbox

NAME = "members"
ANSWER_SECONDS = 3.0
SLOW_ANSWER_SECONDS = 6.0
ALL_ANSWERS_SECONDS = 20.0
"""For every way to reach the members together: the other checks need the rest of the attempt."""
SEE_PLAN = "replace-etcd plan says whether a member can be replaced"


async def check_health(tools: Toolbox, stateful_set: Object, findings: Findings) -> None:
    """Warn unless every member is healthy: one that has failed is no fault of the worker."""
    try:
        evidence = await examine_once(tools, stateful_set)
    except TimeoutError:
        findings.warn(NAME, f"they did not answer within {ALL_ANSWERS_SECONDS:.0f} s", SEE_PLAN)
        return
    diagnosis = diagnose(evidence)
    if diagnosis.cure is Cure.NONE_NEEDED:
        findings.ok(NAME, diagnosis.summary)
        return
    refusals = [
        member.answer.words for member in evidence.members if member.answer and member.could_not_be_asked
    ]
    otherwise = way_out(refusals) if diagnosis.cure is Cure.UNKNOWN and refusals else SEE_PLAN
    findings.warn(NAME, diagnosis.summary, diagnosis.way_out or otherwise)
    warn_of_unread_logs(evidence.members, findings)


async def examine_once(tools: Toolbox, stateful_set: Object) -> Evidence:
    """Return the evidence that a plan collects, without waiting for changes; `TimeoutError` after a while."""
    state = PreflightState(
        tools,
        ReplacementRequest(user_cluster=stateful_set["metadata"]["namespace"]),
        Findings(),
        stateful_set=stateful_set,
        pods={pod["metadata"]["name"]: pod for pod in await pods_of(tools, stateful_set)},
        container=container_name(stateful_set, tools.settings.container),
    )
    state.etcdctl, *_ = accesses(state.etcd_container, tools.settings, state.namespace)
    async with asyncio.timeout(ALL_ANSWERS_SECONDS):
        evidence = (await examine(state, Patience(ANSWER_SECONDS, SLOW_ANSWER_SECONDS))).evidence
        following = largest_following(evidence.statuses)
        voters = [pod for pod, status in following.items() if not status.learner]
        if not voters or len(following) < quorum(len(evidence.members)):
            return evidence
        return replace(evidence, majority=await ask_majority(EtcdClient(tools), state, voters))
