"""The seventh stage: whether the new pod is created, scheduled and started, and whether its member can join."""

from replace_etcd.diagnosis.changes import memory
from replace_etcd.kubernetes.objects import Pod, PodTemplate
from replace_etcd.kubernetes.pods.trial_pod import owner_of_trial
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.drill import as_foreseen, not_tried
from replace_etcd.models.errors import NotTried, ReplacementError
from replace_etcd.models.plan import Check, any_refusal
from replace_etcd.observation.files import observe_scripts
from replace_etcd.observation.namespace import observe_references
from replace_etcd.observation.value import FailedRead
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Judged, Placement, PodNeeds, ReplicaVolume
from replace_etcd.preflight.members.joining import check_joining, check_member_names
from replace_etcd.preflight.pods import new_pod
from replace_etcd.preflight.procedure import NewMemberStart, PlannedProcedure
from replace_etcd.preflight.stages.members import IdentifiedEtcd
from replace_etcd.preflight.stages.objects import ExaminedObjects
from replace_etcd.preflight.stages.site import Site
from replace_etcd.preflight.stages.survivors import ConfirmedEtcd
from replace_etcd.preflight.stateful_set.image_scripts import check_image_scripts
from replace_etcd.preflight.storage.claims import check_data_claim, check_other_claims
from replace_etcd.preflight.storage.pod_volume import check_failed_node
from replace_etcd.preflight.trials.hooks import try_admitted_hook
from replace_etcd.preflight.trials.pods import (
    try_creation,
    try_images,
    try_limits_of_learner,
    try_new_pod,
    try_raised_pod,
)
from replace_etcd.steps.toolbox import Toolbox


async def examine_successor(
    attempt: PreflightAttempt,
    objects: ExaminedObjects,
    etcd: ConfirmedEtcd,
    site: Site,
    placement: Placement,
    *,
    is_refused: bool,
) -> Judged[NewMemberStart]:
    """Check the new member and its pod. The checks whose remedy removes the member come last."""
    start = NewMemberStart(objects.procedure)
    checks: list[Check] = []

    def refused_so_far() -> bool:
        return is_refused or any_refusal(checks)

    members = etcd.members
    replaced = etcd.replaced
    resumption = etcd.resumption
    if not resumption.has_new_voter:
        checks += check_member_names(members.listed, replaced)
        checks.append(
            check_joining(
                etcd.manifest,
                start.procedure,
                replaced,
                resumption,
                listed=members.listed,
                statuses=members.statuses,
            )
        )
        start, verdicts = await examine_scripts(attempt, start.procedure, etcd, site.volume)
        checks += verdicts
        may_try = attempt.may_create_pods and not refused_so_far()
        checks += await examine_new_pod(
            attempt, start.procedure, etcd, site, placement, needs=objects.needs, may_try=may_try
        )
        if site.volume.exists:
            checks += check_other_claims(
                etcd.manifest, replaced.replica, site.volume, site.around.claims, resumption
            )
        if claim := site.volume.claim:
            checks += check_data_claim(
                members,
                replaced,
                resumption,
                claim,
                node=site.node,
                around=site.around,
                is_left=bool(placement.volume_to_leave),
                is_refused=refused_so_far(),
            )
    if volume := site.volume.pod_volume:
        checks += check_failed_node(
            volume, members, replaced, site.node, placement, is_refused=refused_so_far()
        )
        verdicts = start.procedure.check_pod_adds_itself(
            etcd.manifest, members, replaced, resumption, volume=volume, is_refused=refused_so_far()
        )
        checks += as_foreseen(verdicts) if attempt.is_drill else verdicts
    return Judged(start, checks)


async def examine_scripts(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd, volume: ReplicaVolume
) -> Judged[NewMemberStart]:
    """Read the start scripts and the preStop hooks in a survivor, and decide who adds the new member."""
    seen = await observe_scripts(
        attempt.tools, etcd.manifest.objects, etcd.manifest.pods_of(etcd.replaced.survivors)
    )
    for text in (seen.entrypoint, *seen.hooks.values()):
        if isinstance(text, FailedRead):
            attempt.raise_if_transient(text.error)
    return check_image_scripts(
        etcd.manifest,
        procedure,
        etcd.members,
        etcd.replaced,
        etcd.resumption,
        volume=volume,
        seen=seen,
        copy=copy_name(attempt.settings),
    )


