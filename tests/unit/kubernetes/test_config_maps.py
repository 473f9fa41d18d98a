"""etcd options in ConfigMaps: how they are read, and how `--initial-cluster-state` is edited in a copy."""

import pytest

from replace_etcd.kubernetes.cluster import Object
from replace_etcd.kubernetes.objects import ConfigMap, Pod, PodTemplate, StatefulSet
from replace_etcd.kubernetes.shapes.config_maps import (
    COPY_OF,
    ConfigMaps,
    WrongConfigMap,
    as_started,
    find_flag_anywhere,
    flag_in_config_map_of,
    names_in,
    options_of,
    with_existing,
)
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.kubernetes.shapes.pod_template import FlagNotSet, NotFound, expand
from replace_etcd.models.flag import FlagPlace
from replace_etcd.replacement.preflight.facts import Manifest, Unfinished
from replace_etcd.replacement.preflight.procedures.runbook import PlannedRunbook
from replace_etcd.replacement.preflight.resume import is_half_done

STATE, COPY = "ETCD_INITIAL_CLUSTER_STATE", "the-copy"
FILE = """
name: kube-etcd-0  # its own file for each pod
data-dir: /var/lib/etcd
initial-cluster: kube-etcd-0=https://kube-etcd-0:2380,kube-etcd-1=https://kube-etcd-1:2380
initial-cluster-state: 'new'
client-transport-security:
  cert-file: /certs/etcd.crt
  client-cert-auth: true
peer-transport-security: {cert-file: /certs/peer.crt}
"""


def spec(**container: object) -> PodTemplate:
    """A pod template whose sidecar comes first."""
    return PodTemplate(
        {"spec": {"containers": [{"name": "proxy"}, {"name": "etcd", "command": ["etcd"], **container}]}}
    )


def with_file(path: str = "/etc/etcd/$(POD_NAME).yaml", **mount: object) -> PodTemplate:
    mounts = [{"name": "config", "mountPath": "/etc/etcd", **mount}]
    field = {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}
    container = {"args": ["--name=ignored", f"--config-file={path}"], "volumeMounts": mounts, "env": [field]}
    return spec(**container).with_spec({"volumes": [{"name": "config", "configMap": {"name": "files"}}]})


def maps(**found: dict[str, str]) -> ConfigMaps:
    return ConfigMaps(
        found={name: ConfigMap({"metadata": {"name": name}, "data": data}) for name, data in found.items()},
        first_pod="kube-etcd-0",
    )


def of(name: str) -> Object:
    return {"configMapRef": {"name": name}}


def key_of(name: str, key: str) -> Object:
    return {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}


BASE = "/spec/template/spec/containers/1"


@pytest.mark.parametrize(
    ("template", "config_maps", "place"),
    [
        (
            spec(envFrom=[of("a"), of("b")]),
            maps(a={STATE: "existing"}, b={STATE: "new"}),
            FlagPlace(
                pointer=f"{BASE}/envFrom/1/configMapRef/name#{STATE}",
                original="b",
                existing=COPY,
            ),
        ),
        (
            spec(envFrom=[{**of("a"), "prefix": "ETCD_"}]),
            maps(a={"INITIAL_CLUSTER_STATE": "existing"}),
            FlagPlace(
                pointer=f"{BASE}/envFrom/0/configMapRef/name#INITIAL_CLUSTER_STATE",
                original="a",
                existing="a",
            ),
        ),
        (
            spec(args=["--initial-cluster-state=$(S)"], env=[{"name": "S", **key_of("a", "s")}]),
            maps(a={"s": "new"}),
            FlagPlace(
                pointer=f"{BASE}/env/0/valueFrom/configMapKeyRef/name#s",
                original="a",
                existing=COPY,
            ),
        ),
        (
            spec(envFrom=[of("a")], env=[{"name": STATE, "value": "new"}]),
            maps(a={STATE: "existing"}),
            FlagPlace(pointer=f"{BASE}/env/0/value", original="new", existing="existing"),
        ),
        (
            with_file(),
            maps(files={"kube-etcd-0.yaml": FILE}),
            FlagPlace(
                pointer="/spec/template/spec/volumes/0/configMap/name#kube-etcd-0.yaml",
                original="files",
                existing=COPY,
            ),
        ),
    ],
)
def test_the_flag_is_found_where_etcd_takes_it_from(
    template: PodTemplate, config_maps: ConfigMaps, place: FlagPlace
) -> None:
    assert find_flag_anywhere(template, "etcd", config_maps, COPY) == place


