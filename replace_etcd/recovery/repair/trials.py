"""Completes the repair that the diagnosis has derived, by trials: of the memory limit, admission and permissions."""

from collections.abc import Sequence
from contextlib import suppress

from replace_etcd.diagnosis.repair.decision import as_changed
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.nearby import nodes_around
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.membership.planned_stops import check_memory
from replace_etcd.membership.successors import why_successors_are_refused, why_successors_cannot_start
from replace_etcd.models.errors import Conflict, Forbidden, Invalid
from replace_etcd.models.plan import SNAPSHOT, Check, Judged
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.repair import Edit, Repair
from replace_etcd.observation.reading import if_permitted
from replace_etcd.observation.value import Observation
from replace_etcd.recovery.planned_template import with_planned_template
from replace_etcd.recovery.repair.memory import with_limit_that_fits
from replace_etcd.recovery.repair.plan import checks_of, further_permissions, with_repair
from replace_etcd.recovery.volumes.pod import pod_for_dry_run, source_for_repair
from replace_etcd.snapshot.room import why_snapshot_exceeds_limit, with_room
from replace_etcd.steps.toolbox import Toolbox


async def with_planned_repair(
    tools: Toolbox, observed: Observation, target: RecoveryTarget, repair: Repair
) -> Judged[RecoveryTarget]:
    """Return the target with the repair, a memory limit that fits, and the digest of the present template."""

    async def why_refused(edits: Sequence[Edit]) -> str:
        """Return why the edited pods cannot start. Without a memory request, a node needs room for the whole limit."""
        refusal = await why_not_admitted(tools, target, edits)
        if refusal or as_changed(observed, repair).container.resources.requests.get("memory"):
            return refusal
        pods = [pod for pod in target.member_pods if pod not in (*repair.down, *target.pods_known_down)]
        failure = await why_successors_cannot_start(tools, target, pods, edits=edits, starts_containers=False)
        return failure.statements[0] if failure else ""

    nodes = (
        await if_permitted(nodes_around(tools.cluster, [pod.node_name for pod in observed.pods.values()]))
        or []
    )
    repair, limit_checks = await with_limit_that_fits(observed, repair, nodes, why_refused)
    target, template_checks = with_planned_template(with_repair(target, repair), observed)
    checks = [*limit_checks, *await check_memory(tools, observed, target), *template_checks]
    target, room_checks = await _with_room_in_pod(tools, observed, target, repair)
    return Judged(target, [*checks, *room_checks])


async def _with_room_in_pod(
    tools: Toolbox, observed: Observation, target: RecoveryTarget, repair: Repair
) -> Judged[RecoveryTarget]:
    """Ask for room if the snapshot would exceed the recovery Pod's limit. The step would fail only after restarts."""
    if not repair.space or tools.settings.snapshot_dir is None:
        return Judged(target, [])
    size = observed.health.database_size or repair.space.quota
    source = source_for_repair(target.members[0], tools.settings)

    async def admitted(planned: RecoveryTarget) -> Pod | None:
        pod = pod_for_dry_run(planned, observed.stateful_set.template, tools.settings, source)
        with suppress(Conflict, Forbidden, Invalid):  # the check of the Pod's admission judges these
            return await tools.cluster.create(POD, pod, observed.namespace, dry_run=True)
        return None

    pod = await admitted(target)
    if pod is None or (failure := why_snapshot_exceeds_limit(pod, size)) is None:
        return Judged(target, [])
    larger = target.model_copy(update={"resources": with_room(target.resources, size)})
    if (pod := await admitted(larger)) and not why_snapshot_exceeds_limit(pod, size):
        return Judged(larger, [])
    return Judged(
        target, [Check.refuse(SNAPSHOT, failure.statements, failure.remedies[0].then_start_again())]
    )


async def why_not_admitted(tools: Toolbox, target: RecoveryTarget, edits: Sequence[Edit] = ()) -> str:
    """Return the first reason why not every member could get a pod with these edits; empty if every member could."""
    failure = await why_successors_are_refused(tools, target, target.member_pods, edits=edits)
    return failure.statements[0] if failure else ""


async def check_repair(tools: Toolbox, observed: Observation, repair: Repair) -> list[Check]:
    """Return the checks of the repair's plan, after asking the API server for the repair's further permissions."""
    missing = [
        f"{verb} {resource} {name}".strip()
        for verb, resource, name in further_permissions(observed, repair)
        if not await tools.cluster.permitted(verb, "", resource, observed.namespace, name=name)
    ]
    return checks_of(observed, repair, missing, tools.settings)
