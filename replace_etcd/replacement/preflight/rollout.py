"""The rollout: whether the member can be replaced during an unfinished rollout of the StatefulSet.

Damaged data often shows only when a rollout restarts the pod, and the rollout is then stuck at that pod. The rollout
is halted before the member stops: the runbook sets `OnDelete` itself, and in place the refusal prints that patch.
The check also refuses a rollout that has itself broken the member, and a template from which no etcd has started.
"""

from collections.abc import Sequence

from replace_etcd.diagnosis.advice.combined import remedy_to_prove_template
from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.changes.template_proof import proof_of_template
from replace_etcd.diagnosis.released_rollout import (
    FINISH,
    KEEP_STOPPED,
    NAME,
    Rollout,
    check_strategy,
    damage_by_rollout,
    remedy_to_stop,
    rollout_of,
)
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.halted_rollout import is_halted
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision
from replace_etcd.kubernetes.objects import ControllerRevision, StatefulSet
from replace_etcd.kubernetes.ordinals import is_below_partition
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import START_AGAIN, Remedy
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.replacement.preflight.facts import IdentifiedEtcd, Manifest, ReplacedMember, Resumption
from replace_etcd.replacement.preflight.flag import only_the_flag_differs
from replace_etcd.replacement.preflight.procedure import PlannedProcedure
from replace_etcd.runs.step import report_progress


