"""Diagnoses many etcd clusters from a single listing of pods and nodes.

An exec takes CPU from the member, and hashing reads the whole database. So the survey queries only a cluster with a
pod that is not Ready: the running members among those, and one Ready member. It reads logs and Events only for failed
members. A cluster is examined as in the preflight, with alarms and hashes, if the survey covers only its namespace, if
a member reports an alarm or answers outside the majority, or if the Ready member is no healthy voter.

Pods stay Ready while etcd refuses writes, so every member is asked in a namespace that has had an alert or a run.
"""

import asyncio
from collections import Counter
from collections.abc import Collection, Container, Sequence
from dataclasses import dataclass, replace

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
from replace_etcd.diagnosis.repair.expiry import says_expired
from replace_etcd.diagnosis.repair.never_formed import has_no_history
from replace_etcd.diagnosis.unfinished_recovery import (
    UnfinishedRecovery,
    of_unknown_record,
    unfinished_recovery,
)
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import NOBODY, PASSWORD_REJECTED, alarms_in
from replace_etcd.etcd.quorum import tolerance
from replace_etcd.kubernetes.cluster import now_of
from replace_etcd.kubernetes.edits.scale import is_stopped_by_recovery, size_of, with_size
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.ordinals import is_below_partition
from replace_etcd.kubernetes.pods.member_pods import LONGEST_REASON, MISSING, MemberPod, MemberPods
from replace_etcd.kubernetes.shapes.hosted_etcd import FEWEST
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.models.errors import ClusterError, Forbidden, NotSent, UnknownRecord, Unreachable
from replace_etcd.models.etcd_diagnosis import ActionKind, Cause, Cure, EtcdDiagnosis, Trait
from replace_etcd.models.failure import Failure
from replace_etcd.models.survey import Health, Replacement, SurveyedEtcd, SurveyedMember, SurveyRequest
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.time_limit import OutOfTime, time_limit
from replace_etcd.settings import Settings

ASKED_AT_ONCE = 32
ALL_ANSWERS_SECONDS = 12.0
"""The time limit for all queries together, so that a survey of 500 clusters ends within 30 s even if none answers."""
EXAMINATION_SECONDS = 8.0
"""The extra time, beyond `ALL_ANSWERS_SECONDS`, for the full examination of a single cluster."""
TOO_LATE = "the survey's time limit expired before the log was read"
MOST_BYTES = 1_500_000
"""The size limit of the survey's result. Temporal accepts at most 2 MiB from an activity, and from the workflow."""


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
                as_diagnosed(member_of(each.name, pods.get(each.name), self._nodes), each, diagnosis)
                for each in observed.members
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
                diagnosis.clues or any(each.cause is Cause.CERTIFICATE for each in diagnosis.failed)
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
        pods = {each.name: self._pods.pods.get((listed.namespace, each.name)) for each in listed.members}
        only = [name for name, pod in pods.items() if name in also or can_be_asked(pod, self._nodes)]
        try:
            async with time_limit(_seconds_until(self._deadline)), self._at_once:
                objects = await read_objects(self._tools, listed.stateful_set, pods=[])
                return await observe(self._tools, replace(objects, members=listed.members), only=only)
        except (TimeoutError, NotSent, ClusterError, Unreachable) as error:
            unread = Logs(unread=_in_words(error, TOO_LATE), is_forbidden=isinstance(error, Forbidden))
            return replace(listed, members=[replace(each, logs=unread) for each in listed.members])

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
    members = [replace(each, answer=None) if each.name in refused else each for each in observed.members]
    return replace(observed, members=members, unread=(*observed.unread, *refused.values()))


# Derives the survey's result for one etcd cluster from the state of its members.
#
# The diagnosis is mapped to the survey's `Health` and `Replacement` values. The result is a forecast: only the
# preflight runs all checks.


def member_of(name: str, pod: MemberPod | None, nodes: dict[str, bool] | None) -> SurveyedMember:
    """Return a member's health according to Kubernetes alone.

    `nodes` maps each node's name to whether the node is Ready, and is None if the worker may not read nodes.
    """
    if pod is None:
        return SurveyedMember(pod=name, health=Health.FAILED, why="it has no pod")
    why = _node_problem(pod, nodes) or pod.why
    health = Health.FAILED if why else Health.READY
    return SurveyedMember(pod=name, health=health, node=pod.node, why=why, since=pod.since)


