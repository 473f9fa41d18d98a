"""After a refusal because the failed member's volume is full, finds out which files fill the volume."""

from replace_etcd.kubernetes.pods.trial_pod import can_mount_volume
from replace_etcd.kubernetes.pods.volume_contents import VolumeContents
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.plan import Check
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Placement
from replace_etcd.preflight.procedure import NewMemberStart
from replace_etcd.preflight.stages.members import IdentifiedEtcd, Unidentified
from replace_etcd.preflight.stages.objects import ExaminedObjects
from replace_etcd.preflight.stages.site import Site, examine_site
from replace_etcd.preflight.stages.target import target_of
from replace_etcd.preflight.storage.volume import FILES, check_full_volume
from replace_etcd.preflight.trials.admission import admit_own_pods
from replace_etcd.preflight.trials.utility_pod import list_in_failed_container, list_in_trial_pod


async def name_files_of_full_volume(
    attempt: PreflightAttempt,
    objects: ExaminedObjects,
    etcd: IdentifiedEtcd | Unidentified,
    site: Site | None,
) -> list[Check]:
    """Report the files on the volume; nothing if the member has failed for another reason."""
    if etcd.members is None or etcd.members.cause_of(etcd.replica) is not Cause.VOLUME_FULL:
        return []
    try:
        contents = await _contents(attempt, objects, etcd, site)
    except ReplacementError as error:
        return [Check.warn(FILES, f"the files could not be listed: {error}")]
    return [check_full_volume(contents, is_dry_run=attempt.request.dry_run)]


async def _contents(
    attempt: PreflightAttempt,
    objects: ExaminedObjects,
    etcd: IdentifiedEtcd | Unidentified,
    site: Site | None,
) -> VolumeContents | None:
    manifest = objects.manifest.with_pods(etcd.members.observed.pods if etcd.members else {})
    if attempt.request.dry_run:
        is_reachable = site is None or site.node.is_ready
        return await list_in_failed_container(attempt.tools, manifest, etcd.replica) if is_reachable else None
    if isinstance(etcd, Unidentified):
        return None
    # The refusal may have ended the preflight before it found the volume and the node.
    site = site or (await examine_site(attempt, objects.procedure, etcd, is_refused=True)).value
    if site is None or not (site.volume.exists and site.node.is_ready):
        return None
    start = NewMemberStart(objects.procedure)
    target = target_of(attempt, objects, etcd, site, Placement(), start=start)
    target, _ = await admit_own_pods(
        attempt,
        manifest,
        objects.procedure,
        target,
        joins_only=etcd.resumption.joins_only,
    )
    if can_mount_volume(target):
        return await list_in_trial_pod(attempt.tools, target)
    return await list_in_failed_container(attempt.tools, manifest, etcd.replica)
