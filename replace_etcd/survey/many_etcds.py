"""Diagnoses many etcd clusters from a single listing of pods and nodes.

An exec takes CPU from the member, and hashing reads the whole database. So the survey queries only the members whose
pods are running but not Ready, and reads logs and Events only for failed members. A cluster is examined as in the
preflight, with alarms and hashes, if the survey covers only its namespace or if a member reports an alarm.
"""

import asyncio
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.collect import collect_member, now_of
from replace_etcd.diagnosis.evidence import Evidence, Logs, MemberEvidence, NodeEvidence
from replace_etcd.diagnosis.expiry import says_expired
from replace_etcd.diagnosis.judge import diagnose, recover_instead
from replace_etcd.diagnosis.never_formed import has_no_history
from replace_etcd.errors import ClusterError, NotSent, Unreachable
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.command_results import CommandOutcome, OutcomeKind, answer_of
from replace_etcd.etcd.etcdctl import MemberStatus, alarms_in
from replace_etcd.kubernetes.edits.scale import is_stopped_by_recovery, size_of
from replace_etcd.kubernetes.pods.member_pods import MISSING, MemberPods, pod_names
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps, read_config_maps, spec_as_started
from replace_etcd.kubernetes.shapes.etcdctl_access import accesses
from replace_etcd.kubernetes.shapes.hosted_etcd import too_few
from replace_etcd.kubernetes.shapes.pod_template import container_index, is_ready
from replace_etcd.models.discovery import HostedEtcd, JoinMethod
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.survey import Health, Replacement, SurveyedEtcd, SurveyedMember
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.preflight.credentials.access_search import NO_ENV, AccessSearch
from replace_etcd.preflight.credentials.etcd_access import ReachedBy
from replace_etcd.record.unfinished_recovery import UnfinishedRecovery, unfinished_recovery
from replace_etcd.runtime.gather import gather
from replace_etcd.settings import Settings
from replace_etcd.survey.conclusions import (
    as_diagnosed,
    can_be_asked,
    forecast_replacement,
    member_of,
    with_other_revision,
)
from replace_etcd.survey.one_etcd import examine_once
from replace_etcd.toolbox import Toolbox

ASKED_AT_ONCE = 32
ANSWER_SECONDS = 3.0
ALL_ANSWERS_SECONDS = 12.0
"""The time limit for all queries together, so that a survey of 500 clusters ends within 30 s even if none answers."""
EXAMINATION_SECONDS = 8.0
"""The extra time, beyond `ALL_ANSWERS_SECONDS`, for the full examination of a single cluster."""


