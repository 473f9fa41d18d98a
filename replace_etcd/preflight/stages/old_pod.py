"""The sixth stage: whether the failed pod can leave its node, what else leaves, and what becomes of the data."""

from dataclasses import replace

from replace_etcd.kubernetes.edits.drain import drain_verdicts
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.utility_pod import utility_name
from replace_etcd.models.data_volume import HostPath
from replace_etcd.models.drill import as_foreseen
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.plan import Check, DrainedPod
from replace_etcd.observation.permissions import missing_rights
from replace_etcd.observation.surroundings import with_nodes_of_volume
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.credentials.rights import pod_volume_rights
from replace_etcd.preflight.facts import Budget, Judged, Manifest, Placement, ReplicaVolume, Resumption
from replace_etcd.preflight.members.old_data import (
    check_uncompared_data,
    chosen_source,
    warn_of_chosen_source,
)
from replace_etcd.preflight.node import check_utility_pod
from replace_etcd.preflight.pods import drain
from replace_etcd.preflight.pods.placement import check_other_nodes, next_pod
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.stages.members import IdentifiedEtcd
from replace_etcd.preflight.stages.new_volume import examine_move, examine_new_volume
from replace_etcd.preflight.stages.objects import ExaminedObjects
from replace_etcd.preflight.stages.site import Site
from replace_etcd.preflight.storage import pod_volume
from replace_etcd.preflight.trials.evictions import try_drain, try_eviction


async def examine_old_pod(
    attempt: PreflightAttempt, objects: ExaminedObjects, etcd: IdentifiedEtcd, site: Site
) -> Judged[Placement]:
    """Return where the replica's pod goes and what else leaves its node, with the checks of that departure."""
    procedure = objects.procedure
    resumption = etcd.resumption
    replica = etcd.replica
    departure = procedure.departure(
        site.volume, site.node, resumption, serves=replica in etcd.members.statuses
    )
    placement, checks = await examine_pod_volume(attempt, procedure, etcd, site)

    stray_utility_uid = None
    if not resumption.joins_only:
        utility = utility_name(attempt.settings, replica)
        stray_utility_uid, verdicts = check_utility_pod(
            attempt.namespace, utility, site.around.pods, site.volume, resumption
        )
        checks += verdicts
    if etcd.replaced.may_move and site.node.is_ready and site.volume.claim:
        placement, verdicts = await examine_move(attempt, procedure, etcd, site)
        checks += verdicts
        if placement.places:  # the pod is deleted after the removal, and nothing else leaves its node
            return Judged(replace(placement, stray_utility_uid=stray_utility_uid), checks)
    if departure.may_move:
        placement, verdicts = await look_elsewhere(attempt, etcd.manifest, replica, resumption, site)
        checks += verdicts

    is_never_evicted = placement.volume_to_leave or site.volume.pod_volume
    drains_node = not is_never_evicted and procedure.drains_node(
        attempt.request.drain, is_vendors=etcd.manifest.is_vendors
    )
    will_drain = drains_node and not resumption.is_removed
    failed_pod = etcd.manifest.pods[replica]
    drained: list[DrainedPod] = []
    if departure.is_evicted:
        checks.append(await examine_eviction(attempt, procedure, failed_pod, objects.budget))
    if departure.affects_neighbours:
        checks.append(
            drain.check_neighbours(
                site.around, site.node.name, is_vendors=etcd.manifest.is_vendors, will_drain=will_drain
            )
        )
    if departure.is_evicted and will_drain:
        gone_before = {failed_pod.uid, *filter(None, [stray_utility_uid])}
        drained, verdicts = await examine_drain(attempt, site.around.on_node, gone_before)
        checks += verdicts
    return Judged(
        replace(placement, drains_node=drains_node, drained=drained, stray_utility_uid=stray_utility_uid),
        checks,
    )


