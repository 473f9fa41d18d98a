"""Preflight, first part: checks the admin cluster, the user cluster, and the Kubernetes objects of its etcd."""

from replace_etcd.cluster import CONFIG_MAP, POD, SECRET, STATEFUL_SET, Object
from replace_etcd.diagnosis.etcd_start import check_etcd_start
from replace_etcd.diagnosis.judge import recover_instead
from replace_etcd.errors import Forbidden
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.flag_copy import copy_of
from replace_etcd.kubernetes.edits.scale import is_stopped_by_recovery
from replace_etcd.kubernetes.edits.stateful_set import owned_pods, stateful_set_name
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.kubernetes.ordinals import first_pod
from replace_etcd.kubernetes.shapes.certificate_volumes import (
    certificate_volumes,
    projected_secrets_of,
    secrets_of,
)
from replace_etcd.kubernetes.shapes.config_maps import in_template, read_config_maps
from replace_etcd.kubernetes.shapes.etcdctl_access import password_file
from replace_etcd.kubernetes.shapes.flag_in_config_map import (
    WrongConfigMap,
    copied_from,
    copy_name,
    find_flag_anywhere,
    is_in_config_map,
    needs_copy,
)
from replace_etcd.kubernetes.shapes.hosted_etcd import container_name, has_config_file, too_few
from replace_etcd.kubernetes.shapes.pod_template import (
    VARIABLE,
    FlagNotSet,
    NotFound,
    container_index,
    nothing_to_edit,
)
from replace_etcd.models.phase import PAST_THE_REMOVAL
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.files import read_pod_needs
from replace_etcd.observation.lookup import find_stateful_set
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.preflight.credentials.root_identity import check_client_secret
from replace_etcd.preflight.members.resume import check_record
from replace_etcd.preflight.procedure import choose_procedure
from replace_etcd.preflight.state import PreflightState, run_check
from replace_etcd.preflight.stateful_set.budget import check_budget
from replace_etcd.preflight.stateful_set.controllers import (
    check_managers,
    refuse_if_others_replace,
    warn_of_unknown_owners,
)
from replace_etcd.preflight.user_cluster import check_user_cluster, parse_version, settle_checks_of_vendor
from replace_etcd.record.unfinished_recovery import unfinished_recovery

OLDEST_KUBERNETES = (1, 22)
"""The first Kubernetes version that accepts a policy/v1 Eviction."""


async def check_admin_cluster(state: PreflightState) -> None:
    """Check that the admin cluster answers, and that a replacement is allowed in this user cluster."""
    version = await state.tools.cluster.version()
    state.findings.ok("admin cluster", f"Kubernetes {version} answers")
    if (parse_version(version) or OLDEST_KUBERNETES) < OLDEST_KUBERNETES:
        evidence = f"the admin cluster has {version}, and evictions by policy/v1 need 1.22 or newer"
        state.findings.refuse("Kubernetes version", evidence, "upgrade the admin cluster first")
    await run_check(state, check_user_cluster, check_record, _fleet_stop)


async def check_objects(state: PreflightState) -> None:
    """Find and check the StatefulSet, its etcd container, `--initial-cluster-state` and the PodDisruptionBudget."""
    stateful_set = await _find_stateful_set(state)
    if stateful_set is None:
        return
    state.stateful_set = stateful_set
    settle_checks_of_vendor(state)
    await check_manifest(state)
    if state.findings.may_go_on:
        check_client_secret(state)
        await check_budget(state)
    if state.findings.may_go_on and state.request.procedure:
        state.policies, state.image_has_tools = await read_pod_needs(state.tools, state.objects)


async def check_manifest(state: PreflightState, *, with_pods: bool = True) -> None:
    """Judge the StatefulSet as it is written. `discover`, `survey` and `doctor` run this too, so all commands agree.

    The pods only matter as proof that an option which looks wrong does work: see `template.judge`.
    """
    findings, stateful_set = state.findings, state.stateful_set
    if refuse_if_others_replace(state, stateful_set):
        return
    if (with_pods or is_stopped_by_recovery(stateful_set)) and (
        recovery := await unfinished_recovery(state.tools, stateful_set)
    ):
        findings.refuse("StatefulSet", recovery.evidence, recovery.way_out, fatal=True)
        return
    if why := too_few(stateful_set["spec"]["replicas"]):
        await _refuse_too_few(state, why, with_pods=with_pods)
        return
    if with_pods:
        pods = await state.tools.cluster.find(POD, state.namespace)  # later checks need all of them
        state.pods = {pod["metadata"]["name"]: pod for pod in owned_pods(pods, stateful_set)}
    evidence = f"{state.namespace}/{state.stateful_set_name}, {stateful_set['spec']['replicas']} replicas"
    findings.ok("StatefulSet", evidence)
    await _find_flag(state)
    if findings.may_go_on:
        check_managers(state)
        warn_of_unknown_owners(state)
        await run_check(state, _copy_of_config_map)
        check_etcd_start(findings, state.objects, state.joining)


