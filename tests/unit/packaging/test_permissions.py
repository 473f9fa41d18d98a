"""What the Helm chart and the Kustomize base grant: the preflight's permissions, less those that are switched off."""

import json
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from lab.binaries import control_plane_folder
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.kubernetes.argo_cd import APPLICATION
from replace_etcd.kubernetes.cluster import CRON_JOB, DAEMON_SET
from replace_etcd.models.recovery import RECORD_SUFFIX
from replace_etcd.recovery import target as recovery
from replace_etcd.recovery.clients import SCALABLE
from replace_etcd.replacement.preflight import rights as needed
from replace_etcd.settings import Settings
from tests.support.repository.documents import ROOT, page, quoted, rows, section
from tests.support.rights.rbac import BINDINGS, RULES, rights_of

pytestmark = pytest.mark.tier("ci")

Json = dict[str, Any]
DEPLOY = ROOT / "deploy"
RELEASED = ROOT / "tests/support/releases/deploy/rbac-0.2.0.yaml"
ETCD = "kube-system"  # which has a Role of the admin cluster's part, too
HELM, KUSTOMIZE = pytest.mark.needs("helm"), pytest.mark.needs("kubectl")
EACH_TOOL = pytest.mark.parametrize(
    "tool", [pytest.param("helm", marks=HELM), pytest.param("kustomize", marks=KUSTOMIZE)]
)


def switches(namespace: str) -> dict[str, set[Right]]:
    """The permissions of each switch, by its name in the chart."""
    *lists, patch = needed.name_rights(namespace)
    return {
        "drainNodes": set(needed.rights(Settings(), namespace, whole_node=True))
        - set(needed.rights(Settings(), namespace, whole_node=False)),
        "newVolumes": set(needed.new_volume_rights(namespace)),
        "readLogs": set(needed.log_rights(namespace)),
        "events": set(needed.event_rights(namespace)),
        "readTemplate": {*needed.template_rights(namespace), *needed.revision_rights(namespace)},
        "findNames": {*lists, Right("list", "networking.k8s.io", "networkpolicies", namespace=namespace)},
        "patchServices": {patch},
        "copyConfigMaps": set(needed.copy_rights(Settings(), namespace)),
        "patchPods": set(needed.pod_volume_rights(namespace)),
        "createClaims": set(needed.volume_trial_rights(namespace)),
        "readNamespaces": set(needed.lock_rights()),
        "drill": set(needed.drill_rights(namespace)),
    }


SWITCHES = switches(ETCD)
SINCE_0_2_0 = ("readLogs", "patchPods", "createClaims", "readNamespaces")
OPT_IN = "readNamespaces"
"""With Kustomize; the component of every other switch takes permissions away."""


def component_of(switch: str) -> str:
    name = re.sub("[A-Z]", lambda capital: f"-{capital[0].lower()}", switch)
    return f"with/{name}" if switch == OPT_IN else f"without/{name}"


def required(stateful_set: str = "", pdb: str = "") -> set[Right]:
    """What another product needs; only the changes of a StatefulSet and a PDB are ever restricted to names."""
    settings = Settings().model_copy(update={"stateful_set": stateful_set, "pdb": pdb})
    return {
        replace(right, name="") if right.verb == "get" and right.group in ("apps", "policy") else right
        for right in needed.rights(settings, ETCD, whole_node=False, is_vendors=False)
    }


def helm(values: Json, chart: Path = DEPLOY / "helm") -> subprocess.CompletedProcess[str]:
    command = ["helm", "template", "any", str(chart), "--namespace=replace-etcd", "--values=-"]
    return subprocess.run(
        command, input=json.dumps(values), capture_output=True, text=True, check=False, timeout=120
    )


def objects_of(done: subprocess.CompletedProcess[str]) -> list[Json]:
    assert done.returncode == 0, done.stderr
    return [one for one in yaml.load_all(done.stdout, yaml.CSafeLoader) if one]


def kustomize(folder: Path, **overlay: Any) -> list[Json]:
    (folder / "deploy").symlink_to(DEPLOY)
    (folder / "kustomization.yaml").write_text(json.dumps(overlay))
    command = [control_plane_folder() / "kubectl", "kustomize", folder]
    return objects_of(subprocess.run(command, capture_output=True, text=True, check=False, timeout=120))


