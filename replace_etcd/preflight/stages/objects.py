"""The first stage: the admin cluster, the record, the StatefulSet with its procedure, and the permissions."""

from dataclasses import dataclass, field, replace

from replace_etcd.diagnosis.advice.combined import recover_instead
from replace_etcd.diagnosis.changes.owners import DANGER, refuse_active
from replace_etcd.diagnosis.etcd_start import check_etcd_start
from replace_etcd.kubernetes.argo_cd import ARGO_CD
from replace_etcd.kubernetes.edits.disruption_budget import usual_budget_name
from replace_etcd.kubernetes.edits.scale import is_stopped_by_recovery
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.kubernetes.objects import NotFound, StatefulSet
from replace_etcd.kubernetes.pods.trial_pod import delete_left_over_and_drill
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name
from replace_etcd.kubernetes.shapes.hosted_etcd import too_few
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.plan import Check, any_refusal
from replace_etcd.models.request import Procedure
from replace_etcd.observation import namespace
from replace_etcd.observation.files import read_pod_needs
from replace_etcd.observation.healers import read_healers
from replace_etcd.observation.lookup import find_container, find_requested
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.observation.permissions import missing_rights, observe_limits
from replace_etcd.preflight import objects, user_cluster
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.credentials.rights import (
    check_rights,
    needed_rights,
    pod_volume_rights,
    with_names,
)
from replace_etcd.preflight.credentials.root_identity import check_client_secret
from replace_etcd.preflight.facts import Budget, Judged, Manifest, Members, PodNeeds, Product, Unfinished
from replace_etcd.preflight.members.resume import check_record
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.procedures import choice
from replace_etcd.preflight.procedures.runbook import PlannedRunbook
from replace_etcd.preflight.stateful_set.controllers import check_empty_dirs, check_who_replaces
from replace_etcd.record.unfinished_recovery import unfinished_recovery
from replace_etcd.settings import Settings
from replace_etcd.steps.step import report_progress
from replace_etcd.steps.toolbox import Toolbox

NAME = "check objects"


@dataclass(frozen=True)
class ExaminedObjects:
    """What the objects show before any member is asked."""

    manifest: Manifest
    """Its StatefulSet is empty if none was found."""
    procedure: PlannedProcedure = field(default_factory=PlannedRunbook)
    """The runbook, until a procedure is chosen."""
    checks: list[Check] = field(default_factory=list)
    is_fatal: bool = False
    """Whether a refusal leaves the later stages nothing to examine."""
    error: ReplacementError | None = None
    """The error of the read that has ended `examine_manifest`."""
    members: Members | None = None
    """Set only if the StatefulSet is too small for a replacement, to give the diagnosis's advice instead."""
    unfinished: Unfinished = field(default_factory=Unfinished)
    budget: Budget = field(default_factory=Budget)
    needs: PodNeeds = field(default_factory=PodNeeds)


@dataclass(frozen=True)
class _AdminCluster:
    checks: list[Check]
    checks_if_vendors: list[Check] = field(default_factory=list)
    unfinished: Unfinished = field(default_factory=Unfinished)


async def examine_objects(attempt: PreflightAttempt) -> ExaminedObjects:
    """Find and check the StatefulSet, its etcd container, `--initial-cluster-state` and the PodDisruptionBudget."""
    report_progress("checking the cluster")
    admin = await _examine_admin_cluster(attempt)
    checks = [*admin.checks, *await _delete_left_over_trial(attempt)]

    report_progress(NAME)
    manifest, refusals = await _find_stateful_set(attempt, admin.unfinished)
    if refusals:
        return ExaminedObjects(manifest, checks=[*checks, *refusals], is_fatal=True)
    checks = user_cluster.for_product(checks, manifest)
    if manifest.is_vendors:
        checks += user_cluster.for_resumption(admin.checks_if_vendors, admin.unfinished)

    examined = await examine_manifest(attempt, manifest, admin.unfinished)
    examined = replace(examined, checks=[*checks, *examined.checks], unfinished=admin.unfinished)
    if examined.error:
        return replace(examined, checks=[*examined.checks, attempt.refusal_for(NAME, examined.error)])
    return examined if examined.is_fatal else await _with_budget_and_needs(attempt, examined)


async def _examine_admin_cluster(attempt: PreflightAttempt) -> _AdminCluster:
    """Check that the admin cluster answers, and that a replacement is allowed in this user cluster."""
    tools = attempt.tools
    try:
        checks = objects.check_version(await namespace.read_version(tools))
    except ReplacementError as error:
        return _AdminCluster([attempt.refusal_for("check admin cluster", error)])
    checks_if_vendors = []
    try:
        owner = await namespace.read_owner(tools, attempt.namespace)
        checks += user_cluster.check_user_cluster(owner)
        checks_if_vendors = user_cluster.check_owner_is_known(owner, attempt.namespace, tools.settings)
    except ReplacementError as error:
        checks.append(attempt.refusal_for("check user cluster", error))
    unfinished, verdicts = await examine_record(attempt)
    checks += verdicts
    try:
        checks.append(
            objects.check_fleet_stop(await stop_reason(tools), unfinished, tools.settings.stop_config_map)
        )
    except ReplacementError as error:
        checks.append(attempt.refusal_for("fleet stop", error))
    return _AdminCluster(checks, checks_if_vendors, unfinished)


