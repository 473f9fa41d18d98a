"""The preflight from top to bottom: observe, judge, try, and build the target and the plan."""

import time
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from typing import Any

from replace_etcd.diagnosis.advice.combined import first_step
from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.models.plan import Check, Plan, any_refusal
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.healers import read_healers
from replace_etcd.preflight.actions import actions_of
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Placement
from replace_etcd.preflight.members import snapshot_copy
from replace_etcd.preflight.members.cause import diagnosis_for_move
from replace_etcd.preflight.members.isolated_start import diagnosis_after_trial
from replace_etcd.preflight.pods.placement import without_confirmation
from replace_etcd.preflight.stages.closed_namespace import refuse_closed_namespace
from replace_etcd.preflight.stages.full_volume import name_files_of_full_volume
from replace_etcd.preflight.stages.members import Unidentified, examine_members
from replace_etcd.preflight.stages.new_pod import examine_successor
from replace_etcd.preflight.stages.objects import ExaminedObjects, examine_objects, examine_rights
from replace_etcd.preflight.stages.old_pod import check_old_data, examine_old_pod
from replace_etcd.preflight.stages.own_pods import try_own_pods
from replace_etcd.preflight.stages.site import Site, examine_site
from replace_etcd.preflight.stages.survivors import ConfirmedEtcd, examine_survivors
from replace_etcd.preflight.stages.target import target_of
from replace_etcd.preflight.stages.template import examine_template
from replace_etcd.preflight.trials.isolated_start import try_isolated_starts


async def plan_replacement(attempt: PreflightAttempt) -> Plan:
    """Run every check that has something to examine. The plan has a target only if no check refuses."""
    objects = await examine_objects(attempt)
    if objects.is_fatal:  # a mistyped namespace or a missing permission may be the cause
        is_found = bool(objects.manifest.stateful_set)
        closed = None if is_found else await refuse_closed_namespace(attempt.tools, attempt.namespace)
        checks = [closed] if closed else objects.checks + await examine_rights(attempt, objects)
        return await _refused(attempt, objects, Unidentified([], objects.members), checks)
    needs_pause = objects.procedure.needs_pause
    healers = await read_healers(attempt.tools, objects.manifest.stateful_set) if needs_pause else []
    return (await _plan_for(attempt, objects)).model_copy(update={"healers": healers})


async def _plan_for(attempt: PreflightAttempt, objects: ExaminedObjects) -> Plan:
    async with AsyncExitStack() as until_the_end:
        identified = await examine_members(attempt, objects, until_the_end)
        checks = objects.checks + identified.checks
        if isinstance(identified, Unidentified):
            checks += await examine_rights(attempt, objects)
            return await _refused(attempt, objects, identified, checks)

        etcd = await examine_survivors(attempt, objects, identified)
        checks += etcd.checks
        if etcd.is_fatal:
            return await _refused(attempt, objects, etcd, checks)

        service, verdicts = await examine_template(attempt, objects.procedure, etcd)
        checks += verdicts
        site, verdicts = await examine_site(attempt, objects.procedure, etcd, is_refused=any_refusal(checks))
        checks += verdicts
        if site is None:
            return await _refused(attempt, objects, etcd, checks)

        placement, verdicts = await examine_old_pod(attempt, objects, etcd, site)
        checks = without_confirmation(checks, site.node, placement) + verdicts
        start, verdicts = await examine_successor(
            attempt, objects, etcd, site, placement, is_refused=any_refusal(checks)
        )
        checks = start.corrected(checks) + verdicts
        checks += check_old_data(attempt.request.source, etcd, site.volume, placement)

        if not any_refusal(checks):
            target = target_of(attempt, objects, etcd, site, placement, start=start, service_to_widen=service)
            target, verdicts = await try_own_pods(attempt, start.procedure, etcd, site, target)
            checks += verdicts
        if not any_refusal(checks):
            checks += await try_isolated_starts(attempt, etcd.members, target)
        if any_refusal(checks):
            return await _refused(attempt, objects, etcd, checks, site=site, placement=placement)
    checks = _with_copy(attempt, etcd, target, checks)
    return with_target(_plan(etcd, checks, placement), target, _actions(attempt, objects, target))


