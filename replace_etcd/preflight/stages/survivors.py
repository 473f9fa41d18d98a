"""The third stage: confirms that the failed member is silent, and meanwhile checks permissions and survivors."""

import time
from dataclasses import dataclass, field, replace

from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.large_database import check_size
from replace_etcd.models.plan import Check
from replace_etcd.models.request import JoinAs
from replace_etcd.observation.access import ReachedBy
from replace_etcd.observation.survivors import compare_survivors, read_alarms, read_user_list
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.credentials.root_identity import check_administration, choose_client_secret
from replace_etcd.preflight.facts import Members, RootClient
from replace_etcd.preflight.members import cause, survivors
from replace_etcd.preflight.members.joining import joins_as_learner
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.stages.members import IdentifiedEtcd
from replace_etcd.preflight.stages.objects import ExaminedObjects, examine_rights
from replace_etcd.preflight.trials.probes import choose_client_endpoint, probe_failed_member
from replace_etcd.runtime.gather import gather
from replace_etcd.snapshot.on_worker import directory_problem
from replace_etcd.steps.step import report_progress


@dataclass(frozen=True)
class Silence:
    """What is known of the failed member once a survivor has probed it."""

    members: Members
    checks: list[Check]
    since: float | None = None
    """When the failed member first failed to answer, by the monotonic clock; None if no probe was needed."""
    diagnosis: EtcdDiagnosis | None = None
    """The diagnosis as the plan shows it, if the cause was checked."""


@dataclass(frozen=True)
class AskedSurvivors:
    """Whether the survivors can let the failed member go, and who administers them."""

    client: RootClient
    checks: list[Check]
    has_own_alarm: bool = False
    """Whether the failed member has raised an alarm."""
    is_fatal: bool = False


@dataclass(frozen=True)
class ConfirmedEtcd(IdentifiedEtcd):
    """An etcd whose failed member was probed, and whose survivors were checked."""

    silence: Silence = field(kw_only=True)
    has_own_alarm: bool = False
    is_fatal: bool = False
    """Whether the survivors could not be asked, so that the later stages have nothing to examine."""


async def examine_survivors(
    attempt: PreflightAttempt, objects: ExaminedObjects, etcd: IdentifiedEtcd
) -> ConfirmedEtcd:
    """Check the failed member and the survivors side by side, because the probe of a dead member takes its timeout."""
    silence, others = await gather(
        confirm_silence(attempt, objects.procedure, etcd),
        _examine_rights_and_survivors(attempt, objects, etcd),
    )
    return ConfirmedEtcd(
        manifest=etcd.manifest,
        members=silence.members,
        replaced=etcd.replaced,
        resumption=survivors.with_standing_alarm(etcd.resumption)
        if others.has_own_alarm
        else etcd.resumption,
        checks=[*silence.checks, *others.checks],
        client=others.client,
        silence=silence,
        has_own_alarm=others.has_own_alarm,
        is_fatal=others.is_fatal,
    )


async def confirm_silence(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd
) -> Silence:
    """Confirm from a survivor that the failed member does not answer, then check the cause of its failure."""
    report_progress("check silence")
    members = etcd.members
    replica = etcd.replica
    checks: list[Check] = []
    since = None
    if cause.needs_probe(members, etcd.replaced, etcd.resumption):
        is_running = etcd.manifest.pods[replica].container(etcd.manifest.container).is_running
        since = time.monotonic() if is_running else members.observed.asked_at
        try:
            probes = await probe_failed_member(
                attempt.tools, members.observed, etcd.replaced, container_is_running=is_running
            )
        except ReplacementError as error:
            return Silence(members, [attempt.refusal_for("check silence", error)], since)
        members, checks = cause.check_silence(procedure, members, etcd.replaced, probes)
    checks += cause.check_cause(
        etcd.manifest,
        members,
        replica,
        etcd.resumption,
        may_move=etcd.replaced.may_move,
        is_named=bool(attempt.request.failed_replica) and not attempt.request.only_if_failed,
    )
    return Silence(
        members, checks, since, cause.diagnosis_for_plan(members.diagnosis, replica, etcd.resumption)
    )


async def _examine_rights_and_survivors(
    attempt: PreflightAttempt, objects: ExaminedObjects, etcd: IdentifiedEtcd
) -> AskedSurvivors:
    rights = await examine_rights(attempt, objects)
    asked = await ask_survivors(attempt, objects.procedure, etcd)
    return replace(asked, checks=[*rights, *asked.checks])


async def ask_survivors(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd
) -> AskedSurvivors:
    """Check that the survivors keep the quorum, have the same data, and can be administered."""
    report_progress("check survivors")
    tools = attempt.tools
    members = etcd.members
    replaced = etcd.replaced
    pods = [survivor.pod for survivor in replaced.survivors]
    checks = check_statuses_and_quorum(procedure, etcd, attempt.request.join_as)
    chosen = choose_client_secret(
        etcd.members.observed, attempt.request.client_secret, etcd.resumption.unfinished, tools.settings
    )
    has_own_alarm = False
    try:
        alarms = await read_alarms(tools, members.observed, pods[0])
        has_own_alarm, verdicts = survivors.check_alarms(alarms, members, replaced, etcd.resumption)
        checks += [*verdicts, *survivors.check_etcd_version(members.statuses.values())]

        user_list = await read_user_list(tools, members.observed, pods[0])
        client, verdicts = check_administration(user_list, etcd.client, chosen, replaced.survivors)
        checks += verdicts
        if user_list.exit_code == 0:
            checks.append(survivors.check_data(await compare_survivors(tools, members.observed, pods)))
    except ReplacementError as error:
        checks.append(attempt.refusal_for("check survivors", error))
        return AskedSurvivors(etcd.client, checks, has_own_alarm, is_fatal=True)

    size = ClusterHealth(members.statuses).database_size
    checks += check_size(size)
    obstacle = directory_problem(tools.settings, size)
    checks.append(
        survivors.check_snapshot(
            tools.settings.snapshot_dir, size, obstacle, is_required=attempt.request.require_snapshot
        )
    )
    try:
        client, verdicts = await choose_client_endpoint(
            tools, ReachedBy.of(members.observed), client, replaced.survivors
        )
    except ReplacementError as error:
        verdicts = [attempt.refusal_for("choose client endpoint", error)]
    return AskedSurvivors(client, [*checks, *verdicts], has_own_alarm)


def check_statuses_and_quorum(
    procedure: PlannedProcedure, etcd: IdentifiedEtcd, join_as: JoinAs
) -> list[Check]:
    """Return the verdicts that the survivors' statuses settle."""
    version = next(iter(etcd.members.statuses.values())).version
    as_learner = joins_as_learner(etcd.manifest, procedure, etcd.client, version, join_as)
    voters = etcd.replaced.voters(etcd.manifest)
    return [
        *survivors.check_statuses(etcd.members, etcd.replaced, etcd.resumption),
        survivors.check_quorum(voters, len(etcd.replaced.survivors), joins_as_learner=as_learner),
        survivors.check_raft_indexes(etcd.members, etcd.replaced),
    ]