async def examine_record(attempt: PreflightAttempt) -> Judged[Unfinished]:
    """Find the unfinished replacement that this run continues."""
    try:
        found = await namespace.observe_record(attempt.tools, attempt.namespace, attempt.workflow_id)
    except ReplacementError as error:
        return Judged(Unfinished(), [attempt.refusal_for("check record", error)])
    return check_record(found, attempt.request, attempt.run_id, attempt.settings.record)


async def _delete_left_over_trial(attempt: PreflightAttempt) -> list[Check]:
    try:
        if not attempt.request.dry_run:
            await delete_left_over_and_drill(attempt.tools, attempt.namespace)
    except ReplacementError as error:
        return [attempt.refusal_for("delete left over trial", error)]
    return []


async def _find_stateful_set(attempt: PreflightAttempt, unfinished: Unfinished) -> Judged[Manifest]:
    begun = unfinished.target.stateful_set if unfinished.target else None
    try:
        found = await find_requested(attempt.tools, attempt.request, begun)
    except ReplacementError as error:
        return Judged(Manifest.of(StatefulSet(), attempt.settings), [attempt.refusal_for(NAME, error)])
    if found.stateful_set:
        return Judged(Manifest.of(found.stateful_set, attempt.settings), [])
    refusal = objects.refuse_stateful_set(found, unfinished, attempt.namespace, attempt.settings.record)
    return Judged(Manifest.of(StatefulSet(), attempt.settings), [refusal])


async def examine_manifest(
    attempt: PreflightAttempt, manifest: Manifest, unfinished: Unfinished, *, with_pods: bool = True
) -> ExaminedObjects:
    """Judge the StatefulSet as it is written. `discover`, `survey` and `doctor` run this too, so all commands agree.

    The pods only matter as proof that an option which looks wrong does work: see `template.judge`.
    """
    tools = attempt.tools
    product, checks = check_who_replaces(manifest.stateful_set, unfinished)
    if any_refusal(checks):
        return ExaminedObjects(manifest, checks=checks, is_fatal=True)
    try:
        if unusable := await _refuse_unusable(tools, manifest, with_pods=with_pods):
            return replace(unusable, checks=[*checks, *unusable.checks])
        if with_pods:
            pods = await namespace.read_pods(tools, manifest.stateful_set)
            manifest = replace(manifest, pods=pods, read_at=namespace.read_time(tools))
        checks.append(objects.report_size(manifest))
        manifest = replace(manifest, container=await find_container(tools, manifest.stateful_set))
        manifest = await _with_options(tools, manifest, unfinished)
        procedure, verdicts = await _choose_procedure(attempt, manifest, product, unfinished)
    except NotFound as error:
        return ExaminedObjects(
            manifest, checks=[*checks, objects.refuse_flag(manifest, error)], is_fatal=True
        )
    except ReplacementError as error:
        return ExaminedObjects(manifest, checks=checks, is_fatal=True, error=error)

    procedure, flag_checks = _with_flag(procedure, manifest, attempt.settings)
    checks += [*verdicts, *flag_checks]
    if any_refusal(checks):
        return ExaminedObjects(manifest, procedure, checks, is_fatal=True)
    unpaused = await _examine_healers(attempt, manifest, procedure, unfinished)
    checks += [
        check for check in procedure.check_managers(manifest) if not (unpaused and check.name == ARGO_CD)
    ]
    checks += unpaused
    checks += await _examine_copy(attempt, procedure.flag)
    checks += check_etcd_start(
        manifest.objects,
        procedure.joining,
        allows_pre_stop=procedure.runs_learner,  # the learner Pod has no hooks, and no other pod is restarted
        is_rehearsed=procedure.runs_learner,
    )
    return ExaminedObjects(manifest, procedure, checks)


async def _examine_healers(
    attempt: PreflightAttempt, manifest: Manifest, procedure: PlannedProcedure, unfinished: Unfinished
) -> list[Check]:
    """Refuse a healer that is not paused. An unfinished replacement is not refused: it is safest to finish it."""
    if unfinished.target or not procedure.needs_pause:
        return []
    healers = await read_healers(attempt.tools, manifest.stateful_set)
    refusals = refuse_active(healers, DANGER)
    if refusals or attempt.request.wanted_procedure is Procedure.RUNBOOK:
        return refusals
    return check_empty_dirs(manifest, healers)


