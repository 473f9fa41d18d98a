"""The second stage: observes the etcd, and checks that a majority serves and that exactly one member has failed."""

from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from functools import partial

from replace_etcd.diagnosis.evidence.health import is_only_sampled
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.repair.membership import pods_that_left, recovery_adds_members
from replace_etcd.etcd.client_pod import TrialClient
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, RootCause
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.plan import Check, Resume, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.files import has_known_scripts
from replace_etcd.observation.observe import (
    WaitLimits,
    observe,
    with_every_key_compared,
    with_majority_of_others,
)
from replace_etcd.observation.value import Observation
from replace_etcd.preflight import etcd
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.credentials.certificates import check_certificates, required_validity
from replace_etcd.preflight.credentials.root_identity import (
    choose_client_secret,
    refuse_without_client_pod,
    refuse_without_secret,
    running_client,
)
from replace_etcd.preflight.facts import (
    Judged,
    Manifest,
    Members,
    ReplacedMember,
    Resumption,
    RootClient,
    Unfinished,
)
from replace_etcd.preflight.members import move, resume
from replace_etcd.preflight.members.failed_member import find_failed_member
from replace_etcd.preflight.members.joining import check_member_names
from replace_etcd.preflight.members.membership import check_initial_cluster
from replace_etcd.preflight.members.old_data import refuse_undecided_data, with_decision
from replace_etcd.preflight.members_left import first_to_return, refuse_members_left
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.stages.certificates import find_certificates
from replace_etcd.preflight.stages.objects import ExaminedObjects
from replace_etcd.preflight.trials import client_pod
from replace_etcd.preflight.trials.held_back import bring_back_held_back
from replace_etcd.preflight.trials.pods import await_missing_pods
from replace_etcd.steps.step import report_progress

LIMITS = WaitLimits(answer=5, slow_answer=10.0, election=15.0, start=25.0, defragmentation=45.0, pause=0.5)
"""An election takes one or two seconds. The kubelet pauses 10 s, then 20 s, before it restarts a container."""
NAME = "check etcd"
COMPARISON_SECONDS = 3000


@dataclass(frozen=True)
class IdentifiedEtcd:
    """An etcd with a majority, and the member to replace."""

    manifest: Manifest
    """With the pods as they were when the members were asked."""
    members: Members
    replaced: ReplacedMember
    resumption: Resumption
    checks: list[Check]
    client: RootClient = field(default_factory=RootClient)

    @property
    def replica(self) -> str:
        """The pod of the member to replace."""
        return self.replaced.replica

    @property
    def resume(self) -> Resume | None:
        """Where the run continues an unfinished replacement."""
        return self.resumption.resume

    @property
    def database_bytes(self) -> int:
        """The size of the largest database among the survivors."""
        return max(self.members.statuses[survivor.pod].db_size for survivor in self.replaced.survivors)

    def original_flag(self, procedure: PlannedProcedure) -> FlagPlace:
        """Return `--initial-cluster-state` as it was before any edit."""
        return procedure.original_flag(self.manifest, self.resumption.unfinished, self.members.statuses)


@dataclass(frozen=True)
class Unidentified:
    """What is known of an etcd in which no member can be replaced."""

    checks: list[Check]
    members: Members | None = None
    replica: str = ""
    resume: Resume | None = None


async def examine_members(
    attempt: PreflightAttempt, objects: ExaminedObjects, until_the_end: AsyncExitStack
) -> IdentifiedEtcd | Unidentified:
    """Observe the etcd, and identify the member to replace. `until_the_end` deletes a client Pod, if one starts."""
    report_progress(NAME)
    patience = partial(_patience, is_resumed=objects.unfinished.record is not None)
    as_root = partial(_start_client_pod, attempt, objects, until_the_end)
    try:
        held_checks = await bring_back_held_back(attempt, objects.manifest, objects.unfinished)
        manifest = objects.manifest.with_pods(await await_missing_pods(attempt.tools, objects.manifest))
        observed = await observe(attempt.tools, manifest.objects, LIMITS, patience=patience, as_root=as_root)
        if slow := move.too_slow_to_ask(
            objects.procedure.members_of(observed), objects.unfinished, attempt.request
        ):
            observed = await with_majority_of_others(attempt.tools, observed, slow)
        if _may_have_wrong_value(attempt, objects.unfinished, observed):
            observed = await with_every_key_compared(attempt.tools, observed, COMPARISON_SECONDS)
    except ReplacementError as error:
        return Unidentified([attempt.refusal_for(NAME, error)])
    if refusal := etcd.refuse_needed_learner_pod(observed):
        return Unidentified([*held_checks, refusal], objects.procedure.members_of(observed))
    # Ignore members in learner Pods, so that their stopped replica counts as failed and its replacement resumes.
    observed = observed.without_learner_pods()
    found = await judge_members(attempt, manifest, objects.procedure, objects.unfinished, observed)
    return replace(found, checks=[*held_checks, *found.checks])


