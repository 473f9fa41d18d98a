"""The fourth stage: whether a new member can start from the pod template, and be reached by its name."""

from replace_etcd.diagnosis.advice.combined import remedy_to_prove_template
from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.released_rollout import damage_by_rollout
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.permissions import HeadlessService, observe_service
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Judged
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.stages.members import IdentifiedEtcd
from replace_etcd.preflight.stateful_set.new_member import check_probes, check_service, needed_service
from replace_etcd.preflight.stateful_set.rollout import check_rollout
from replace_etcd.preflight.trials.probes import try_name
from replace_etcd.steps.step import report_progress


async def examine_template(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd
) -> Judged[str]:
    """Check the rollout, the headless Service and the probes; return the Service if the run has to change it."""
    report_progress("check new member")
    cause = etcd.members.cause_of(etcd.replica)
    original = etcd.original_flag(procedure)
    checks = [
        check_rollout(
            etcd.manifest,
            procedure,
            etcd.replaced,
            etcd.resumption,
            cause=cause,
            original=original,
            rollback=_remedy_to_roll_back(etcd),
            damage=damage_by_rollout(incident_of(etcd.members.observed)),
            revisions=etcd.members.observed.revisions,
        )
    ]
    if not procedure.needs_service(etcd.resumption):
        return Judged("", checks)
    service_to_widen, verdicts = await examine_service(attempt, procedure, etcd)
    return Judged(
        service_to_widen, [*checks, *verdicts, check_probes(etcd.manifest, procedure, etcd.members.statuses)]
    )


def _remedy_to_roll_back(etcd: IdentifiedEtcd) -> Remedy | None:
    """Return the remedy for a template from which no pod has started. Defer to the member's own repair, if any."""
    failed = etcd.members.diagnosis.of(etcd.replica)
    if failed is None or etcd.resumption.is_half_done:
        return None
    has_repair = failed.cause.cure is Cure.REPAIR and failed.remedy and failed.remedy.commands
    if has_repair and not etcd.replaced.may_move:
        return Remedy.of("repair the cause of the failure first")
    return remedy_to_prove_template(incident_of(etcd.members.observed))


async def examine_service(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd
) -> Judged[str]:
    """Check the Service that gives the new member its DNS name. If it may not be read, a survivor tries the name."""
    name = needed_service(etcd.manifest, procedure, etcd.replaced)
    try:
        seen = await observe_service(attempt.tools, attempt.namespace, name) if name else None
        if seen and seen.publishes_unready is None:
            failed_pod = etcd.manifest.pods[etcd.replica]
            seen = HeadlessService(
                seen.name, await try_name(attempt.tools, etcd.members.observed, etcd.replaced, failed_pod)
            )
    except ReplacementError as error:
        return Judged("", [attempt.refusal_for("service", error)])
    return check_service(seen, attempt.namespace)