def installed(tool: str, folder: Path, off: list[str], stateful_set: str = "", pdb: str = "") -> list[Json]:
    """The objects for an etcd that is not GKE's."""
    if tool == "helm":
        entry = {"name": ETCD, "statefulSets": [stateful_set], "podDisruptionBudgets": [pdb]}
        return objects_of(helm({"namespaces": [entry if pdb else ETCD], **dict.fromkeys(off, False)}))
    names = [
        {"op": "add", "path": f"/rules/{position}/resourceNames", "value": [name]}
        for position, name in enumerate((stateful_set, pdb))
    ]
    patch = {"target": {"kind": "Role", "name": "replace-etcd-members"}, "patch": json.dumps(names)}
    own = {"namespace": ETCD, "resources": ["../deploy/kubernetes/namespace"], "patches": [patch] * bool(pdb)}
    (folder / "etcd").mkdir()
    (folder / "etcd/kustomization.yaml").write_text(json.dumps(own))
    components = [f"deploy/kubernetes/{component_of(switch)}" for switch in set(off) ^ {OPT_IN}]
    return kustomize(folder, resources=["deploy/kubernetes", "etcd"], components=components)


def granted(objects: list[Json]) -> set[Right]:
    """The permissions of the worker's account, which has to be bound to every role, and to no other."""
    account = {"kind": "ServiceAccount", "name": "replace-etcd", "namespace": "replace-etcd"}
    roles = [one for one in objects if one["kind"] in RULES]
    bindings = [one for one in objects if one["kind"] in BINDINGS]
    assert all(binding["subjects"] == [account] for binding in bindings)
    names = sorted((r["kind"], r["metadata"]["name"], r["metadata"].get("namespace", "")) for r in roles)
    assert names == sorted(
        {(b["roleRef"]["kind"], b["roleRef"]["name"], b["metadata"].get("namespace", "")) for b in bindings}
    )
    return {right for role in roles for right in rights_of(role)}


@EACH_TOOL
def test_another_product_gets_the_preflight_s_permissions_and_no_name_of_gke(
    tool: str, tmp_path: Path
) -> None:
    objects = installed(tool, tmp_path, off=[])
    assert granted(objects) == required().union(*SWITCHES.values())
    assert not re.findall(r'onprem|user-cluster|kube-etcd(?:-pdb)?"', json.dumps(objects))


@EACH_TOOL
def test_with_every_switch_off_only_the_required_permissions_remain(tool: str, tmp_path: Path) -> None:
    assert granted(installed(tool, tmp_path, [*SWITCHES], "store", "budget")) == required("store", "budget")


@pytest.mark.tier("all")
@EACH_TOOL
@pytest.mark.parametrize("switch", SWITCHES)
def test_a_switch_removes_its_own_permissions(tool: str, switch: str, tmp_path: Path) -> None:
    others = [rights for name, rights in SWITCHES.items() if name != switch]
    assert granted(installed(tool, tmp_path, [switch], "a", "b")) == required("a", "b").union(*others)


@HELM
@pytest.mark.parametrize("off", [[*SWITCHES], ["readLogs"]])
def test_the_switches_apply_to_gke_on_prem(off: list[str]) -> None:
    values = (
        {"userClusters": ["123"]} | dict.fromkeys([*SINCE_0_2_0, "drill"], True) | dict.fromkeys(off, False)
    )
    unused = {Right("list", "networking.k8s.io", "networkpolicies", namespace="123")}
    kept = [rights - unused for name, rights in switches("123").items() if name not in off]
    wanted = set(needed.rights(Settings(), "123", whole_node=False)).union(*kept)
    # For GKE on-prem, the revisions come with `recovery`, so that earlier values grant no more than they did.
    assert granted(objects_of(helm(values))) == {
        permission for permission in wanted if permission.resource != "controllerrevisions"
    }


@HELM
def test_a_tenant_installs_with_roles_alone() -> None:
    objects = objects_of(helm({"namespaces": [ETCD], "clusterWide": False}))
    assert not [one["kind"] for one in objects if one["kind"].startswith(("Cluster", "Namespace"))]
    assert '"REPLACE_ETCD_STOP_CONFIG_MAP": "replace-etcd/replace-etcd-stop"' in json.dumps(objects)
    rights = {right for one in objects if one["kind"] == "Role" for right in rights_of(one)}
    assert Right("get", "", "configmaps", namespace="replace-etcd", name="replace-etcd-stop") in rights
    assert SWITCHES["patchPods"] <= rights