async def examine_pod_volume(
    attempt: PreflightAttempt, procedure: PlannedProcedure, etcd: IdentifiedEtcd, site: Site
) -> Judged[Placement]:
    """Check that a pod with a hostPath or an emptyDir can be re-created on its node, and that no other data is lost."""
    volume = site.volume.pod_volume
    if volume is None:
        return Judged(Placement(), [])
    missing = []
    try:
        if procedure.edit_policy.allows_edits:  # then the new pod is labelled with the template's revision
            missing = await missing_rights(attempt.tools, pod_volume_rights(attempt.namespace))
    except ReplacementError as error:
        return Judged(Placement(), [attempt.refusal_for("check pod volume", error)])

    manifest = etcd.manifest
    replica = etcd.replica
    original = etcd.original_flag(procedure)
    placement = Placement(volume_can_move=pod_volume.may_leave_node(site.node, etcd.resumption))
    checks = procedure.check_pod_volume(manifest, volume, site.node, original, missing)
    if etcd.resumption.joins_only:
        return Judged(placement, checks)
    checks += pod_volume.check_template(manifest, procedure, replica, site.volume)
    if isinstance(volume, HostPath):
        checks.append(
            pod_volume.check_alone_on_host_path(
                manifest.pods[replica],
                volume,
                site.volume,
                site.node.name,
                _as_started(manifest, site.around.on_node),
            )
        )
        return Judged(placement, checks)
    checks += pod_volume.check_flag_of_empty_dir(volume, original)
    checks += pod_volume.check_size_limit(volume, etcd.database_bytes, etcd.resumption)
    source = chosen_source(attempt.request.source, replica, etcd.resumption)
    if procedure.joining.edits_flag:
        is_accepted = bool(source) or etcd.resumption.is_removed
        checks += pod_volume.check_data_in_memory(volume, original, etcd.replaced, is_accepted=is_accepted)
    if not (source or etcd.members.has_answered(replica)):
        checks += pod_volume.check_only_copy(manifest, etcd.replaced, volume)
    return Judged(placement, checks)


async def look_elsewhere(
    attempt: PreflightAttempt, manifest: Manifest, replica: str, resumption: Resumption, site: Site
) -> Judged[Placement]:
    """Check where else the new pod could start: with its volume, or else with a new volume."""
    pod = next_pod(manifest, replica)
    checks: list[Check] = []
    try:
        around = await with_nodes_of_volume(attempt.tools, site.around, site.volume.claim)
        can_move, checks = check_other_nodes(pod, site.volume, site.node, around, resumption)
        if can_move or site.node.is_ready:
            return Judged(Placement(volume_can_move=can_move), checks)
        placement, verdicts = await examine_new_volume(attempt, manifest, replica, resumption, site)
    except ReplacementError as error:
        return Judged(Placement(), [*checks, attempt.refusal_for("look elsewhere", error)])
    return Judged(placement, [*checks, *verdicts])


async def examine_eviction(
    attempt: PreflightAttempt, procedure: PlannedProcedure, pod: Pod, budget: Budget
) -> Check:
    """Try the eviction of the failed pod, unless that pod is deleted anyway."""
    if not procedure.edit_policy.evicts_pod:
        return drain.report_deletion(pod.name)
    try:
        dry_run = await try_eviction(attempt.tools, attempt.namespace, pod.name, pod.uid)
    except ReplacementError as error:
        return attempt.refusal_for("check eviction", error)
    return drain.check_eviction(dry_run, budget, attempt.request.pod_disruption_budget)


async def examine_drain(
    attempt: PreflightAttempt, on_node: list[Pod] | Unread, gone_before: set[str]
) -> Judged[list[DrainedPod]]:
    """Find which pods the drain would evict, and try each eviction. The pods `gone_before` are given by UID."""
    if isinstance(on_node, Unread):
        return Judged([], [drain.refuse_unlisted_pods(on_node)])
    request = attempt.request
    drained: list[DrainedPod] = []
    try:
        drained, forbidden = await drain_verdicts(
            attempt.tools,
            on_node,
            delete_emptydir_data=request.delete_emptydir_data,
            force=request.force_drain,
            skip=gone_before,
        )
        dry_runs = await try_drain(attempt.tools, drained)
    except ReplacementError as error:
        return Judged(drained, [attempt.refusal_for("check drain", error)])
    return Judged(
        drained, [drain.check_drain(drained, [*map(str, forbidden)], dry_runs, attempt.settings.own_pod)]
    )


def _as_started(manifest: Manifest, pods: list[Pod] | Unread) -> list[Pod] | Unread:
    """Merge ConfigMap options into the StatefulSet's pods, so that a neighbour's data directory can be located."""
    if isinstance(pods, Unread):
        return pods
    own = {pod.uid: name for name, pod in manifest.pods.items()}
    return [manifest.as_started(own[pod.uid]) if pod.uid in own else pod for pod in pods]


def check_old_data(
    source: str | None, etcd: IdentifiedEtcd, volume: ReplicaVolume, placement: Placement
) -> list[Check]:
    """Warn that `--source` gives up the old data. Without a source, judge data that no step can compare."""
    if etcd.resumption.joins_only:
        return []
    if chosen := chosen_source(source, etcd.replica, etcd.resumption):
        return [warn_of_chosen_source(chosen, etcd.replica, volume, placement)]
    # The run that has removed the member has judged its data, and a volume that outlives its pod loses nothing here.
    is_judged = etcd.resumption.unfinished.target_for(etcd.replica) or not volume.ends_with_pod
    if etcd.resumption.is_removed and is_judged:
        return []
    checks = check_uncompared_data(etcd.manifest, etcd.members, etcd.replaced, volume, placement)
    return as_foreseen(checks) if etcd.replaced.is_drilled else checks
