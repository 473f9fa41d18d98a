"""Preflight: the order of the checks, and the observation that each check judges.

A check is a synchronous function of observed values. Which objects are worth reading depends on earlier verdicts, so
each stage here alternates between `observation/`, the checks, and the trials.
"""

from collections.abc import Awaitable, Callable
from functools import wraps

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.etcd_start import check_etcd_start
from replace_etcd.diagnosis.judge import recover_instead
from replace_etcd.errors import ReplacementError
from replace_etcd.kubernetes.edits.disruption_budget import usual_budget_name
from replace_etcd.kubernetes.edits.scale import is_stopped_by_recovery
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.kubernetes.pods.new_pod import new_pod as pod_from_template
from replace_etcd.kubernetes.pods.new_pod import with_existing
from replace_etcd.kubernetes.shapes.hosted_etcd import container_name, too_few
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.models.in_words import counted
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Findings
from replace_etcd.observation import files, namespace, permissions, surroundings
from replace_etcd.observation.lookup import find_requested
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.observation.value import T
from replace_etcd.preflight import node, node_holders, objects, procedure, user_cluster
from replace_etcd.preflight.credentials import rights, root_identity
from replace_etcd.preflight.members import joining, resume
from replace_etcd.preflight.pods import drain, new_pod, placement, trials
from replace_etcd.preflight.state import PreflightCheck, PreflightState, reporting_errors, run_check
from replace_etcd.preflight.stateful_set import budget, controllers, image_scripts, new_member
from replace_etcd.preflight.storage import claims, new_volume, pod_volume
from replace_etcd.record.node_holders import Holder, examine_holder, holder_names
from replace_etcd.record.unfinished_recovery import unfinished_recovery
from replace_etcd.toolbox import Toolbox


def _stage(
    check: Callable[[PreflightState, T], None], look: Callable[[PreflightState], Awaitable[T]]
) -> PreflightCheck:
    """Join a check and its observation. An error of the observation is reported under the name of the check."""

    @wraps(check)
    async def stage(state: PreflightState) -> None:
        check(state, await look(state))

    return stage


_user_cluster = _stage(user_cluster.check_user_cluster, lambda s: namespace.read_owner(s.tools, s.namespace))
check_record = _stage(
    resume.check_record, lambda s: namespace.observe_record(s.tools, s.namespace, s.workflow_id)
)
_fleet_stop = _stage(objects.fleet_stop, lambda s: stop_reason(s.tools))
_copy = _stage(objects.copy_of_config_map, lambda s: namespace.read_copy(s.tools, s.namespace, s.flag))
check_node_holders = _stage(
    node_holders.check_node_holders, lambda s: _holders(s.tools, [s.node], s.namespace)
)
check_image_scripts = _stage(
    image_scripts.check_image_scripts, lambda s: files.observe_scripts(s.tools, s.objects, s.surviving)
)


async def check_admin_cluster(state: PreflightState) -> None:
    """Check that the admin cluster answers, and that a replacement is allowed in this user cluster."""
    objects.check_version(state, await namespace.read_version(state.tools))
    await run_check(state, _user_cluster, check_record, _fleet_stop)


async def check_objects(state: PreflightState) -> None:
    """Find and check the StatefulSet, its etcd container, `--initial-cluster-state` and the PodDisruptionBudget."""
    begun = stateful_set_name(state.begun) if state.begun else None
    objects.check_stateful_set(state, await find_requested(state.tools, state.request, begun), begun)
    if state.findings.may_go_on:
        await check_manifest(state)
    if state.findings.may_go_on:
        root_identity.check_client_secret(state)
        await check_budget(state)
    if state.findings.may_go_on and state.request.procedure:
        state.policies, state.image_has_tools = await files.read_pod_needs(state.tools, state.objects)