@dataclass(frozen=True)
class ExaminedEtcd:
    """The survey's result for one etcd cluster, and the evidence for that result."""

    etcd: HostedEtcd
    surveyed: SurveyedEtcd
    evidence: Evidence | None
    diagnosis: EtcdDiagnosis | None
    refusals: list[str]
    """The errors of the queries to Ready pods that could not be asked, and that count as healthy."""
    recovery: UnfinishedRecovery | None = None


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
    ) -> None:
        """Without `tools`, neither logs nor Events are read."""
        self._settings = settings
        self._etcd = etcd
        self._pods = pods
        self._nodes = nodes
        self._tools = tools
        self._at_once = asyncio.Semaphore(ASKED_AT_ONCE)
        self._seconds = seconds or ALL_ANSWERS_SECONDS
        self._deadline = asyncio.get_running_loop().time() + self._seconds
        self.without_logs: set[str] = set()
        """The namespaces in which the worker lacks the permission to read logs."""

    async def read(self, etcd: HostedEtcd, stateful_set: Object, *, thoroughly: bool = False) -> SurveyedEtcd:
        """Return the health of the cluster's members, and whether a replacement is needed and possible."""
        return (await self.examine(etcd, stateful_set, thoroughly=thoroughly)).surveyed

    async def examine(
        self, etcd: HostedEtcd, stateful_set: Object, *, thoroughly: bool = False, trusts_ready: bool = True
    ) -> ExaminedEtcd:
        """Return the result of `read` with its evidence. Without `trusts_ready`, a member is asked in any case."""
        found = await self._examine_members(
            etcd, stateful_set, thoroughly=thoroughly, trusts_ready=trusts_ready
        )
        # Only the record shows a recovery that has stopped members inside their pods, or has yet to start the clients.
        may_be_held = thoroughly or found.surveyed.not_healthy or is_stopped_by_recovery(stateful_set)
        if self._tools is None or not may_be_held:
            return found
        recovery = await unfinished_recovery(self._tools, stateful_set)
        return self._held_by(recovery, found, stateful_set) if recovery else found

    def _held_by(
        self, recovery: UnfinishedRecovery, found: ExaminedEtcd, stateful_set: Object
    ) -> ExaminedEtcd:
        """Replace the diagnosis, whose advice could disturb the recovery, and list the members that it has stopped."""
        names = pod_names(stateful_set | {"spec": stateful_set["spec"] | {"replicas": size_of(stateful_set)}})
        members = found.surveyed.members or [member_of(name, None, None) for name in names]
        has_quorum = found.surveyed.members and found.surveyed.replacement is not Replacement.RESTORE
        surveyed = SurveyedEtcd(
            namespace=found.etcd.namespace,
            name=found.etcd.name,
            members=members,
            replacement=Replacement.REFUSED if has_quorum else Replacement.RESTORE,
            why=f"{recovery.evidence}; {recovery.way_out}",
        )
        return replace(found, surveyed=surveyed, recovery=recovery)

    async def _examine_members(
        self, etcd: HostedEtcd, stateful_set: Object, *, thoroughly: bool, trusts_ready: bool
    ) -> ExaminedEtcd:
        names = pod_names(stateful_set)
        pods = {name: pod for name in names if (pod := self._pods.pods.get((etcd.namespace, name)))}
        members = [SurveyedMember(pod=name, health=Health.UNKNOWN) for name in names]
        evidence: Evidence | None = None
        diagnosis: EtcdDiagnosis | None = None
        if names and etcd.namespace not in self._pods.forbidden:
            members = [member_of(name, pods.get(name), self._nodes) for name in names]
            is_ours = etcd.join_method is not JoinMethod.OPERATOR and not too_few(etcd.replicas)
            all_ready = all(member.is_healthy for member in members)
            if all_ready and not (thoroughly or trusts_ready):
                evidence = await self._by_one_member(etcd, stateful_set, members)
            if evidence is None and (thoroughly or not trusts_ready or (is_ours and not all_ready)):
                evidence = await self._evidence(
                    etcd, stateful_set, members, thoroughly=thoroughly or not trusts_ready
                )
        refusals = (
            [each.answer.words for each in evidence.members if each.answer and _is_only_ready(each)]
            if evidence
            else []
        )
        if evidence is not None:
            evidence = _trusting_readiness(evidence)
            diagnosis = diagnose(evidence)
            members = [as_diagnosed(*pair, diagnosis) for pair in zip(members, evidence.members, strict=True)]
        other_revision = with_other_revision(stateful_set, pods)
        replacement, why = forecast_replacement(members, etcd.why_not, other_revision, diagnosis)
        if replacement is Replacement.POSSIBLE and etcd.provided_that:
            why = f"if {etcd.provided_that}"
        elif replacement is Replacement.RESTORE:
            why = str(recover_instead(stateful_set, why))
        surveyed = SurveyedEtcd(
            namespace=etcd.namespace,
            name=etcd.name,
            members=members,
            replacement=replacement,
            why=why,
            diagnosis=diagnosis if diagnosis and not diagnosis.is_healthy else None,
        )
        return ExaminedEtcd(etcd, surveyed, evidence, diagnosis, refusals)

    async def _by_one_member(
        self, etcd: HostedEtcd, stateful_set: Object, members: list[SurveyedMember]
    ) -> Evidence | None:
        """Ask one member of a cluster whose pods are all Ready; None unless it answers as a healthy voter.

        Its status shows the alarms of all members, a lost quorum, and an expired certificate. A probe may show none.
        """
        try:
            async with asyncio.timeout_at(self._deadline), self._at_once:
                container = await self._container(etcd, stateful_set["spec"]["template"])
                answer = await self._answer(etcd.namespace, container, members[0].pod)
        except TimeoutError:
            return None
        if not (answer.value and answer.value.is_healthy_voter):
            return None
        first, *others = [await self._member(etcd, stateful_set, member) for member in members]
        return Evidence(
            stateful_set, [replace(first, answer=answer), *others], self._now(), container=container
        )

    async def _evidence(
        self, etcd: HostedEtcd, stateful_set: Object, members: list[SurveyedMember], *, thoroughly: bool
    ) -> Evidence:
        evidence = await self._examined(stateful_set) if thoroughly else None
        if evidence is None:
            found = await gather(*(self._member(etcd, stateful_set, member) for member in members))
            evidence = Evidence(stateful_set, list(found), self._now())
            has_alarm = any(map(alarms_in, evidence.statuses.values()))
            # A pod that is Ready without a majority of the pods may be all that is left of the member list.
            may_have_left = (
                any(each.is_healthy for each in members) and diagnose(evidence).cure is Cure.RESTORE
            )
            may_be_new = (
                not evidence.statuses
                and any(map(has_no_history, found))
                and not any(each.is_healthy for each in members)
            )
            if (has_alarm or may_have_left or may_be_new) and not thoroughly:
                evidence = await self._examined(stateful_set) or evidence
        if any(member.logs.is_forbidden for member in evidence.members):
            self.without_logs.add(etcd.namespace)
        return evidence

    def _now(self) -> datetime:
        return now_of(self._tools.cluster) if self._tools else datetime.now(UTC)

    async def _examined(self, stateful_set: Object) -> Evidence | None:
        """Collect the preflight's evidence; None without `tools`, after the deadline, or when rate-limited."""
        if self._tools is None:
            return None
        try:
            async with asyncio.timeout_at(self._deadline + EXAMINATION_SECONDS), self._at_once:
                return await examine_once(self._tools, stateful_set, self._seconds + EXAMINATION_SECONDS)
        except (TimeoutError, NotSent):
            return None

    async def _member(self, etcd: HostedEtcd, stateful_set: Object, member: SurveyedMember) -> MemberEvidence:
        """Return a member's evidence from the listings; for a failed member, add status and logs until the deadline."""
        pod = self._pods.pods.get((etcd.namespace, member.pod), MISSING)
        node = None
        if pod.node and self._nodes is not None:
            node = NodeEvidence(
                pod.node, self._nodes.get(pod.node, False), is_deleted=pod.node not in self._nodes
            )
        found = MemberEvidence(member.pod, etcd.container, pod.pod, node=node)
        if member.is_healthy or (node and not node.is_ready):
            return found
        try:
            async with asyncio.timeout_at(self._deadline), self._at_once:
                if can_be_asked(pod, self._nodes):
                    container = await self._container(etcd, stateful_set["spec"]["template"])
                    found = replace(found, answer=await self._answer(etcd.namespace, container, member.pod))
                if self._tools is not None and not (found.status and found.status.is_healthy_voter):
                    return await collect_member(self._tools.cluster, etcd.namespace, found)
        except TimeoutError:
            pass  # diagnose with the evidence collected so far
        except (ClusterError, Unreachable) as error:
            return replace(found, logs=Logs(unread=str(error)))
        return replace(found, logs=Logs(unread="the survey's time limit expired before the log was read"))

    async def _container(self, etcd: HostedEtcd, template: Object) -> Object:
        """Return the etcd container with the options from its ConfigMaps, which may hold its URLs and TLS files."""
        config_maps = ConfigMaps()
        if self._tools is not None:
            config_maps = await read_config_maps(
                self._tools.cluster,
                etcd.namespace,
                [template["spec"]],
                etcd.container,
                first_pod=f"{etcd.name}-0",
            )
        spec = spec_as_started(template, etcd.container, config_maps)
        container: Object = spec["containers"][container_index(spec, etcd.container)]
        return container

    async def _answer(self, namespace: str, container: Object, pod: str) -> CommandOutcome[MemberStatus]:
        """Query a member's status with the most likely etcdctl options; if those fail, try all other candidates."""

        async def by(access: EtcdctlAccess) -> CommandOutcome[MemberStatus]:
            place = ReachedBy(namespace, container["name"], access)
            return await answer_of(partial(self._etcd.status, place, pod, seconds=ANSWER_SECONDS))

        first, *_ = accesses(container, self._settings, namespace)
        answer = await by(first)
        if answer.kind is not OutcomeKind.FAILED and NO_ENV not in answer.words:
            return answer
        search = AccessSearch(container, self._settings, namespace, [answer.words])
        answers: list[CommandOutcome[MemberStatus]] = []
        while not any(each.value or each.is_denied for each in answers) and (others := search.untried()):
            answers += await gather(*(by(access) for access in others))
            search.failed_with(each.words for each in answers)
        alive = [each for each in answers if each.value] + [
            each for each in (answer, *answers) if each.is_denied
        ]
        silent = [each for each in answers if each.kind is OutcomeKind.NOT_REACHABLE]
        return next(iter(alive + silent), answer)


def _trusting_readiness(evidence: Evidence) -> Evidence:
    members = [replace(each, answer=None) if _is_only_ready(each) else each for each in evidence.members]
    return replace(evidence, members=members)


def _is_only_ready(member: MemberEvidence) -> bool:
    """Whether a Ready pod could not be queried, so that its readiness is better evidence than the failed query."""
    is_expired = member.answer is not None and says_expired(member.answer.words)
    return member.could_not_be_asked and is_ready(member.pod) and not is_expired