def as_diagnosed(
    member: SurveyedMember, evidence: MemberEvidence, diagnosis: EtcdDiagnosis
) -> SurveyedMember:
    """Correct a member's health with the diagnosis: a Ready pod may have failed, and an unready pod may be healthy."""
    found = diagnosis.of(member.pod)
    if found is None and (status := evidence.status) and (status.learner or status.leader_id == NOBODY):
        why = "it is a learner, which has no vote" if status.learner else "it follows no leader"
        return member.model_copy(update={"health": Health.FAILED, "why": why})
    if found is None:
        return member if member.is_healthy else member.model_copy(update={"health": Health.ANSWERS})
    health = Health.UNKNOWN if found.cause.has(Trait.MAY_SERVE) else Health.FAILED
    adds_no_detail = member.why and found.cause in (Cause.NODE_DOWN, Cause.UNEXPLAINED)
    why = member.why if adds_no_detail else f"it {found.finding}"[:LONGEST_REASON]
    return member.model_copy(update={"health": health, "why": why})


def can_be_asked(pod: MemberPod | None, nodes: dict[str, bool] | None) -> bool:
    """Whether etcd may answer although its pod is not Ready: the container runs, and its node is Ready."""
    return pod is not None and pod.running and not pod.ready and not _node_problem(pod, nodes)


def _node_problem(pod: MemberPod, nodes: dict[str, bool] | None) -> str:
    if not pod.node or nodes is None or nodes.get(pod.node):
        return ""
    return "its node is not Ready" if pod.node in nodes else "its node is gone"


def forecast_replacement(
    members: Collection[SurveyedMember], etcd: HostedEtcd, rollout: str, diagnosis: EtcdDiagnosis | None
) -> tuple[Replacement, Failure]:
    """Return whether a replacement is needed and possible, and the reason. Without a diagnosis, no pod was read."""
    count = Counter(member.health for member in members)
    failed, unknown, voters = count[Health.FAILED], count[Health.UNKNOWN], len(members)
    cure, action = (diagnosis.cure, diagnosis.postponed or diagnosis.next) if diagnosis else (None, None)
    kind = action.kind if action else None

    def with_advice(cause: str = "") -> Failure:
        return Failure(cause=cause, remedies=[action.remedy] if action else [])

    answers: list[tuple[object, Replacement, Failure | str]] = [
        (not members, Replacement.NOT_NEEDED, "its StatefulSet is scaled to 0"),
        (cure is Cure.RESTORE, Replacement.RESTORE, with_advice(f"{failed} of {voters} members have failed")),
        (cure is Cure.REPAIR, Replacement.REFUSED, with_advice("a replacement would not cure this")),
        (not failed and not unknown, Replacement.NOT_NEEDED, ""),
        (etcd.why_not, Replacement.REFUSED, etcd.why_not),
        (unknown, Replacement.UNCLEAR, f"the health of {unknown} of {voters} members is not known"),
        (cure is Cure.UNKNOWN, Replacement.UNCLEAR, "it is not known whether the quorum holds"),
        (kind is ActionKind.WAIT, Replacement.UNCLEAR, with_advice()),
        (rollout, Replacement.UNCLEAR, rollout),
        (kind is not ActionKind.REPLACE, Replacement.REFUSED, with_advice()),
        (True, Replacement.POSSIBLE, etcd.provided_that and f"if {etcd.provided_that}"),
    ]
    return next((replacement, Failure.of(why)) for applies, replacement, why in answers if applies)


def unfinished_rollout(stateful_set: StatefulSet, pods: dict[str, MemberPod]) -> str:
    """Name the Ready pods whose revision differs from the pod template's, except those below a rollout partition."""
    revision = stateful_set.update_revision
    strategy = stateful_set.update_strategy
    outdated = [name for name, pod in pods.items() if pod.ready and revision and pod.revision != revision]
    names = ", ".join(name for name in outdated if not is_below_partition(name, stateful_set, strategy))
    if not names:
        return ""
    return f"a rollout or a replacement is not finished: the template has changed since {names} started"


def matches_filters(etcd: SurveyedEtcd, request: SurveyRequest) -> bool:
    """Whether the etcd cluster matches the `failed` and `node` filters of the request."""
    if request.node is None:
        return etcd.has_failure or not request.failed
    members = etcd.not_healthy if request.failed else etcd.members
    return any(member.node == request.node for member in members)


def urgency_key(etcd: SurveyedEtcd) -> tuple[bool, int, str, str]:
    """Return the sort key: clusters with a failed member first, ordered by how many more failures they tolerate."""
    voters = len(etcd.members)
    spare = tolerance(voters, voters - len(etcd.not_healthy))
    return etcd.replacement is Replacement.NOT_NEEDED, spare, etcd.namespace, etcd.name


def truncate_to_payload(etcds: list[SurveyedEtcd], most_bytes: int = MOST_BYTES) -> list[SurveyedEtcd]:
    """Return as many of the first etcd clusters as fit into one Temporal payload."""
    size = 0
    for number, etcd in enumerate(etcds):
        size += len(etcd.model_dump_json().encode()) + 1
        if size > most_bytes:
            return etcds[:number]
    return etcds