async def _refuse_unusable(tools: Toolbox, manifest: Manifest, *, with_pods: bool) -> ExaminedObjects | None:
    """Refuse a StatefulSet that a recovery has locked, or that is too small for a replacement."""
    stateful_set = manifest.stateful_set
    if (with_pods or is_stopped_by_recovery(stateful_set)) and (
        recovery := await unfinished_recovery(tools, stateful_set)
    ):
        refusal = Check.refuse("StatefulSet", recovery.evidence, recovery.remedy)
        return ExaminedObjects(manifest, checks=[refusal], is_fatal=True)
    if not (why := too_few(manifest.replicas)):
        return None
    members = None
    if with_pods:
        members = PlannedRunbook().members_of(await observe(tools, await read_objects(tools, stateful_set)))
    remedy = members.advice if members else recover_instead(stateful_set)
    refusal = Check.refuse("StatefulSet", f"{manifest.namespace}/{manifest.name}: {why}", remedy)
    return ExaminedObjects(manifest, checks=[refusal], is_fatal=True, members=members)


async def _with_options(tools: Toolbox, manifest: Manifest, unfinished: Unfinished) -> Manifest:
    config_maps = await namespace.read_options(
        tools,
        manifest.stateful_set,
        manifest.container,
        manifest.pods.values(),
        known=manifest.config_maps,
        begun=unfinished.target,
    )
    return replace(manifest, config_maps=config_maps)


async def _choose_procedure(
    attempt: PreflightAttempt, manifest: Manifest, product: Product, unfinished: Unfinished
) -> Judged[PlannedProcedure]:
    wanted = attempt.request.wanted_procedure
    if chosen := choice.choose_by_manifest(manifest, product, wanted, unfinished):
        return chosen
    to_keep_pods_stopped = pod_volume_rights(attempt.namespace)
    with_nodes = choice.host_path_of(manifest) is not None
    limits = await observe_limits(
        attempt.tools, manifest.stateful_set, to_keep_pods_stopped, with_nodes=with_nodes
    )
    return choice.choose_by_limits(manifest, product, wanted, limits)


def _with_flag(
    procedure: PlannedProcedure, manifest: Manifest, settings: Settings
) -> Judged[PlannedProcedure]:
    try:
        flag, checks = procedure.find_flag(manifest, copy_name(settings))
    except NotFound as error:
        return Judged(procedure, [objects.refuse_flag(manifest, error)])
    return Judged(replace(procedure, flag=flag), checks)


async def _examine_copy(attempt: PreflightAttempt, flag: FlagPlace) -> list[Check]:
    try:
        found = await namespace.read_copy(attempt.tools, attempt.namespace, flag)
    except ReplacementError as error:
        return [attempt.refusal_for("copy of config map", error)]
    return objects.check_copy_of_config_map(found, flag, attempt.namespace)


async def _with_budget_and_needs(attempt: PreflightAttempt, found: ExaminedObjects) -> ExaminedObjects:
    checks = [
        *found.checks,
        *check_client_secret(found.manifest, attempt.request.client_secret, attempt.settings),
    ]
    budget = Budget(_budget_name(found.manifest, found.unfinished, attempt.settings))
    needs = PodNeeds()
    try:
        budget, verdicts = await examine_budget(
            attempt.tools, found.manifest, found.procedure, found.unfinished
        )
        checks += verdicts
        needs = PodNeeds(*await read_pod_needs(attempt.tools, found.manifest.objects))
    except ReplacementError as error:
        return replace(
            found, checks=[*checks, attempt.refusal_for(NAME, error)], budget=budget, is_fatal=True
        )
    return replace(found, checks=checks, budget=budget, needs=needs)


async def examine_budget(
    tools: Toolbox, manifest: Manifest, procedure: PlannedProcedure, unfinished: Unfinished
) -> Judged[Budget]:
    """Check the PDB. An unfinished replacement may have deleted its PDB, so no other PDB is searched for then."""
    name = _budget_name(manifest, unfinished, tools.settings)
    found = await namespace.read_budget(tools, manifest.stateful_set, name, may_search=not unfinished.target)
    budget = Budget(found.name if found else name, found)
    return Judged(budget, [procedure.check_budget(manifest, budget, unfinished, tools.settings.stateful_set)])


def _budget_name(manifest: Manifest, unfinished: Unfinished, settings: Settings) -> str:
    return unfinished.target.pdb if unfinished.target else usual_budget_name(manifest.name, settings)


async def examine_rights(attempt: PreflightAttempt, found: ExaminedObjects) -> list[Check]:
    """Check every permission that a step uses, as far as the objects are known."""
    report_progress("check rights")
    name = attempt.request.stateful_set or attempt.settings.stateful_set
    settings = with_names(
        attempt.settings, found.manifest.name if found.manifest.stateful_set else name, found.budget.name
    )
    is_shared = not attempt.tools.temporal.owner
    needed = needed_rights(
        settings, attempt.request, found.procedure, is_vendors=found.manifest.is_vendors, is_shared=is_shared
    )
    try:
        missing = await missing_rights(attempt.tools, [right for group in needed for right in group.rights])
    except ReplacementError as error:
        return [attempt.refusal_for("check rights", error)]
    return check_rights(needed, missing)