def rights_in_row(resources: str, verbs: str, namespace: str | None, name: str) -> set[Right]:
    """The permissions that the cells of one row of the manual stand for."""
    found = set()
    for resource in quoted(resources):
        kind, _, group = resource.partition(".")
        plural, _, subresource = kind.partition("/")
        found |= {Right(verb, group, plural, subresource, namespace, name) for verb in quoted(verbs)}
    return found


def documented(title: str) -> set[Right]:
    """The permissions in a table of the manual. Without the column `where`, they have no namespace."""
    found = set()
    for resource, name, verbs, *where in rows(section(page("team/permissions"), title)):
        namespace = next(iter(quoted("".join(where))), None)
        found |= rights_in_row(resource, verbs, namespace, name.strip("`"))
    return found


def test_the_manual_has_exactly_the_required_permissions() -> None:
    role, _ = yaml.safe_load_all((DEPLOY / "kubernetes/namespace/required.yaml").read_text())
    in_namespace = documented("In each namespace of an etcd")
    assert in_namespace == set(rights_of(role))
    outside = required() - {replace(right, namespace=ETCD) for right in in_namespace}
    assert documented("Outside those namespaces") == outside


def documented_by_value(namespace: str) -> dict[str, set[Right]]:
    """The manual's rules by Helm value. A row without a value continues the row above."""
    found: dict[str, set[Right]] = {}
    for value, resources, verbs, scope in rows(
        section(page("team/permissions"), "The rules of each Helm value")
    ):
        if value:
            rights = found[value.strip("`")] = set()
        where = None if scope == "cluster" else namespace
        rights |= rights_in_row(resources, verbs, where, "".join(quoted(scope)))
    return found


@HELM
def test_the_manual_has_exactly_the_rules_that_each_value_adds() -> None:
    values = [*SWITCHES, "recovery"]
    off = {"namespaces": ["a"], **dict.fromkeys(values, False)}
    least = granted(objects_of(helm(off)))
    added = {value: granted(objects_of(helm(off | {value: True}))) - least for value in values}
    assert documented_by_value("a") == added


def test_each_switch_is_a_value_and_a_component_and_is_documented() -> None:
    table = [
        quoted(" ".join(row[:2])) for row in rows(section(page("team/permissions"), "Optional permissions"))
    ]
    assert table == [[switch, component_of(switch)] for switch in SWITCHES]
    folders = {f"{one.parent.name}/{one.name}" for one in DEPLOY.glob("kubernetes/with*/*")}
    assert folders == set(map(component_of, SWITCHES))
    assert SWITCHES.keys() <= yaml.safe_load((DEPLOY / "helm/values.yaml").read_text()).keys()


@HELM
def test_the_permissions_follow_the_name_of_the_record() -> None:
    objects = objects_of(helm({"namespaces": ["a"], "settings": {"REPLACE_ETCD_RECORD": "lock"}}))
    assert {right.name for right in granted(objects) if right.namespace == "a"} == {
        "",
        "lock",
        "lock-options",
        "replace-etcd-drill",
    }


@HELM
@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({}, "--set 'namespaces={NAME}'"),
        ({"namespaces": [{"name": "a"}], "userClusters": ["a"]}, "a is named twice"),
        ({"namespaces": [{"name": "a", "statefulSet": "misspelt"}]}, "statefulSet"),
        ({"namespaces": [{"name": "a", "statefulSets": []}]}, "statefulSets"),  # RBAC reads no names as all
        ({"namespaces": ["a"], "newVolumes": "false"}, "newVolumes"),
    ],
)
def test_values_that_would_grant_more_than_intended_are_refused(values: Json, message: str) -> None:
    done = helm(values)
    assert (done.returncode, message in done.stderr) == (1, True), done.stderr


def released(*user_clusters: str) -> list[Json]:
    """The objects of release 0.2.0 for these user clusters."""
    objects = list(yaml.safe_load_all(RELEASED.read_text()))
    own = [one for one in objects if one["metadata"].get("namespace", "").startswith("user-cluster-1")]
    renamed = [json.loads(json.dumps(own).replace("user-cluster-1", name)) for name in user_clusters]
    return [one for one in objects if one not in own] + [one for group in renamed for one in group]


