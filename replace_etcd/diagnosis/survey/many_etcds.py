"""Diagnoses many etcd clusters from a single listing of pods and nodes.

An exec takes CPU from the member, and hashing reads the whole database. So the survey queries only a cluster with a
pod that is not Ready: the running members among those, and one Ready member. It reads logs and Events only for failed
members. A cluster is examined as in the preflight, with alarms and hashes, if the survey covers only its namespace, if
a member reports an alarm or answers outside the majority, or if the Ready member is no healthy voter.

Pods stay Ready while etcd refuses writes, so every member is asked in a namespace that has had an alert or a run.
"""

import asyncio
from collections.abc import Container, Sequence
from dataclasses import dataclass, replace

from replace_etcd.diagnosis.advice.expiry import says_expired
from replace_etcd.diagnosis.evidence.health import is_data_compared, why_unasked
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.observe import (
    BRIEFLY,
    HURRIED,
    observe,
    read_objects,
    with_unfinished_replacement,
)
from replace_etcd.diagnosis.observation.value import (
    STATUS,
    Logs,
    MajorityView,
    MemberEvidence,
    NodeEvidence,
    Observation,
    Unread,
)
from replace_etcd.diagnosis.observation.whole_etcd import with_times_of_sources
from replace_etcd.diagnosis.repair.never_formed import has_no_history
from replace_etcd.diagnosis.survey.results import (
    as_diagnosed,
    can_be_asked,
    forecast_replacement,
    member_of,
    unfinished_rollout,
)
from replace_etcd.diagnosis.unfinished_recovery import (
    UnfinishedRecovery,
    of_unknown_record,
    unfinished_recovery,
)
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import PASSWORD_REJECTED, alarms_in
from replace_etcd.kubernetes.cluster import now_of
from replace_etcd.kubernetes.edits.scale import is_stopped_by_recovery, size_of, with_size
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.pods.member_pods import MISSING, MemberPods
from replace_etcd.kubernetes.shapes.hosted_etcd import FEWEST
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.models.errors import ClusterError, Forbidden, NotSent, UnknownRecord, Unreachable
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.survey import Health, Replacement, SurveyedEtcd, SurveyedMember
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.time_limit import OutOfTime, time_limit
from replace_etcd.settings import Settings

ASKED_AT_ONCE = 32
ALL_ANSWERS_SECONDS = 12.0
"""The time limit for all queries together, so that a survey of 500 clusters ends within 30 s even if none answers."""
EXAMINATION_SECONDS = 8.0
"""The extra time, beyond `ALL_ANSWERS_SECONDS`, for the full examination of a single cluster."""
TOO_LATE = "the survey's time limit expired before the log was read"


@dataclass(frozen=True)
class ExaminedEtcd:
    """The survey's result for one etcd cluster, and the evidence for that result."""

    etcd: HostedEtcd
    surveyed: SurveyedEtcd
    evidence: Observation | None
    diagnosis: EtcdDiagnosis | None
    refusals: list[str]
    """The errors of the queries to Ready pods that could not be asked."""
    recovery: UnfinishedRecovery | None = None

    @property
    def has_problem(self) -> bool:
        """Whether a person has to act on this etcd, whatever a comparison of its data would show."""
        diagnosis = self.diagnosis
        return bool(self.recovery or (diagnosis and (diagnosis.slow or not diagnosis.is_healthy)))