def _may_have_wrong_value(attempt: PreflightAttempt, unfinished: Unfinished, observed: Observation) -> bool:
    """Whether only a comparison of every key can show why the named replica is to be replaced.

    `diagnose` names a replica for that reason. An alert, which has an incident, must not make us read a whole database.
    """
    request = attempt.request
    has_other_reason = request.new_volume or request.incident or unfinished.record or attempt.is_drill
    if not request.failed_replica or has_other_reason:
        return False
    return is_only_sampled(observed) and diagnose(observed).is_healthy


def _patience(observed: Observation, limits: WaitLimits, *, is_resumed: bool) -> float:
    seconds, awaited = etcd.what_to_await(observed, limits, is_resumed=is_resumed)
    if seconds:
        report_progress(f"waiting for {awaited}")
    return seconds


async def _start_client_pod(
    attempt: PreflightAttempt, objects: ExaminedObjects, until_the_end: AsyncExitStack, observed: Observation
) -> TrialClient | Check:
    """Start a client Pod that can read the members' status as root; return a refusal if that fails."""
    manifest = objects.manifest.with_pods(observed.pods)
    client = choose_client_secret(
        observed, attempt.request.client_secret, objects.unfinished, attempt.settings
    )
    if isinstance(client, Remedy):
        return refuse_without_secret(observed.health, client)
    if not attempt.may_create_pods:
        return refuse_without_client_pod(observed.health, client)
    members = objects.procedure.members_of(observed)
    member = client_pod.member_for_client(members.observed)
    fields = objects.needs.target_fields(manifest, [manifest.pods[member]], attempt.settings)
    try:
        certificates, checks = await find_certificates(attempt.tools, manifest, members, member)
        target = client_pod.partial_target(manifest, members, client, certificates, fields)
        target, verdicts = await client_pod.admit_client_pod(
            attempt, manifest, objects.procedure, target, member
        )
        refusals = [each for each in (*checks, *verdicts) if each.verdict is Verdict.REFUSE]
        if obstacles := [statement for each in refusals for statement in each.statements]:
            return refuse_without_client_pod(observed.health, client, *obstacles)
        return await client_pod.start_client_pod(attempt.tools, target, until_the_end, observed)
    except ReplacementError as error:
        attempt.raise_if_transient(error)
        return refuse_without_client_pod(observed.health, client, str(error))


async def judge_members(
    attempt: PreflightAttempt,
    manifest: Manifest,
    procedure: PlannedProcedure,
    unfinished: Unfinished,
    observed: Observation,
) -> IdentifiedEtcd | Unidentified:
    """Refuse unless a majority serves; then find the failed member, and where an earlier run has stopped."""
    request = attempt.request
    manifest = manifest.with_pods(observed.pods)
    members = procedure.members_of(with_decision(observed, manifest.container, request.source, unfinished))
    diagnosis = diagnose(members.observed)
    checks = [observed.why_no_trial_client] if observed.why_no_trial_client else []
    checks += check_certificates(members, required_validity(request))
    if diagnosis.root_cause is RootCause.OTHER_LEADER or members.observed.originals:
        return Unidentified([*checks, etcd.refuse_for_whole_etcd(members, diagnosis)], members)
    if observed.why_no_trial_client and diagnosis.cure is not Cure.RESTORE:
        return Unidentified(checks, members)
    if not (request.new_volume and move.only_slow_disk_is_locked(observed)):
        checks.append(etcd.check_defragmentation(observed))
        if observed.locked:
            return Unidentified(checks, members)
    if left := pods_that_left(members.observed, members.statuses):
        first = first_to_return(manifest, members.listed, left)
        checks.append(await _refuse_members_left(attempt, manifest, members.without(left), first, left))
        return Unidentified(checks, members, first.replica)

    majority, verdicts = _judge_majority(attempt, members, diagnosis, unfinished)
    checks += verdicts
    if majority is None:
        return Unidentified(checks, members)

    return _identify_member(attempt, manifest, procedure, unfinished, majority, checks=checks)