@HELM
@pytest.mark.parametrize("drains", [True, False])
def test_the_values_of_release_0_2_0_grant_what_they_granted(drains: bool) -> None:
    before = granted(released("a", "b")) - (set() if drains else SWITCHES["drainNodes"])
    assert granted(objects_of(helm({"userClusters": ["a", "b"], "drainNodes": drains}))) == before


@HELM
def test_reuse_values_grants_what_release_0_2_0_granted(tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` takes the earlier chart's defaults, which lack the newer values."""
    shutil.copytree(DEPLOY / "helm", tmp_path / "chart")
    earlier = {"image": "a", "adminCluster": "", "drainNodes": True, "settings": {}, "pod": {}, "api": False}
    (tmp_path / "chart/values.yaml").write_text(json.dumps(earlier))
    assert granted(objects_of(helm({"userClusters": ["a"]}, tmp_path / "chart"))) == granted(released("a"))


@KUSTOMIZE
def test_an_overlay_of_release_0_2_0_grants_what_it_granted(tmp_path: Path) -> None:
    objects = kustomize(tmp_path, resources=["deploy/kubernetes", "deploy/kubernetes/api"])
    assert granted(objects) == granted(released())


def test_rbac_yaml_has_gained_only_what_the_upgrade_page_names() -> None:
    now = list(yaml.safe_load_all((DEPLOY / "kubernetes/rbac.yaml").read_text()))
    gained = granted(now) - granted(released("user-cluster-1"))
    assert gained == set(needed.revision_rights("user-cluster-1")).union(
        *(switches("user-cluster-1")[name] for name in (*SINCE_0_2_0, "drill"))
    )
    new, _ = section((ROOT / "CHANGELOG.md").read_text(), "New permissions").split("| you installed")
    assert [quoted(row[1]) for row in rows(new)] == [[name] for name in SINCE_0_2_0]


def recovery_rights(namespace: str, record: str = Settings().record) -> set[Right]:
    """What the plan of a recovery checks, and what it uses to find, stop and start etcd's clients."""
    names = {"configmaps": record + RECORD_SUFFIX}
    checked = [
        *recovery.RIGHTS,
        *recovery.NEW_VOLUME_RIGHTS,
        ("get", "", "configmaps"),
        ("list", "", "services"),
        ("create", "", "services"),
        ("list", "", "resourcequotas"),
    ]
    return {
        *needed.revision_rights(namespace),
        Right("list", APPLICATION.group, APPLICATION.plural),
        Right("patch", "", "configmaps", namespace=namespace),
        *(
            Right(
                verb,
                group,
                kind,
                namespace=None if kind == "persistentvolumes" else namespace,
                name=names.get(kind, ""),
            )
            for verb, group, kind in checked
        ),
        *(
            Right(verb, kind.group, kind.plural, namespace=namespace)
            for kind in SCALABLE.values()
            for verb in ("get", "patch")
        ),
        *(
            Right("list", kind.group, kind.plural, namespace=where)
            for kind in (*SCALABLE.values(), DAEMON_SET, CRON_JOB)
            for where in (namespace, None)
        ),
    }


@HELM
def test_the_switch_for_the_recovery_adds_its_permissions_in_every_namespace() -> None:
    values = {"namespaces": ["a"], "userClusters": ["123"], "settings": {"REPLACE_ETCD_RECORD": "lock"}}
    before, after = (granted(objects_of(helm(values | more))) for more in ({}, {"recovery": True}))
    assert after == before | recovery_rights("a", "lock") | recovery_rights("123", "lock")


@KUSTOMIZE
def test_the_folders_for_the_recovery_add_its_permissions(tmp_path: Path) -> None:
    (tmp_path / "etcd").mkdir()
    own = ["../deploy/kubernetes/namespace", "../deploy/kubernetes/recovery/namespace"]
    (tmp_path / "etcd/kustomization.yaml").write_text(json.dumps({"namespace": ETCD, "resources": own}))
    objects = kustomize(
        tmp_path, resources=["deploy/kubernetes", "deploy/kubernetes/recovery/cluster", "etcd"]
    )
    assert granted(objects) == required().union(*SWITCHES.values(), recovery_rights(ETCD)) - SWITCHES[OPT_IN]