class EtcdSurvey:
    """Diagnoses etcd clusters from one shared listing of pods and nodes, with one deadline for all member queries."""

    def __init__(
        self,
        settings: Settings,
        etcd: EtcdClient,
        pods: MemberPods,
        nodes: dict[str, bool] | None,
        tools: Toolbox | None = None,
        *,
        seconds: float | None = None,
        has_deadline: bool = True,
        suspects: Container[str] = (),
    ) -> None:
        """Without a deadline, each read still has its own time limit."""
        self._tools = replace(tools or etcd.tools, settings=settings)
        self._pods = pods
        self._nodes = nodes
        self._suspects = suspects
        self._at_once = asyncio.Semaphore(ASKED_AT_ONCE)
        deadline = asyncio.get_running_loop().time() + (seconds or ALL_ANSWERS_SECONDS)
        self._deadline = deadline if has_deadline else None
        self.without_logs: set[str] = set()
        """The namespaces in which the worker lacks the permission to read logs."""

    async def read(
        self, etcd: HostedEtcd, stateful_set: StatefulSet, *, thoroughly: bool = False
    ) -> SurveyedEtcd:
        """Return the health of the cluster's members, and whether a replacement is needed and possible."""
        return (await self.examine(etcd, stateful_set, thoroughly=thoroughly)).surveyed

    async def examine(
        self,
        etcd: HostedEtcd,
        stateful_set: StatefulSet,
        *,
        thoroughly: bool = False,
        trusts_ready: bool = True,
        is_alone: bool = False,
        evidence: Observation | None = None,
    ) -> ExaminedEtcd:
        """Return the result of `read` with its evidence, which is observed now unless it is given.

        Without `trusts_ready`, a member is asked even if its pod is Ready.
        """
        names = stateful_set.pod_names
        pods = {name: pod for name in names if (pod := self._pods.pods.get((etcd.namespace, name)))}
        members = [SurveyedMember(pod=name, health=Health.UNKNOWN) for name in names]
        observed, diagnosis, rollout = None, None, unfinished_rollout(stateful_set, pods)
        if etcd.namespace not in self._pods.forbidden:
            observed = evidence or await self._observed(
                etcd, stateful_set, thoroughly=thoroughly, trusts_ready=trusts_ready
            )
            diagnosis = assess(observed, obstacle=etcd.why_not, is_alone=is_alone)
            members = [
                as_diagnosed(member_of(member.name, pods.get(member.name), self._nodes), member, diagnosis)
                for member in observed.members
            ]
        replacement, why = forecast_replacement(members, etcd, rollout, diagnosis)
        # Only the record shows a recovery that has stopped members inside their pods, or has yet to start the clients.
        has_failed, recovery = not all(member.is_healthy for member in members), None
        if thoroughly or has_failed or is_stopped_by_recovery(stateful_set):
            recovery = await unfinished_recovery(self._tools, stateful_set)
        if recovery:
            has_quorum = members and replacement is not Replacement.RESTORE
            replacement = Replacement.REFUSED if has_quorum else Replacement.RESTORE
            why = Failure(cause=recovery.evidence, remedies=[recovery.remedy])
            stopped = with_size(stateful_set, size_of(stateful_set)).pod_names
            members = members or [member_of(name, None, None) for name in stopped]
        in_detail = thoroughly or not trusts_ready
        has_findings = diagnosis and (diagnosis.slow or not diagnosis.is_healthy)
        if observed and diagnosis and (recovery or (in_detail and has_findings)):
            try:
                observed = await with_unfinished_replacement(self._tools, observed)
            except UnknownRecord as error:
                replacement, why, recovery = Replacement.REFUSED, error.failure, of_unknown_record(error)
            observed = replace(observed, unfinished_recovery=recovery.remedy if recovery else None)
            if not trusts_ready and (
                diagnosis.clues or any(member.cause is Cause.CERTIFICATE for member in diagnosis.failed)
            ):
                observed = await with_times_of_sources(self._tools.cluster, observed)
            diagnosis = assess(observed, obstacle=etcd.why_not, is_alone=is_alone)
        surveyed = SurveyedEtcd(
            namespace=etcd.namespace,
            name=etcd.name,
            members=members,
            replacement=replacement,
            failure=why if str(why) else None,
            diagnosis=diagnosis if has_findings and not recovery else None,
            examined=bool(observed and observed.statuses),
            data_not_compared=bool(observed and observed.statuses and not is_data_compared(observed)),
        )
        refusals = why_unasked(observed) if observed else []
        return ExaminedEtcd(etcd, surveyed, observed, diagnosis, refusals, recovery)

    async def _observed(
        self, etcd: HostedEtcd, stateful_set: StatefulSet, *, thoroughly: bool, trusts_ready: bool
    ) -> Observation:
        """Observe the cluster as cheaply as possible, and in full if that leaves a doubt."""
        members = [self._listed(etcd, name) for name in stateful_set.pod_names]
        observed = listed = Observation(stateful_set, members, now_of(self._tools.cluster))
        all_ready = all(member.is_only_ready for member in members)
        is_suspect = etcd.namespace in self._suspects
        if not members or (all_ready and trusts_ready and not (thoroughly or is_suspect)):
            return listed
        if not thoroughly and all_ready and is_suspect:
            observed = await self._asking(listed, [member.name for member in members])
        elif not thoroughly and all_ready:
            # One status shows all alarms, a lost quorum, and an expired certificate.
            observed = await self._asking(listed, [members[0].name])
            if members[0].name in observed.health.healthy_voters:
                return observed
        elif not thoroughly and trusts_ready:
            # A pod can be Ready without a quorum, and as a learner, so one Ready member is asked as well.
            witness = [member.name for member in members if member.is_only_ready][:1]
            observed = await self._asking(listed, also=witness)
        if thoroughly or not trusts_ready or _needs_examination(_trusting_readiness(observed)):
            try:
                observed = await self._in_full(stateful_set)
            except (TimeoutError, NotSent, Forbidden) as error:
                if observed is listed:
                    ready = [member.name for member in members if member.is_only_ready]
                    observed = await self._asking(listed, also=ready)
                why = _in_words(error, "the survey's time limit has expired")
                unread = (*observed.unread, Unread(f"part of the evidence ({why})", why))
                observed = replace(observed, majority=MajorityView(why_no_hashes=why), unread=unread)
        if any(member.logs.is_forbidden and not member.status for member in observed.members):
            self.without_logs.add(etcd.namespace)
        return _trusting_readiness(observed)

    def _listed(self, etcd: HostedEtcd, name: str) -> MemberEvidence:
        pod, nodes = self._pods.pods.get((etcd.namespace, name), MISSING), self._nodes
        if not pod.node or nodes is None:
            return MemberEvidence(name, etcd.container, pod.pod)
        node = NodeEvidence(pod.node, nodes.get(pod.node, False), is_deleted=pod.node not in nodes)
        return MemberEvidence(name, etcd.container, pod.pod, node=node)

    async def _asking(self, listed: Observation, also: Sequence[str] = ()) -> Observation:
        """Ask the running members that are not Ready, and `also` these. After the deadline, return the listing."""
        pods = {
            member.name: self._pods.pods.get((listed.namespace, member.name)) for member in listed.members
        }
        only = [name for name, pod in pods.items() if name in also or can_be_asked(pod, self._nodes)]
        try:
            async with time_limit(_seconds_until(self._deadline)), self._at_once:
                objects = await read_objects(self._tools, listed.stateful_set, pods=[])
                return await observe(self._tools, replace(objects, members=listed.members), only=only)
        except (TimeoutError, NotSent, ClusterError, Unreachable) as error:
            unread = Logs(unread=_in_words(error, TOO_LATE), is_forbidden=isinstance(error, Forbidden))
            return replace(listed, members=[replace(member, logs=unread) for member in listed.members])

    async def _in_full(self, stateful_set: StatefulSet) -> Observation:
        deadline = None if self._deadline is None else self._deadline + EXAMINATION_SECONDS
        async with time_limit(_seconds_until(deadline)), self._at_once:
            objects = await read_objects(self._tools, stateful_set)
            return await observe(self._tools, objects, BRIEFLY if deadline is None else HURRIED)


