"""Part of the sixth stage: whether a replica leaves its volume, and whether it can get a new one."""

from dataclasses import replace

from replace_etcd.diagnosis.move import is_cured_by_move
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.pods.places import places_for
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.plan import Check, any_refusal
from replace_etcd.observation.permissions import missing_rights
from replace_etcd.observation.surroundings import observe_storage, with_other_nodes
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.credentials.rights import GRANT, volume_trial_rights
from replace_etcd.preflight.facts import Judged, Manifest, Placement, Resumption
from replace_etcd.preflight.pods.placement import next_pod
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.stages.members import IdentifiedEtcd
from replace_etcd.preflight.stages.site import Site
from replace_etcd.preflight.storage import new_volume

TRIAL = "trial of the new volume"


async def examine_move(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd, site: Site
) -> Judged[Placement]:
    """Decide whether the replica leaves its volume on a Ready node. If it stays, the placement has no `places`.

    If no new volume is available and a replacement on the old volume also cures the member, the replica stays.
    """
    replica = etcd.replica
    resumption = etcd.resumption
    must_move = _must_move(etcd, site)
    earlier = resumption.unfinished.target_for(replica)
    has_begun_to_stay = resumption.unfinished.is_own and earlier is not None and not earlier.volume_to_leave
    if not must_move and (attempt.request.only_if_failed or has_begun_to_stay):
        return Judged(Placement(), [])
    try:
        site = replace(site, around=await with_other_nodes(attempt.tools, site.around, attempt.namespace))
        placement, checks = await examine_new_volume(attempt, etcd.manifest, replica, resumption, site)
    except ReplacementError as error:
        placement = Placement()
        checks = [attempt.refusal_for(new_volume.NAME, error)]
    checks += _check_runbook(procedure, site, placement, resumption)
    if not any_refusal(checks):
        return Judged(placement, checks)
    if must_move:  # any `places` make the later stages skip their checks of the old node
        return Judged(Placement(places=placement.places or [site.node.found]), checks)
    why = [statement for check in checks for statement in check.statements]
    return Judged(Placement(), [Check.warn(new_volume.NAME, [f"{replica} stays on its volume", *why])])


def _must_move(etcd: IdentifiedEtcd, site: Site) -> bool:
    """Whether only a new volume helps: the member is healthy, has begun to move, or its volume or node is unfit."""
    replica = etcd.replica
    if etcd.replaced.serves or site.volume.claim.uid == new_volume.claim_being_left(etcd.resumption):
        return True
    cause = etcd.members.cause_of(replica)
    waits_for_our_cordon = cause is Cause.UNSCHEDULABLE and etcd.resumption.is_half_done
    if is_cured_by_move(etcd.members.observed.member(replica), cause) and not waits_for_our_cordon:
        return True
    places = places_for(next_pod(etcd.manifest, replica), site.around.nodes, site.around.pods)
    return site.around.sees_nodes and site.node.found not in places


def _check_runbook(
    procedure: PlannedProcedure, site: Site, placement: Placement, resumption: Resumption
) -> list[Check]:
    """Refuse volumes that several nodes can use: the runbook cordons only one node while it empties the new volume."""
    volume = site.around.volumes.get(placement.volume_to_leave)
    if volume is None or not procedure.model.cordons_node or resumption.is_removed:
        return []
    if sum(volume_fits(volume, node) for node in site.around.nodes) < 2 or len(placement.places) < 2:
        return []
    evidence = "the runbook moves a member only between volumes that are bound to one node"
    return [Check.refuse(new_volume.NAME, evidence, new_volume.IN_PLACE_INSTEAD)]


async def examine_new_volume(
    attempt: PreflightAttempt, manifest: Manifest, replica: str, resumption: Resumption, site: Site
) -> Judged[Placement]:
    """Check that the replica can get a new volume on a node that takes its pod, and that the run may try that."""
    claim = site.volume.claim
    is_requested = attempt.request.new_volume
    if lacking := new_volume.check_consent(replica, claim, site.node, resumption, is_requested=is_requested):
        return Judged(Placement(), lacking)
    around = await with_other_nodes(attempt.tools, site.around, attempt.namespace)
    places = places_for(next_pod(manifest, replica), around.nodes, around.pods)
    next_claim, refusals = new_volume.claim_to_bind(manifest, replica, claim, site.node, places)
    if next_claim is None:
        return Judged(Placement(), refusals)
    missing = await missing_rights(attempt.tools, volume_trial_rights(attempt.namespace))
    storage = await observe_storage(
        attempt.tools, next_claim, claim, places, around.nodes, may_wait=not resumption.is_removed
    )
    placement, checks = new_volume.check_new_volume(
        replica, claim, site.node, places, storage, is_tried=not missing
    )
    if missing:
        evidence = (
            f"without the permission {', '.join(missing)}, the new volume cannot be tried before the removal"
        )
        verdict = resumption.refuse_unless_removed if site.node.is_ready else Check.warn
        checks.append(verdict(TRIAL, evidence, GRANT))
    return Judged(placement, checks)