async def check_manifest(state: PreflightState, *, with_pods: bool = True) -> None:
    """Judge the StatefulSet as it is written. `discover`, `survey` and `doctor` run this too, so all commands agree.

    The pods only matter as proof that an option which looks wrong does work: see `template.judge`.
    """
    tools, findings, found = state.tools, state.findings, state.stateful_set
    name, replicas = f"{state.namespace}/{state.stateful_set_name}", found["spec"]["replicas"]
    if controllers.refuse_if_others_replace(state, found):
        return
    if (with_pods or is_stopped_by_recovery(found)) and (recovery := await unfinished_recovery(tools, found)):
        findings.refuse("StatefulSet", recovery.evidence, recovery.way_out, fatal=True)
        return
    if why := too_few(replicas):
        if with_pods:  # only the members show what helps instead
            state.adopt(await observe(tools, await read_objects(tools, found)))
        way_out = state.advice if with_pods else recover_instead(found)
        findings.refuse("StatefulSet", f"{name}: {why}", way_out, fatal=True)
        return
    if with_pods:
        state.pods = await namespace.read_pods(tools, found)
    findings.ok("StatefulSet", f"{name}, {counted(replicas, 'replica')}")
    try:
        await _choose_procedure(state)
        objects.find_flag(state)
    except NotFound as error:
        findings.refuse(objects.FLAG, str(error), objects.way_to_set_flag(state, error), fatal=True)
    if findings.may_go_on:
        controllers.check_managers(state)
        controllers.warn_of_unknown_owners(state)
        await run_check(state, _copy)
        check_etcd_start(findings, state.objects, state.joining)


async def _choose_procedure(state: PreflightState) -> None:
    tools, found = state.tools, state.stateful_set
    state.container = container_name(found, tools.settings.container)
    state.config_maps = await namespace.read_options(
        tools, found, state.container, state.pods.values(), known=state.config_maps, begun=state.begun
    )
    if not procedure.choose_by_manifest(state):
        wanted, with_nodes = rights.pod_volume_rights(state.namespace), bool(procedure.host_path_of(state))
        limits = await permissions.observe_limits(tools, found, wanted, with_nodes=with_nodes)
        procedure.choose_by_limits(state, limits)


async def check_budget(state: PreflightState) -> None:
    """Check the PDB. None is searched during an unfinished replacement, which may have deleted that of its record."""
    begun = state.begun
    state.pdb_name = begun.pdb if begun else usual_budget_name(state.stateful_set_name, state.tools.settings)
    found = await namespace.read_budget(state.tools, state.stateful_set, state.pdb_name, may_search=not begun)
    budget.check_budget(state, found)


async def check_rights(state: PreflightState) -> None:
    """Check every permission that a step uses."""
    asked = [right for wanted, _ in rights.needed_rights(state).values() for right in wanted]
    rights.check_rights(state, await permissions.missing_rights(state.tools, asked))


async def check_new_member(state: PreflightState) -> None:
    """Check the Service that gives the new member its DNS name, and its probes; skipped once the member is a voter."""
    if state.resume is None or state.resume.step is not Phase.RESTORING or state.in_place:
        await run_check(state, _service, new_member.check_probes)


async def _service(state: PreflightState) -> None:
    name = new_member.needed_service(state)
    seen = await permissions.observe_service(state.tools, state.namespace, name) if name else None
    if seen and seen.publishes_unready is None:
        seen = permissions.HeadlessService(seen.name, await trials.try_name(state))
    new_member.check_service(state, seen)


async def check_node(state: PreflightState) -> None:
    """Check the failed pod's volume and node, its eviction, the drain, and everything that the new pod needs."""
    await run_check(state, _surroundings, fatal=True)
    if not state.findings.may_go_on:
        return
    await run_check(state, node.check_volume, find_certificates, node.find_node)
    if state.node:
        visible = (placement.check_readiness, check_node_holders)
        await run_check(state, *(visible if state.around.sees_nodes else [placement.check_unseen_node]))
        await run_check(state, *_checks_of_old_pod(state))
    if state.findings.may_go_on and not (state.resume and state.resume.step is Phase.RESTORING):
        await run_check(state, joining.check_joining, check_image_scripts, check_new_pod, claims.check_claims)
    if state.node and state.replica not in state.statuses:
        await run_check(state, pod_volume.check_failed_node)
    if state.node and state.findings.may_go_on:
        await run_check(state, pod_volume.check_pod_adds_itself)