def _identify_member(
    attempt: PreflightAttempt,
    manifest: Manifest,
    procedure: PlannedProcedure,
    unfinished: Unfinished,
    majority: Members,
    *,
    checks: list[Check],
) -> IdentifiedEtcd | Unidentified:
    """Find the member that has failed or is to move. The result has the earlier `checks`, too."""
    request = attempt.request
    checks = [*checks]
    if mover := move.serving_member_to_move(majority, unfinished, request):
        checks.append(move.check_serving_member(manifest, majority, mover))
        if checks[-1].verdict is Verdict.REFUSE:
            return Unidentified(checks, majority, mover)
        majority = majority.without([mover])
    elif attempt.is_drill:
        mover = request.failed_replica or ""
        checks.append(_check_drill(manifest, majority, mover))
        if checks[-1].verdict is Verdict.REFUSE:
            return Unidentified(checks, majority, mover)
        majority = majority.without([mover])

    found = find_failed_member(manifest, procedure, majority, unfinished, request)
    checks += found.checks
    if not found.replaced.survivors:
        checks += check_member_names(majority.listed, found.replaced)
        return Unidentified(checks, majority, found.replaced.replica, found.resumption.resume)
    if not found.resumption.has_new_voter:
        checks.append(check_initial_cluster(manifest, procedure, majority.listed, found.replaced))
    client = running_client(
        majority.observed,
        choose_client_secret(majority.observed, request.client_secret, unfinished, attempt.settings),
    )
    may_move = not found.replaced.other_members and move.may_leave_ready_node(
        manifest, majority, found.replaced.replica, found.resumption, request
    )
    replaced = replace(found.replaced, serves=bool(mover), is_drilled=attempt.is_drill, may_move=may_move)
    return IdentifiedEtcd(manifest, majority, replaced, found.resumption, checks, client)


def _check_drill(manifest: Manifest, members: Members, replica: str) -> Check:
    """Refuse unless etcd is healthy. A drill's Pods and its snapshot must not burden an etcd in trouble."""
    name = "healthy etcd"
    if not members.diagnosis.is_healthy:
        return Check.refuse(name, ["a drill needs a healthy etcd", members.diagnosis.summary], members.advice)
    if replica not in members.statuses:
        evidence = f"StatefulSet {manifest.name} has no replica {replica}"
        return Check.refuse(
            "the named replica", evidence, f"name {' or '.join(members.statuses)}, or no replica"
        )
    return Check.ok(name, f"{replica} is checked as if it had failed")


async def _refuse_members_left(
    attempt: PreflightAttempt, manifest: Manifest, voters: Members, first: ReplacedMember, left: list[str]
) -> Check:
    is_by_hand = not recovery_adds_members(manifest.stateful_set, manifest.etcd_container)
    try:
        is_known = is_by_hand and await has_known_scripts(attempt.tools, manifest.objects, voters.statuses)
    except ReplacementError as error:
        return attempt.refusal_for(NAME, error)
    return refuse_members_left(manifest, voters, first, left, has_known_scripts=is_known)


def _judge_majority(
    attempt: PreflightAttempt, members: Members, diagnosis: EtcdDiagnosis, unfinished: Unfinished
) -> Judged[Members | None]:
    """Return the members that count for the majority; None if they cannot tell which member has failed."""
    observed = members.observed
    if len(members.statuses) < observed.quorum:
        return Judged(None, [etcd.refuse_without_majority(members, diagnosis)])
    checks = etcd.check_access(observed.etcdctl)
    try:
        fatal = etcd.refuse_unusable_list(members)
    except ReplacementError as error:
        fatal = attempt.refusal_for(NAME, error)
    if fatal:
        return Judged(None, [*checks, fatal])
    checks.append(etcd.check_member_list(members))
    if observed.why_no_trial_client:
        return Judged(None, checks)
    if fatal := etcd.refuse_missing_pods(observed, diagnosis):
        return Judged(None, [*checks, fatal])
    checks += etcd.check_problem_of_cluster(members, diagnosis, unfinished)
    members = members.without([each.pod for each in diagnosis.failed if each.cause is Cause.DIFFERENT_DATA])
    members = members.without(resume.just_removed(members, unfinished))
    if fatal := refuse_undecided_data(members, diagnosis, attempt.request.source):
        return Judged(None, [*checks, fatal])
    return Judged(members, checks)