@pytest.mark.parametrize(
    ("template", "config_maps", "kind", "said"),
    [
        (
            spec(envFrom=[of("a")]),
            maps(a={STATE: "NEW"}),
            WrongConfigMap,
            f"key {STATE} of ConfigMap a has 'NEW'",
        ),
        (spec(env=[{"name": STATE, **key_of("a", "s")}]), maps(a={}), FlagNotSet, "ConfigMap a has no key s"),
        (
            spec(envFrom=[of("a"), {"secretRef": {"name": "b"}}]),  # the Secret could override the flag
            maps(a={STATE: "new"}),
            FlagNotSet,
            "Secret b was not read, and may set",
        ),
        (
            with_file(),
            maps(files={"kube-etcd-0.yaml": "name: a"}),
            WrongConfigMap,
            "does not set initial-cluster",
        ),
        (with_file(), maps(), NotFound, "has --config-file"),
        (
            with_file(),
            maps(files={"kube-etcd-0.yaml": "a: &state new\ninitial-cluster-state: *state"}),
            WrongConfigMap,
            "not written out",
        ),
    ],
)
def test_a_flag_that_a_copy_would_not_change_is_refused(
    template: PodTemplate, config_maps: ConfigMaps, kind: type[NotFound], said: str
) -> None:
    with pytest.raises(NotFound, match=said) as caught:
        find_flag_anywhere(template, "etcd", config_maps, COPY)
    assert caught.type is kind


def test_the_copy_differs_in_the_flag_alone() -> None:
    flag = FlagPlace(pointer="#kube-etcd-0.yaml", original="files", existing=COPY)
    json = '{"name": "new", "initial-cluster-state": "new"}'
    data = {"kube-etcd-0.yaml": FILE, "kube-etcd-1.yaml": json, "note": "new"}
    changed = with_existing(data, flag)
    assert changed["kube-etcd-0.yaml"] == FILE.replace("'new'", "'existing'")
    assert changed["kube-etcd-1.yaml"] == '{"name": "new", "initial-cluster-state": "existing"}'
    assert changed["note"] == "new"
    variables = flag.model_copy(update={"pointer": f"#{STATE}"})
    assert with_existing({STATE: "new", "TEAM": "new"}, variables) == {STATE: "existing", "TEAM": "new"}


def test_with_a_config_file_etcd_ignores_everything_else() -> None:
    config_maps = maps(files={"kube-etcd-0.yaml": FILE})
    (_, container) = as_started(with_file(), "etcd", config_maps).containers
    assert expand(etcd_options(container).stated("name"), container, "kube-etcd-2", "") == "kube-etcd-2"
    assert etcd_options(container).stated("cert-file") == "/certs/etcd.crt"
    assert etcd_options(container).stated("client-cert-auth") == "true"
    assert etcd_options(container).stated("peer-cert-file") == "/certs/peer.crt"
    assert "kube-etcd-0=https://kube-etcd-0:2380" in str(etcd_options(container).stated("initial-cluster"))
    assert options_of("{") == {}


def test_a_pod_spec_shows_whether_it_uses_the_original_or_the_copy() -> None:
    flag = FlagPlace(pointer="#kube-etcd-0.yaml", original="files", existing=COPY)
    pod = Pod(with_file())
    pod["spec"]["volumes"].insert(0, {"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
    assert names_in(pod, "etcd") == ["files"]
    assert flag_in_config_map_of(pod, "etcd", flag) == "files"
    pod["spec"]["volumes"][1]["configMap"]["name"] = COPY
    assert flag_in_config_map_of(pod, "etcd", flag) == COPY


def test_without_the_record_the_original_flag_is_read_from_the_copy() -> None:
    """The template still refers to the copy, but the record was deleted."""
    config_maps = maps(**{COPY: {STATE: "existing"}})
    config_maps.found[COPY]["metadata"]["annotations"] = {COPY_OF: "options"}
    flag = find_flag_anywhere(spec(envFrom=[of(COPY)]), "etcd", config_maps, COPY)
    assert flag.original == COPY
    manifest = Manifest(StatefulSet(), "etcd", config_maps)
    procedure = PlannedRunbook(flag=flag)
    assert procedure.original_flag(manifest, Unfinished(), []) == flag.model_copy(
        update={"original": "options"}
    )
    assert is_half_done(manifest, procedure, Unfinished(), [])