def _with_copy(
    attempt: PreflightAttempt, etcd: ConfirmedEtcd, target: ReplacementTarget, checks: list[Check]
) -> list[Check]:
    """Add to the snapshot's check where the snapshot is copied to."""
    tools, directory = attempt.tools, attempt.settings.snapshot_dir
    if directory is None or target.is_removed:
        return checks
    survivors = etcd.manifest.pods_of(etcd.replaced.survivors).values()
    is_optional = tools.has_default_snapshot_dir and not attempt.request.require_snapshot
    clause = snapshot_copy.describe_copy(
        etcd.members.observed.health.database_size,
        directory,
        is_local=bool(tools.temporal.owner),
        may_be_later=is_optional and snapshot_copy.may_stay_in_pod(target, survivors),
    )
    return snapshot_copy.with_copy(checks, clause)


async def _refused(
    attempt: PreflightAttempt,
    objects: ExaminedObjects,
    etcd: ConfirmedEtcd | Unidentified,
    checks: list[Check],
    *,
    site: Site | None = None,
    placement: Placement | None = None,
) -> Plan:
    file_checks = await name_files_of_full_volume(attempt, objects, etcd, site)
    plan = _plan(etcd, checks, placement or Placement())
    checks = plan.checks + file_checks
    # While a starting pod could delete its data, one safe first step replaces every remedy that has commands.
    if etcd.members and (first := first_step(incident_of(etcd.members.observed), etcd.members.diagnosis)):
        checks = [
            Check.of(each.name, each.verdict, each.statements, first) if each.commands else each
            for each in checks
        ]
    diagnosis = plan.diagnosis and diagnosis_after_trial(plan.diagnosis, checks)
    return plan.model_copy(update={"checks": checks, "diagnosis": diagnosis})


def _plan(etcd: ConfirmedEtcd | Unidentified, checks: list[Check], placement: Placement) -> Plan:
    plan = Plan(
        diagnosis=etcd.members.diagnosis if etcd.members else None,
        checks=checks,
        actions=[],
        drained=placement.drained,
        free_volumes=placement.free_volumes,
        members=etcd.members.listed if etcd.members else [],
        resume=etcd.resume,
        made_at=datetime.now(UTC),
    )
    if isinstance(etcd, Unidentified):
        return plan
    silence = etcd.silence
    plan = plan.model_copy(update={"diagnosis": silence.diagnosis or plan.diagnosis})
    if plan.diagnosis and placement.volume_to_leave:
        plan = plan.model_copy(update={"diagnosis": diagnosis_for_move(plan.diagnosis, etcd.replica)})
    if silence.since is None:
        return plan
    # The probe takes longer than the other checks, so a plan lists its verdicts last.
    in_order = sorted(checks, key=lambda check: check in silence.checks)
    return plan.model_copy(update={"checks": in_order, "silent_seconds": time.monotonic() - silence.since})


def _actions(attempt: PreflightAttempt, objects: ExaminedObjects, target: ReplacementTarget) -> list[str]:
    record = objects.unfinished.record
    has_backup = record is not None and record.backup is not None and record.backup.manifest is not None
    changes = objects.procedure.actions(attempt.request, target, has_backup=has_backup)
    return actions_of(changes, target, takes_snapshot=attempt.settings.snapshot_dir is not None)


def with_target(plan: Plan, target: ReplacementTarget, actions: list[str]) -> Plan:
    """Return the accepted plan. Fields that no approval covers move from the target into `Plan.for_steps`."""
    for_steps = _for_steps(target)
    unset = {name: ReplacementTarget.model_fields[name].default for name in for_steps}
    return plan.model_copy(
        update={"actions": actions, "target": target.model_copy(update=unset), "for_steps": for_steps}
    )


def _for_steps(target: ReplacementTarget) -> dict[str, Any]:
    """Return the target's fields that may change after an approval or a worker upgrade without voiding the approval."""
    names = {
        "pod_fields",
        "image_user",
        "resources",
        "database_bytes",
        "pod_labels",
        "revisions",
        "shares_node",
        "trial_claim",
        "security_contexts",
    }
    return target.model_dump(include=names)