def _seconds_until(deadline: float | None) -> float | None:
    return None if deadline is None else deadline - asyncio.get_running_loop().time()


def _in_words(error: Exception, if_late: str) -> str:
    return error.explaining(if_late) if isinstance(error, OutOfTime) else str(error) or if_late


def _needs_examination(observed: Observation) -> bool:
    """Whether only the member list, the alarms, the volumes or a comparison of the data can show what helps."""
    diagnosis = diagnose(observed)
    if diagnosis.cure is Cure.RESTORE:  # a Ready pod may be all that is left of the member list
        is_new = not observed.statuses and any(map(has_no_history, observed.members))
        has_ready_pod = any(member.is_only_ready for member in observed.members)
        return is_new or has_ready_pod or len(observed.members) < FEWEST
    is_in_doubt = any(
        member.status and member.is_ready and member.name not in observed.health.healthy_voters
        for member in observed.members
    )
    is_outside = bool(observed.following) and len(observed.following) < len(observed.statuses)
    has_alarm = any(map(alarms_in, observed.statuses.values()))
    return is_in_doubt or is_outside or has_alarm or len(diagnosis.failed) > 1


def _trusting_readiness(observed: Observation) -> Observation:
    """Drop each failed query to a Ready pod, so that the pod counts as healthy, unless the error shows a cause."""
    refused = {
        member.name: Unread(STATUS, member.answer.words)
        for member in observed.members
        if member.answer
        and member.could_not_be_asked
        and member.is_ready
        and not says_expired(member.answer.words)
        and PASSWORD_REJECTED not in member.answer.words
    }
    members = [
        replace(member, answer=None) if member.name in refused else member for member in observed.members
    ]
    return replace(observed, members=members, unread=(*observed.unread, *refused.values()))