async def _refuse_too_few(state: PreflightState, why: str, *, with_pods: bool) -> None:
    """Refuse a StatefulSet with too few replicas. Only its members show what helps instead."""
    way_out = recover_instead(state.stateful_set)
    if with_pods:
        state.adopt(await observe(state.tools, await read_objects(state.tools, state.stateful_set)))
        way_out = state.advice
    state.findings.refuse(
        "StatefulSet", f"{state.namespace}/{state.stateful_set_name}: {why}", way_out, fatal=True
    )


async def _find_stateful_set(state: PreflightState) -> Object | None:
    """Find the StatefulSet. Refuse if another one has an unfinished replacement: a namespace has only one record."""
    request, target = state.request, state.begun
    begun = stateful_set_name(target) if target else None
    named = request.stateful_set or (None if request.failed_replica else begun)
    found = await find_stateful_set(state.tools, state.namespace, named=named, replica=request.failed_replica)
    name, there = "StatefulSet", found.stateful_set
    is_another = there["metadata"]["name"] != begun if there else named == begun
    if begun and is_another:
        state.findings.refuse(name, *await _unfinished(state, begun), fatal=True)
        return None
    if there is None:
        state.findings.refuse(name, found.why_not, found.way_out, fatal=True)
    return there


async def _unfinished(state: PreflightState, begun: str) -> tuple[str, WayOut]:
    """Return the evidence and the remedy if another StatefulSet in the namespace has an unfinished replacement."""
    namespace, node = state.namespace, state.record.node if state.record else ""
    evidence = f"the unfinished replacement in {namespace} is of {begun}"
    if await state.tools.cluster.get(STATEFUL_SET, begun, namespace):
        return evidence, _finish_first(namespace, begun)
    sentence = (
        f"if the StatefulSet is gone for good, check that {node} is not left cordoned, and delete the record"
    )
    return f"{evidence}, which is gone", _delete_config_map(sentence, namespace, state.tools.settings.record)


def _finish_first(namespace: str, stateful_set: str) -> WayOut:
    start = f"replace-etcd start --user-cluster {namespace} --stateful-set {stateful_set}"
    return WayOut(sentence="finish that replacement first", commands=[start])


def _delete_config_map(sentence: str, namespace: str, name: str) -> WayOut:
    return WayOut(
        sentence=sentence, commands=[kubectl_commands.kubectl(namespace, "delete", "configmap", name)]
    )


async def _find_flag(state: PreflightState) -> None:
    template = state.stateful_set["spec"]["template"]["spec"]
    name, settings = "flag --initial-cluster-state", state.tools.settings
    try:
        state.container = container_name(state.stateful_set, settings.container)
        await _read_config_maps(state, template)
        await choose_procedure(state)
        if state.in_place and not has_config_file(state.etcd_container):
            state.flag = nothing_to_edit(template, state.container)
            evidence = "not edited: the new member starts in a Pod of ours, or its image adds it"
        elif state.joining.edits_flag:
            state.flag = find_flag_anywhere(template, state.container, state.config_maps, copy_name(settings))
            evidence = _place_of_flag(state)
        else:
            state.flag = nothing_to_edit(template, state.container)
            evidence = "left to the image, and not edited"
    except NotFound as error:
        state.findings.refuse(name, str(error), _set_flag(state, error), fatal=True)
    else:
        state.findings.ok(name, evidence)


def _set_flag(state: PreflightState, error: NotFound) -> WayOut:
    """Return the remedy if `--initial-cluster-state` cannot be edited. A variable in `env` overrides a ConfigMap."""
    found = state.stateful_set
    if not state.container:
        return WayOut(sentence="set REPLACE_ETCD_CONTAINER to the etcd container")
    if isinstance(error, WrongConfigMap):
        sentence = "write `new` there, which no running member reads"
        commands = kubectl_commands.edit_config_map(found, error.config_map)
    elif isinstance(error, FlagNotSet):
        grant = f"grant get of configmaps in {state.namespace}, or " if state.config_maps.forbidden else ""
        sentence = f"{grant}set it as a variable of the container, which overrides any other"
        spec = found["spec"]["template"]["spec"]
        variable: Object = {"name": VARIABLE, "value": "new"}
        if VARIABLE in in_template(spec["containers"][container_index(spec, state.container)]):
            variable["valueFrom"] = None
        commands = [kubectl_commands.edit_container(found, state.container, env=[variable])]
    else:
        sentence = "set --initial-cluster-state=new exactly once in the args, and use no --config-file"
        commands = kubectl_commands.edit_by_hand(found)
    return state.way_to_edit(sentence, *commands)


