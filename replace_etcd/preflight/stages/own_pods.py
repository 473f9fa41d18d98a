"""The last stage: tries the Pods that the run creates, and lists the files on the failed member's volume.

A dry run creates no Pod, so it lists the volume only if the failed container is running. A real run creates the trial
Pod if a person has to approve the plan, if nodes may not be read, or if a separate utility Pod has a custom image.
"""

from replace_etcd.models.plan import any_refusal
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight import history
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Judged
from replace_etcd.preflight.pods.utility_image import check_image_on_node
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.stages.members import IdentifiedEtcd
from replace_etcd.preflight.stages.site import Site
from replace_etcd.preflight.storage import volume
from replace_etcd.preflight.trials.admission import admit_own_pods
from replace_etcd.preflight.trials.utility_pod import list_in_failed_container, try_utility_pod


async def try_own_pods(
    attempt: PreflightAttempt,
    procedure: PlannedProcedure,
    etcd: IdentifiedEtcd,
    site: Site,
    target: ReplacementTarget,
) -> Judged[ReplacementTarget]:
    """Return the target with the resources that our Pods need to be admitted."""
    joins_only = etcd.resumption.joins_only
    target, checks = await admit_own_pods(attempt, etcd.manifest, procedure, target, joins_only=joins_only)
    if joins_only or any_refusal(checks):
        return Judged(target, checks)
    checks += volume.check_place_of_old_data(target, etcd.manifest.etcd_container)
    if _needs_trial_pod(attempt.request, etcd, site, target):
        checks += await try_utility_pod(attempt.tools, target, sees_nodes=site.around.sees_nodes)
    elif not target.has_one_pod:
        checks += check_image_on_node(target.utility_image, site.node, is_dry_run=attempt.request.dry_run)
    if not target.data_volume.outlives_pod:
        return Judged(target, checks)
    may_list = attempt.request.dry_run and site.node.is_ready and not target.volume_to_leave
    if may_list and (
        contents := await list_in_failed_container(attempt.tools, etcd.manifest, target.replica)
    ):
        checks.append(volume.check_files(target, contents))
        if not target.log_path:  # a separate log directory was not measured: the container has other paths
            checks.append(volume.check_room(target, contents))
            checks += history.announce(
                target, has_room=volume.fits_beside_old_data(target, contents, databases=2)
            )
    if not target.volume_to_leave and all(check.name != volume.FILES for check in checks):
        checks.append(volume.report_unlisted_files(target, attempt.request))
    if not target.volume_to_leave and all(check.name != history.OLD_HISTORY for check in checks):
        checks += history.announce(target, has_room=None)
    return Judged(target, checks)


def _needs_trial_pod(
    request: ReplacementRequest, etcd: IdentifiedEtcd, site: Site, target: ReplacementTarget
) -> bool:
    if request.dry_run or not (target.node_ready or target.utility_node):
        return False
    is_other_image = target.utility_image not in ("", etcd.manifest.etcd_container.image)
    is_unproved = (is_other_image and not target.has_one_pod) or not site.around.sees_nodes
    is_resumed = etcd.resumption.unfinished.record is not None or target.is_removed
    return request.require_approval or (is_unproved and not is_resumed)