async def examine_new_pod(
    attempt: PreflightAttempt,
    procedure: PlannedProcedure,
    etcd: ConfirmedEtcd,
    site: Site,
    placement: Placement,
    *,
    needs: PodNeeds,
    may_try: bool,
) -> list[Check]:
    """Check each step from the termination of the old pod to the start of the new pod; `may_try` allows a trial Pod."""
    tools = attempt.tools
    manifest = etcd.manifest
    resumption = etcd.resumption
    replica = etcd.replica
    old_pod = manifest.pods[replica]
    checks = []
    if not resumption.joins_only:
        checks.append(new_pod.check_old_pod(manifest, etcd.replaced, resumption, site.node, site.around.now))
    try:
        unready = await try_creation(tools, manifest, replica, has_own_alarm=etcd.has_own_alarm)
        checks.append(
            new_pod.check_creation(manifest, replica, resumption, unready, has_own_alarm=etcd.has_own_alarm)
        )

        planned = procedure.new_pod(manifest, replica)
        admitted, answer = await try_new_pod(tools, planned, old_pod)
        checks.append(new_pod.check_admission(answer, replica, resumption))
        if _restarts_new_pod(procedure, etcd, site):
            survivors = manifest.pods_of(etcd.replaced.survivors)
            checks += await try_admitted_hook(tools, manifest.objects, admitted, survivors, resumption)
        checks += await _examine_memory(tools, procedure, etcd, planned, admitted)
        checks += new_pod.check_scheduler(manifest, procedure, planned, resumption)
        if site.node.is_ready and site.around.sees_nodes and not placement.places:
            others = new_pod.pods_that_stay(old_pod, site.around, placement)
            checks.append(
                new_pod.check_scheduling(admitted, site.node, others, site.around.nodes, resumption)
            )

        seen = await observe_references(tools, attempt.namespace, planned, manifest.config_maps)
        unread, verdicts = new_pod.check_references(planned, seen, site.certificates, resumption)
        checks += verdicts
        # The trial of a new volume also starts the template's containers, on the node of that volume.
        if resumption.is_removed or not site.volume.exists or placement.trial_claim:
            return checks

        if procedure.model.runs_learner_pod and not (placement.volume_to_leave or attempt.is_drill):
            return [*checks, new_pod.report_start_in_learner_pod(replica)]

        # With a new volume the scheduler chooses the node, so the first candidate represents all of them.
        node = placement.places[0] if placement.places else site.node.found
        doubts = new_pod.doubts_about_start(planned, admitted, old_pod, node.name, unread)
        verdict = new_pod.check_start_without_trial(
            doubts, replica, node, may_try=may_try and not any_refusal(checks)
        )
        checks.append(verdict or await _try_start(tools, etcd, site, planned, node.name, needs=needs))
    except ReplacementError as error:
        attempt.raise_if_transient(error)
        if isinstance(error, NotTried) and procedure.model.runs_learner_pod:  # a run needs no trial Pod
            return [*checks, not_tried(new_pod.START, error.message)]
        checks.append(resumption.could_not_check("new pod", error))
    return checks


def _restarts_new_pod(procedure: PlannedProcedure, etcd: IdentifiedEtcd, site: Site) -> bool:
    """Whether the runbook restarts the new pod to restore the flag. A pod with an emptyDir is never restarted."""
    flag = etcd.original_flag(procedure)
    keeps_data = not isinstance(site.volume.pod_volume, EmptyDir)
    return procedure.model.uses_template and flag.original != flag.existing and keeps_data


async def _examine_memory(
    tools: Toolbox, procedure: PlannedProcedure, etcd: IdentifiedEtcd, planned: Pod, admitted: Pod
) -> list[Check]:
    """Check that each pod in which the new member runs has the memory that the running members need."""
    observed = etcd.members.observed
    successors: list[PodTemplate] = [admitted]
    if procedure.runs_learner:
        successors.append(await try_limits_of_learner(tools, planned, admitted))
    if not procedure.edit_policy.allows_edits:
        successors += memory.held_back_templates(observed, [etcd.replica])
    if (shortfall := memory.shortfall_of(observed, *successors)) is None:
        return []
    if shortfall.is_tolerable:
        return [memory.warning_about(shortfall)]
    raised = memory.raised_pod(observed, shortfall, etcd.replica)
    tried = await try_raised_pod(tools, raised, etcd.manifest.pods[etcd.replica])
    remedy = memory.remedy_to_raise(observed, shortfall, tried)
    return [etcd.resumption.refuse_unless_removed(memory.NAME, shortfall.evidence, remedy)]


async def _try_start(
    tools: Toolbox, etcd: IdentifiedEtcd, site: Site, planned: Pod, node: str, *, needs: PodNeeds
) -> Check:
    claim = site.volume.claim
    owner = owner_of_trial(claim.name, claim.uid, site.node.name, site.node.found.uid)
    running = etcd.manifest.pods_of(etcd.replaced.survivors).values()
    fields = {
        "container": etcd.manifest.container,
        **needs.target_fields(etcd.manifest, running, tools.settings),
    }
    return new_pod.check_start_in_trial(await try_images(tools, planned, fields, node, owner), node)