def _place_of_flag(state: PreflightState) -> str:
    flag = state.flag
    if not is_in_config_map(flag):
        return f"{flag.original!r} at {flag.path} ({state.container})"
    place = f"ConfigMap {flag.original}, key {flag.config_map_key}"
    if flag.original == flag.existing:
        return f"'existing' in {place}"
    return f"'new' in {place}; edited in a copy, {flag.existing}"


async def _copy_of_config_map(state: PreflightState) -> None:
    """Refuse if an unrelated ConfigMap has the name that the edited copy of the flag's ConfigMap needs."""
    flag = state.flag
    if not is_in_config_map(flag) or flag.original == flag.existing:
        return
    found = await state.tools.cluster.get(CONFIG_MAP, flag.existing, state.namespace)
    if found is not None and copied_from(found) != flag.original:
        evidence = f"there is a ConfigMap {flag.existing} that is not a copy of {flag.original}"
        way_out = _delete_config_map("if nothing uses it, delete it", state.namespace, flag.existing)
        state.findings.refuse("copy of the ConfigMap", evidence, way_out)


async def _read_config_maps(state: PreflightState, template: Object) -> None:
    """Read the ConfigMaps of the template and of the pods, which differ while a replacement is unfinished.

    If somebody has deleted the edited copy, the next step re-creates it; here it is derived from the original.
    """
    specs = [template, *(pod["spec"] for pod in state.pods.values())]
    state.config_maps = found = await read_config_maps(
        state.tools.cluster,
        state.namespace,
        specs,
        state.container,
        first_pod=first_pod(state.stateful_set),
        known=state.config_maps,
    )
    target = state.begun
    if (
        target
        and needs_copy(target)
        and target.flag.existing in found.unread
        and target.flag.original in found.found
    ):
        del found.unread[target.flag.existing]
        found.found[target.flag.existing] = copy_of(found.found[target.flag.original], target)


async def find_certificates(state: PreflightState) -> None:
    """Find the volumes with the TLS files for `etcdctl`, or else the only Secret with the configured name prefix."""
    settings = state.tools.settings
    prefix = settings.certificates_secret_prefix
    if "certificates_secret_prefix" not in settings.model_fields_set and state.etcdctl is not None:
        pod, container = state.pods[state.replica], state.etcd_container
        others = [*state.unread_certificates, password_file(container)]
        found = certificate_volumes(pod, container, state.etcdctl, others)
        if found:
            state.certificate_volumes = found
            state.certificates_secret = next(iter(secrets_of(found)), "")
            names = [*secrets_of(found), *projected_secrets_of(found)]
            state.findings.ok("certificates Secret", ", ".join(names) or "not in a Secret")
            return
        if not state.etcdctl.cacert and not state.etcdctl.cert:
            why = "signs its own certificate" if state.etcdctl.skips_verification else "serves without TLS"
            state.findings.ok("certificates Secret", f"none, because etcd {why}")
            return
    volumes = state.pods[state.replica]["spec"].get("volumes") or []
    mounted = [v["secret"]["secretName"] for v in volumes if "secret" in v]
    names = [name for name in mounted if name.startswith(prefix)]
    if not names:
        try:
            secrets = await state.tools.cluster.find(SECRET, state.namespace)
        except Forbidden:
            evidence = (
                f"{state.replica} mounts no Secret that starts with {prefix}, and Secrets may not be listed"
            )
            way_out = "set REPLACE_ETCD_CERTIFICATES_SECRET_PREFIX, or grant list of secrets in the namespace"
            state.findings.refuse("certificates Secret", evidence, way_out)
            return
        names = [s["metadata"]["name"] for s in secrets if s["metadata"]["name"].startswith(prefix)]
    if len(set(names)) != 1:
        evidence = f"{len(set(names))} Secrets start with {prefix}: {', '.join(names) or 'none'}"
        state.findings.refuse("certificates Secret", evidence, "set REPLACE_ETCD_CERTIFICATES_SECRET_PREFIX")
        return
    state.certificates_secret = names[0]
    state.findings.ok("certificates Secret", names[0])


async def _fleet_stop(state: PreflightState) -> None:
    """Refuse during a fleet-wide stop, unless the member is already removed and one more failure could lose quorum."""
    name, place = "fleet-wide stop", state.tools.settings.stop_config_map
    stopped = await stop_reason(state.tools)
    if stopped is None:
        state.findings.ok(name, f"there is no ConfigMap {place} that this identity may read")
    elif state.record is not None and state.record.furthest in PAST_THE_REMOVAL:
        state.findings.warn(name, f"{stopped}; this replacement continues: its member is already removed")
    else:
        namespace, _, config_map = place.partition("/")
        way_out = _delete_config_map("ask who created it; this lifts the stop", namespace, config_map)
        state.findings.refuse(name, stopped, way_out)