def _checks_of_old_pod(state: PreflightState) -> list[PreflightCheck]:
    utility = [] if state.joins_only else [node.check_utility_pod]
    if state.pod_volume:
        neighbours = [drain.check_neighbours] if utility and not state.in_place else []
        return [check_pod_volume, *utility, *neighbours]
    if state.in_place:
        return [*utility, *([] if state.node_ready else [look_elsewhere])]
    if not state.joins_only:
        return [*utility, look_elsewhere, drain.check_eviction, drain.check_neighbours, drain.check_drain]
    return [] if state.node_ready or state.replica in state.statuses else [look_elsewhere]


async def _surroundings(state: PreflightState) -> None:
    member = (state.observed or state.objects).member(state.replica)
    last_node = state.record.node if state.record and state.record.replica == state.replica else ""
    state.around = await surroundings.observe_surroundings(state.tools, state.stateful_set, member, last_node)
    if not (state.in_place or (state.around.sees_nodes and state.around.sees_volumes)):
        raise ReplacementError("the runbook's procedure has to read nodes and PersistentVolumes")


async def find_certificates(state: PreflightState) -> None:
    """Find the volumes with the TLS files for `etcdctl`, or else the only Secret with the configured name prefix."""
    if not objects.find_certificate_volumes(state):
        pod, prefix = state.pods[state.replica], state.tools.settings.certificates_secret_prefix
        names = await namespace.secrets_with_prefix(state.tools, state.namespace, pod, prefix)
        objects.choose_certificates_secret(state, names)


async def _holders(tools: Toolbox, nodes: list[Object], but: str = "") -> list[tuple[Object, Holder]]:
    held = [(each, name) for each in nodes for name in holder_names(each) if name != but]
    return [(each, await examine_holder(tools, each, name)) for each, name in held]


async def report_all_node_holders(tools: Toolbox, findings: Findings) -> None:
    """Report every holder of every node, for `doctor`."""
    node_holders.report_holders(findings, await _holders(tools, await surroundings.read_nodes(tools)))


async def check_pod_volume(state: PreflightState) -> None:
    """Check a hostPath or an emptyDir. Only the runbook's procedure has to label the new pod."""
    wanted, is_labelled = rights.pod_volume_rights(state.namespace), state.edit_policy.allows_edits
    missing = await permissions.missing_rights(state.tools, wanted) if is_labelled else []
    pod_volume.check_pod_volume(state, missing)


async def look_elsewhere(state: PreflightState) -> None:
    """Check where else the new pod could start: with its volume, or else with a new volume."""
    if placement.check_other_nodes(state):
        await check_new_volume(state, placement.other_fitting_nodes(state))


async def check_new_volume(state: PreflightState, places: list[Object]) -> None:
    """Check that the replica can get a new volume on a node in `places`."""
    if claim := new_volume.claim_to_bind(state, places):
        storage = await surroundings.observe_storage(
            state.tools, claim, state.claim, places, state.around.nodes, may_wait=not state.is_removed
        )
        new_volume.check_new_volume(state, places, storage)


async def check_new_pod(state: PreflightState) -> None:
    """Check each stage from the termination of the old pod to the start of the new pod."""
    with reporting_errors(state, "new pod"):
        if not state.joins_only:
            new_pod.check_old_pod(state)
        new_pod.check_creation(state, await trials.try_creation(state))
        planned = pod_from_template(state.stateful_set, state.replica)
        planned = planned if state.in_place else with_existing(planned, state.flag)
        admitted, answer = await trials.try_new_pod(state, planned)
        new_pod.check_admission(state, answer)
        new_pod.check_scheduler(state, planned)
        if state.node_ready and state.around.sees_nodes:
            new_pod.check_scheduling(state, admitted)
        seen = await namespace.observe_references(state.tools, state.namespace, planned, state.config_maps)
        unread = new_pod.check_references(state, planned, seen)
        if (state.claim or state.pod_volume) and not state.is_removed:
            # With a new volume the scheduler chooses the node, so the first candidate represents all of them.
            where = placement.other_fitting_nodes(state)[0] if state.volume_to_leave else state.node
            await trials.try_images(state, planned, admitted, where, unread)
