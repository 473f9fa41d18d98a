"""Preflight, first part: checks the admin cluster, the user cluster, and the Kubernetes objects of its etcd."""

from functools import partial

from replace_etcd.cluster import Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.shapes.certificate_volumes import (
    certificate_volumes,
    projected_secrets_of,
    secrets_of,
)
from replace_etcd.kubernetes.shapes.config_maps import in_template
from replace_etcd.kubernetes.shapes.etcdctl_access import password_file
from replace_etcd.kubernetes.shapes.flag_in_config_map import (
    WrongConfigMap,
    copied_from,
    copy_name,
    find_flag_anywhere,
    is_in_config_map,
)
from replace_etcd.kubernetes.shapes.hosted_etcd import has_config_file
from replace_etcd.kubernetes.shapes.pod_template import (
    VARIABLE,
    FlagNotSet,
    NotFound,
    container_index,
    nothing_to_edit,
)
from replace_etcd.models.phase import PAST_THE_REMOVAL
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.lookup import FoundEtcd
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.user_cluster import parse_version, settle_checks_of_vendor

FLAG = "flag --initial-cluster-state"
OLDEST_KUBERNETES = (1, 22)
"""The first Kubernetes version that accepts a policy/v1 Eviction."""


def check_version(state: PreflightState, version: str) -> None:
    """Check the version with which the API server has answered."""
    state.findings.ok("admin cluster", f"Kubernetes {version} answers")
    if (parse_version(version) or OLDEST_KUBERNETES) < OLDEST_KUBERNETES:
        evidence = f"the cluster has {version}, and evictions by policy/v1 need 1.22 or newer"
        state.findings.refuse("Kubernetes version", evidence, "upgrade the cluster first")


def check_stateful_set(state: PreflightState, found: FoundEtcd, begun: str | None) -> None:
    """Refuse unless one is found, or if another one has an unfinished replacement: a namespace has only one record."""
    namespace, node = state.namespace, state.record.node if state.record else ""
    refuse = partial(state.findings.refuse, "StatefulSet", fatal=True)
    evidence = f"the unfinished replacement in {namespace} is of {begun}"
    if found.stateful_set:
        state.stateful_set = found.stateful_set
        settle_checks_of_vendor(state)
    elif found.begun_exists is None:
        refuse(found.why_not, found.way_out)
    elif found.begun_exists:
        start = f"replace-etcd start --user-cluster {namespace} --stateful-set {begun}"
        refuse(evidence, WayOut(sentence="finish that replacement first", commands=[start]))
    else:
        sentence = f"if the StatefulSet is gone for good, check that {node} is not left cordoned, and delete the record"
        way_out = _delete_config_map(sentence, namespace, state.tools.settings.record)
        refuse(f"{evidence}, which is gone", way_out)


def _delete_config_map(sentence: str, namespace: str, name: str) -> WayOut:
    delete = [kubectl_commands.kubectl(namespace, "delete", "configmap", name)]
    return WayOut(sentence=sentence, commands=delete)


def find_flag(state: PreflightState) -> None:
    """Find `--initial-cluster-state`, if the procedure edits it. Raises `NotFound`."""
    template, copy = state.stateful_set["spec"]["template"]["spec"], copy_name(state.tools.settings)
    is_skipped = state.in_place and not has_config_file(state.etcd_container)
    if state.joining.edits_flag and not is_skipped:
        state.flag = find_flag_anywhere(template, state.container, state.config_maps, copy)
        state.findings.ok(FLAG, _place_of_flag(state))
    else:
        state.flag = nothing_to_edit(template, state.container)
        skipped = "not edited: the new member starts in a Pod of ours, or its image adds it"
        state.findings.ok(FLAG, skipped if is_skipped else "left to the image, and not edited")


def way_to_set_flag(state: PreflightState, error: NotFound) -> WayOut:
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


def copy_of_config_map(state: PreflightState, found: Object | None) -> None:
    """Refuse if an unrelated ConfigMap has the name that the edited copy of the flag's ConfigMap needs."""
    flag = state.flag
    if found is not None and copied_from(found) != flag.original:
        evidence = f"there is a ConfigMap {flag.existing} that is not a copy of {flag.original}"
        way_out = _delete_config_map("if nothing uses it, delete it", state.namespace, flag.existing)
        state.findings.refuse("copy of the ConfigMap", evidence, way_out)


def find_certificate_volumes(state: PreflightState) -> bool:
    """Find the volumes with the TLS files for `etcdctl`; return False if a Secret has to be found by its name."""
    has_prefix = "certificates_secret_prefix" in state.tools.settings.model_fields_set
    if not has_prefix and state.etcdctl is not None:
        pod, container = state.pods[state.replica], state.etcd_container
        others = [*state.unread_certificates, password_file(container)]
        found = certificate_volumes(pod, container, state.etcdctl, others)
        if found:
            state.certificate_volumes = found
            state.certificates_secret = next(iter(secrets_of(found)), "")
            names = [*secrets_of(found), *projected_secrets_of(found)]
            state.findings.ok("certificates Secret", ", ".join(names) or "not in a Secret")
            return True
        if not state.etcdctl.cacert and not state.etcdctl.cert:
            why = "signs its own certificate" if state.etcdctl.skips_verification else "serves without TLS"
            state.findings.ok("certificates Secret", f"none, because etcd {why}")
            return True
    return False


def choose_certificates_secret(state: PreflightState, names: list[str] | None) -> None:
    """Choose the only Secret with the configured name prefix."""
    name, prefix = "certificates Secret", state.tools.settings.certificates_secret_prefix
    way_out = "set REPLACE_ETCD_CERTIFICATES_SECRET_PREFIX"
    if names is None:
        evidence = (
            f"{state.replica} mounts no Secret that starts with {prefix}, and Secrets may not be listed"
        )
        state.findings.refuse(name, evidence, f"{way_out}, or grant list of secrets in the namespace")
    elif len(set(names)) != 1:
        evidence = f"{len(set(names))} Secrets start with {prefix}: {', '.join(names) or 'none'}"
        state.findings.refuse(name, evidence, way_out)
    else:
        state.certificates_secret = names[0]
        state.findings.ok(name, names[0])


def fleet_stop(state: PreflightState, stopped: str | None) -> None:
    """Refuse during a fleet-wide stop, unless the member is already removed and one more failure could lose quorum."""
    name, place = "fleet-wide stop", state.tools.settings.stop_config_map
    if stopped is None:
        state.findings.ok(name, f"there is no ConfigMap {place} that this identity may read")
    elif state.record is not None and state.record.furthest in PAST_THE_REMOVAL:
        state.findings.warn(name, f"{stopped}; this replacement continues: its member is already removed")
    else:
        namespace, _, config_map = place.partition("/")
        way_out = _delete_config_map("ask who created it; this lifts the stop", namespace, config_map)
        state.findings.refuse(name, stopped, way_out)
