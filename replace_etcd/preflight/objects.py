"""The checks of `stages/objects.py`: the Kubernetes version, the fleet-wide stop, the StatefulSet and its flag."""

from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.objects import ConfigMap, NotFound, Object
from replace_etcd.kubernetes.shapes.config_maps import in_template
from replace_etcd.kubernetes.shapes.flag_in_config_map import (
    WrongConfigMap,
    copied_from,
    find_flag_anywhere,
    is_in_config_map,
)
from replace_etcd.kubernetes.shapes.pod_template import (
    VARIABLE,
    FlagNotSet,
    nothing_to_edit,
)
from replace_etcd.models.commands import ours
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.in_words import counted
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.variants import Joining
from replace_etcd.observation.lookup import FoundEtcd
from replace_etcd.preflight.facts import Judged, Manifest, Unfinished
from replace_etcd.preflight.user_cluster import parse_version

FLAG = "flag --initial-cluster-state"
OLDEST_KUBERNETES = (1, 22)
"""The first Kubernetes version that accepts a policy/v1 Eviction."""


def check_version(version: str) -> list[Check]:
    """Check the version with which the API server has answered."""
    checks = [Check.ok("admin cluster", f"Kubernetes {version} answers")]
    if (parse_version(version) or OLDEST_KUBERNETES) < OLDEST_KUBERNETES:
        evidence = f"the cluster has {version}, and evictions by policy/v1 need 1.22 or newer"
        checks.append(Check.refuse("Kubernetes version", evidence, "upgrade the cluster first"))
    return checks


def check_fleet_stop(stopped: str | None, unfinished: Unfinished, place: str) -> Check:
    """Refuse during a fleet-wide stop. Only warn if the member is already removed, as etcd needs the new member."""
    name = "fleet-wide stop"
    if stopped is None:
        return Check.ok(name, f"there is no ConfigMap {place} that this identity may read")
    if unfinished.is_past_the_removal:
        return Check.warn(name, f"{stopped}; this replacement continues: its member is already removed")
    namespace, _, config_map = place.partition("/")
    lift = remedy_to_delete_config_map("lift the stop, if that person agrees", namespace, config_map)
    remedy = Remedy.of("ask the person who created the stop").followed_by(lift)
    return Check.refuse(name, stopped, remedy)


def refuse_stateful_set(found: FoundEtcd, unfinished: Unfinished, namespace: str, record_name: str) -> Check:
    """Refuse because no StatefulSet was found, or because the namespace's one record is for another StatefulSet."""
    name = "StatefulSet"
    if found.begun_exists is None or unfinished.record is None or unfinished.target is None:
        return Check.refuse(name, found.why_not, found.remedy)
    begun = unfinished.target.stateful_set
    evidence = f"the unfinished replacement in {namespace} is of {begun}"
    if found.begun_exists:
        start = ours("start", user_cluster=namespace, stateful_set=begun)
        return Check.refuse(name, evidence, Remedy.of("finish that replacement first", start))
    node = unfinished.record.node
    delete = remedy_to_delete_config_map(
        "delete the record, but only if the StatefulSet is gone for good", namespace, record_name
    )
    remedy = Remedy.of(f"check that {node} is not left cordoned").followed_by(delete)
    return Check.refuse(name, f"{evidence}, which is gone", remedy)


def report_size(manifest: Manifest) -> Check:
    """Name the StatefulSet that was found."""
    return Check.ok(
        "StatefulSet", f"{manifest.namespace}/{manifest.name}, {counted(manifest.replicas, 'replica')}"
    )


def remedy_to_delete_config_map(sentence: str, namespace: str, name: str) -> Remedy:
    """Return a remedy that deletes a ConfigMap."""
    return Remedy.of(sentence, kubectl_commands.kubectl(namespace, "delete", "configmap", name))


def check_flag(manifest: Manifest, joining: Joining, copy: str) -> Judged[FlagPlace]:
    """Find `--initial-cluster-state`, unless the image chooses the state. Raises `NotFound`."""
    if not joining.edits_flag:
        flag = nothing_to_edit(manifest.stateful_set.template, manifest.container)
        return Judged(flag, [Check.ok(FLAG, "left to the image, and not edited")])
    flag = find_flag_anywhere(manifest.stateful_set.template, manifest.container, manifest.config_maps, copy)
    return Judged(flag, [Check.ok(FLAG, _place_of_flag(flag, manifest.container))])


def refuse_flag(manifest: Manifest, error: NotFound) -> Check:
    """Refuse because the etcd container or its `--initial-cluster-state` was not found."""
    return Check.refuse(FLAG, str(error), remedy_to_set_flag(manifest, error))


def remedy_to_set_flag(manifest: Manifest, error: NotFound) -> Remedy:
    """Return the remedy if `--initial-cluster-state` cannot be edited. A variable in `env` overrides a ConfigMap."""
    stateful_set = manifest.stateful_set
    if not manifest.container:
        return Remedy.of("set REPLACE_ETCD_CONTAINER to the etcd container")
    if isinstance(error, WrongConfigMap):
        sentence = "write `new` into that ConfigMap, which no running member reads"
        commands = kubectl_commands.edit_config_map(stateful_set, error.config_map)
    elif isinstance(error, FlagNotSet):
        sentence = f"set {VARIABLE} as a variable of the container, which overrides any other source"
        if manifest.config_maps.forbidden:
            sentence = f"grant get of configmaps in {manifest.namespace}, or {sentence}"
        variable: Object = {"name": VARIABLE, "value": "new"}
        if VARIABLE in in_template(manifest.stateful_set.template.container_spec(manifest.container)):
            variable["valueFrom"] = None
        commands = [kubectl_commands.edit_container(stateful_set, manifest.container, env=[variable])]
    else:
        sentence = "set --initial-cluster-state=new exactly once in the args, and use no --config-file"
        commands = kubectl_commands.edit_by_hand(stateful_set)
    return manifest.remedy_to_edit(sentence, *commands)


def _place_of_flag(flag: FlagPlace, container: str) -> str:
    if not is_in_config_map(flag):
        return f"{flag.original!r} at {flag.path} ({container})"
    place = f"ConfigMap {flag.original}, key {flag.config_map_key}"
    if flag.original == flag.existing:
        return f"'existing' in {place}"
    return f"'new' in {place}; edited in a copy, {flag.existing}"


def check_copy_of_config_map(found: ConfigMap | None, flag: FlagPlace, namespace: str) -> list[Check]:
    """Refuse if an unrelated ConfigMap has the name that the edited copy of the flag's ConfigMap needs."""
    if found is None or copied_from(found) == flag.original:
        return []
    evidence = f"there is a ConfigMap {flag.existing} that is not a copy of {flag.original}"
    remedy = remedy_to_delete_config_map(
        "delete that ConfigMap, but only if nothing uses it", namespace, flag.existing
    )
    return [Check.refuse("copy of the ConfigMap", evidence, remedy)]