def examine_rollout(procedure: PlannedProcedure, etcd: IdentifiedEtcd) -> Check:
    """Check the rollout, with what the diagnosis knows of the template."""
    report_progress("check new member")
    return check_rollout(
        etcd.manifest,
        procedure,
        etcd.replaced,
        etcd.resumption,
        cause=etcd.members.cause_of(etcd.replica),
        original=procedure.original_flag_of(etcd),
        rollback=_remedy_to_roll_back(etcd),
        damage=damage_by_rollout(incident_of(etcd.members.observed)),
        revisions=etcd.members.observed.revisions,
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


def check_rollout(
    manifest: Manifest,
    procedure: PlannedProcedure,
    replaced: ReplacedMember,
    resumption: Resumption,
    *,
    cause: Cause | None,
    original: FlagPlace,
    rollback: Remedy | None = None,
    damage: str = "",
    revisions: Sequence[ControllerRevision] = (),
) -> Check:
    """Refuse while a rollout can restart a survivor, or if nothing shows that etcd starts from the template.

    `rollback` is the diagnosis's remedy for such a template. `damage` says how the rollout has broken a member.
    """
    if not resumption.is_half_done and (refusals := check_strategy(manifest.stateful_set)):
        return refusals[0]
    behind = _pods_behind(manifest)
    if not behind:
        return Check.ok(NAME, "every pod has the template's revision")
    evidence = _evidence(manifest.stateful_set, behind)
    survivors = manifest.pods_of(replaced.survivors)
    rollout = rollout_of(manifest.stateful_set, survivors, "" if resumption.is_half_done else damage)
    if excuse := _unfinished_replacement(manifest, procedure, resumption, original, replaced.replica):
        return _check_needed_member(manifest, procedure, resumption, rollout, evidence, excuse=excuse)
    if cause is not None and cause.cure is Cure.WAIT and rollout.waiting:
        doubt = f"{replaced.replica} may only be restarting for the rollout"
        return Check.refuse(NAME, [evidence, doubt], "wait until the rollout has ended")
    if behind == [replaced.replica]:
        return Check.warn(NAME, [evidence, "it is re-created with the template's revision"])
    return check_outdated_survivors(
        manifest,
        procedure,
        replaced,
        cause,
        evidence,
        rollout=rollout,
        rollback=rollback,
        revisions=revisions,
    )


def _pods_behind(manifest: Manifest) -> list[str]:
    return [name for name, pod in manifest.pods.items() if has_other_revision(pod, manifest.stateful_set)]


def _evidence(stateful_set: StatefulSet, behind: list[str]) -> str:
    strategy = stateful_set.update_strategy
    if all(is_below_partition(name, stateful_set, strategy) for name in behind):
        return f"partition: {strategy.partition} keeps {', '.join(behind)} at an older template"
    return f"pods with another revision than the template: {', '.join(behind)}"


def _unfinished_replacement(
    manifest: Manifest, procedure: PlannedProcedure, resumption: Resumption, original: FlagPlace, replica: str
) -> str:
    """Return why a begun replacement may continue although pods have other revisions; empty if it may not."""
    if not procedure.edit_policy.allows_edits:  # a rollout may wait for the pod that lacks its member
        return "the new member is needed all the same" if resumption.is_removed else ""
    if not resumption.is_half_done:
        return ""
    if all(only_the_flag_differs(manifest, pod, original) for pod in _pods_behind(manifest)):
        return "only the flag differs, because of an unfinished replacement"
    begun = resumption.unfinished.target
    if begun and begun.template_digest == template_digest(manifest.stateful_set, procedure.flag):
        return "the unfinished replacement has begun with this template"
    if resumption.joins_only and replica not in _pods_behind(manifest):
        return f"the new member is added, and {replica} has the template"  # as after the advice of a hold
    return ""


def _check_needed_member(
    manifest: Manifest,
    procedure: PlannedProcedure,
    resumption: Resumption,
    rollout: Rollout,
    evidence: str,
    *,
    excuse: str,
) -> Check:
    """Judge a rollout during a begun replacement. Refuse only before the removal, if a person has to halt it."""
    if not rollout.waiting and rollout.damage:
        return _warn_of_stopped_rollout(manifest, rollout, [evidence, excuse])
    if not rollout.waiting or procedure.edit_policy.allows_edits:
        return Check.warn(NAME, [evidence, excuse])
    if procedure.product.is_reconciled:
        return Check.warn(NAME, [evidence, excuse, rollout.danger])
    if resumption.is_half_done and resumption.is_removed:
        stop = remedy_to_stop(manifest.stateful_set, rollout, "let the run go on")
        return Check.warn(NAME, [evidence, excuse, rollout.danger], stop)
    return _refuse_to_release(manifest, rollout, evidence)


def _refuse_to_release(manifest: Manifest, rollout: Rollout, evidence: str) -> Check:
    stop = remedy_to_stop(manifest.stateful_set, rollout, START_AGAIN)
    return Check.refuse(NAME, [evidence, rollout.danger], stop)


def check_outdated_survivors(
    manifest: Manifest,
    procedure: PlannedProcedure,
    replaced: ReplacedMember,
    cause: Cause | None,
    evidence: str,
    *,
    rollout: Rollout,
    rollback: Remedy | None = None,
    revisions: Sequence[ControllerRevision] = (),
) -> Check:
    """Judge the case that at least one survivor has an older revision than the template."""
    replica = replaced.replica
    waiting = rollout.waiting
    if procedure.product.is_reconciled and (danger := rollout.under_controller):
        remedy = "wait until the rollout has ended, and change nothing in the template while a member is down"
        return Check.refuse(NAME, [evidence, danger], remedy)
    survivors = manifest.pods_of(replaced.survivors)
    proof = proof_of_template(manifest.stateful_set, survivors, manifest.pods[replica], cause, revisions)
    if not proof:
        doubt = "no pod has started from the template, which the new member needs"
        if replica not in _pods_behind(manifest):
            doubt = f"only {replica} has the template, which may be why it fails"
        by_hand = Remedy.of("set updateStrategy to OnDelete").then(
            f"return the template to that of {replaced.survivors[0].pod}"
        )
        return Check.refuse(NAME, [evidence, doubt], rollback or by_hand)
    if rollout.why_to_halt(run_halts=procedure.edit_policy.allows_edits):
        return _refuse_to_release(manifest, rollout, evidence)
    if waiting:
        halt = f"the run halts the rollout first, so that it does not restart {', '.join(waiting)}"
        afterwards = (
            "updateStrategy stays OnDelete, and the result has the command that continues the rollout"
        )
        return Check.warn(NAME, [evidence, proof, halt, afterwards])
    return _warn_of_stopped_rollout(manifest, rollout, [evidence, proof])


def _warn_of_stopped_rollout(manifest: Manifest, rollout: Rollout, statements: list[str]) -> Check:
    if manifest.stateful_set.update_strategy.json != ON_DELETE:
        return Check.warn(NAME, statements)
    if rollout.damage:
        return Check.warn(NAME, [*statements, rollout.damage], KEEP_STOPPED)
    remedy = Remedy.of("delete those pods one at a time, but only once every member is healthy")
    if is_halted(manifest.stateful_set):
        remedy = Remedy.of(FINISH)
    if kubectl_commands.is_without_claims(manifest.stateful_set):
        remedy = Remedy.of("leave those pods running", why=kubectl_commands.LOSES_DATA)
    return Check.warn(NAME, statements, remedy.because("nothing restarts the outdated pods under OnDelete"))
