"""Runs the Kubernetes commands of docs/team/ against a real API server, which has no nodes to run Pods."""

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from lab.binaries import control_plane_folder
from lab.pki import AdminPki
from replace_etcd import __version__
from replace_etcd.api.settings import ApiSettings
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.replacement.preflight.rights import (
    copy_rights,
    drill_rights,
    event_rights,
    lock_rights,
    log_rights,
    name_rights,
    new_volume_rights,
    rights,
    template_rights,
)
from replace_etcd.settings import Settings
from replace_etcd.shared_worker.process import CHOICES, missing_choices
from tests.support.clients.admin_shell import AdminShell, commands_of, settings_of
from tests.support.lab.control_plane import run_control_plane
from tests.support.repository.documents import CODE_BLOCK, ROOT, page, rows, section
from tests.support.rights.rbac import rights_of
from workflows.engine.activities import HEARTBEAT

pytestmark = pytest.mark.tier("ci")

Json = dict[str, Any]
FOLDER = ROOT / "deploy" / "kubernetes"
USER_CLUSTERS = ("user-cluster-1", "user-cluster-2")
OTHER_PRODUCT = "my-etcd"
AS_WORKER = "kubectl auth can-i --list --as system:serviceaccount:replace-etcd:replace-etcd"
SETTINGS = dict(re.findall(r"^(\w+)=(.*)$", (FOLDER / "settings.env").read_text(), re.MULTILINE))


def deployment_of(file: str) -> Json:
    """The spec of the Deployment in a file."""
    (found,) = [one for one in yaml.safe_load_all((FOLDER / file).read_text()) if one["kind"] == "Deployment"]
    spec: Json = found["spec"]
    return spec


def pod_of(file: str) -> Json:
    """The pod spec of the Deployment in a file."""
    spec: Json = deployment_of(file)["template"]["spec"]
    return spec


def test_the_processes_accept_their_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    for file in ("worker.yaml", "api/api.yaml"):
        (container,) = pod_of(file)["containers"]
        for name, value in SETTINGS.items() | {
            (variable["name"], variable["value"]) for variable in container["env"]
        }:
            monkeypatch.setenv(name, value)
        worker = [Settings().probe_address, Settings().metrics_address]
        listens = worker if file == "worker.yaml" else [ApiSettings().listen]
        assert listens == [f"[::]:{port['containerPort']}" for port in container["ports"]]


def test_the_termination_grace_period_exceeds_the_worker_s_shutdown_time() -> None:
    grace = pod_of("worker.yaml")["terminationGracePeriodSeconds"]
    assert grace > Settings().graceful_shutdown_seconds + HEARTBEAT.total_seconds()


def test_two_workers_are_spread_over_nodes() -> None:
    deployment = deployment_of("worker.yaml")
    (spread,) = pod_of("worker.yaml")["topologySpreadConstraints"]
    assert (deployment["replicas"], spread["topologyKey"]) == (2, "kubernetes.io/hostname")
    assert spread["labelSelector"]["matchLabels"] == deployment["template"]["metadata"]["labels"]


def test_the_chart_describes_every_value_that_it_uses() -> None:
    chart = ROOT / "deploy" / "helm"
    values = set(yaml.safe_load((chart / "values.yaml").read_text()))
    described = json.loads((chart / "values.schema.json").read_text())["properties"]
    assert values == described.keys() - {"global"}  # which Helm adds
    switches = {row[0].strip("`") for row in rows(section(page("team/permissions"), "Optional permissions"))}
    templates = "".join(file.read_text() for file in (chart / "templates").iterdir())
    assert values == set(re.findall(r"\.Values\.(\w+)", templates)) | switches


@pytest.mark.needs("helm")
def test_the_chart_follows_its_values() -> None:
    values = "userClusters={user-cluster-1},adminCluster=berlin,api=true,drainNodes=false,snapshotClaim=kept"
    values += ",settings.REPLACE_ETCD_SNAPSHOT_DIR=none"
    command = [
        "helm",
        "template",
        "any",
        ROOT / "deploy" / "helm",
        "--namespace",
        "elsewhere",
        "--set",
        values,
    ]
    text = subprocess.run(command, capture_output=True, text=True, check=True, timeout=120).stdout
    found = {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(text) if one}
    assert ("Deployment", "replace-etcd-api") in found
    assert ("ClusterRole", "replace-etcd-nodes") in found
    assert not [name for _, name in found if name == "replace-etcd-drain-node"]
    settings = found["ConfigMap", "replace-etcd-settings"]["data"]
    assert settings["REPLACE_ETCD_SNAPSHOT_DIR"] == "/snapshots"
    assert settings["REPLACE_ETCD_ADMIN_CLUSTER"] == "berlin"
    assert "TEMPORAL_ADDRESS" not in settings
    volumes = found["Deployment", "replace-etcd-worker"]["spec"]["template"]["spec"]["volumes"]
    assert {"name": "snapshots", "persistentVolumeClaim": {"claimName": "kept"}} in volumes


@pytest.mark.needs("helm")
@pytest.mark.parametrize(("api", "group"), [("security.openshift.io/v1", None), ("v1", 10001)])
def test_the_chart_leaves_the_group_to_openshift(api: str, group: int | None) -> None:
    """`restricted-v2` refuses a user or a group outside the namespace's range, and assigns both itself."""
    values = ["--set", "namespaces={etcd},api=true", "--api-versions", api]
    command = ["helm", "template", "any", ROOT / "deploy" / "helm", *values]
    text = subprocess.run(command, capture_output=True, text=True, check=True, timeout=120).stdout
    assert groups_in(text) == {"replace-etcd-worker": group, "replace-etcd-api": None}
    assert "runAsUser" not in text


@pytest.mark.needs("kubectl")
def test_a_component_leaves_the_group_to_openshift(tmp_path: Path) -> None:
    base = os.path.relpath(FOLDER, tmp_path)
    overlay = {"resources": [base], "components": [f"{base}/openshift"]}
    (tmp_path / "kustomization.yaml").write_text(yaml.safe_dump(overlay))
    command = [control_plane_folder() / "kubectl", "kustomize", tmp_path]
    text = subprocess.run(command, capture_output=True, text=True, check=True, timeout=120).stdout
    assert groups_in(text) == {"replace-etcd-worker": None}


def groups_in(manifests: str) -> dict[str, int | None]:
    """Return the `fsGroup` of each Deployment."""
    return {
        one["metadata"]["name"]: one["spec"]["template"]["spec"]["securityContext"].get("fsGroup")
        for one in yaml.safe_load_all(manifests)
        if one and one["kind"] == "Deployment"
    }


@pytest.mark.parametrize("file", ["worker.yaml", "api/api.yaml"])
@pytest.mark.parametrize("port", [53, 5353, 8053], ids=["usual", "OpenShift", "Gardener"])
def test_the_pods_may_reach_the_port_of_the_dns_pods(file: str, port: int) -> None:
    """A NetworkPolicy applies after the Service has translated port 53."""
    objects = yaml.safe_load_all((FOLDER / file).read_text())
    (policy,) = [one for one in objects if one["kind"] == "NetworkPolicy"]
    ports = [port for rule in policy["spec"]["egress"] for port in rule["ports"]]
    assert {allowed.get("protocol", "TCP") for allowed in ports if allowed["port"] == port} == {"TCP", "UDP"}


def dry_run(*options: str) -> tuple[dict[str, Json], str]:
    """Return the workloads and the settings of a Helm installation by their names, and its notes."""
    command = ["helm", "install", *options, "--dry-run=client", "--output", "json"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stderr
    release = json.loads(done.stdout)
    objects = [one for one in yaml.safe_load_all(release["manifest"]) if one]
    found = {one["metadata"]["name"]: one for one in objects if one["kind"] in ("Deployment", "ConfigMap")}
    return found, release["info"]["notes"]


def documented_options(way: str) -> list[str]:
    """The arguments of `helm install` in a section of the manual."""
    (commands,) = commands_of(way)
    return shlex.split(commands.partition("helm install")[2].replace("\\\n", ""))


def container_of(deployment: Json) -> Json:
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    return container


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("values", "said", "not_said"),
    [
        ("recovery=false", "The audit is OFF", "SQLite"),
        ("recovery=false", "Snapshots are OFF", "Snapshots have no claim"),
        ("recovery=false", "Recovery is OFF", "The API has no audit"),
        ("recovery=true", "The HTTP API is OFF", "Recovery is OFF"),
        ("api=true", "The API has no audit", "The HTTP API is OFF"),
        ("settings.REPLACE_ETCD_REQUIRE_APPROVAL=false", "Approval is OFF", "SQLite"),
        ("recovery=false", "Recovery is OFF", "Approval is OFF"),
        ("events=false", "These permissions are OFF: drainNodes, events.", "readLogs"),
        ("snapshotClaim=kept", "The audit is OFF", "Snapshots"),
        ("settings.REPLACE_ETCD_SNAPSHOT_DIR=s3://backups/etcd", "The audit is OFF", "Snapshots"),
        ("settings.REPLACE_ETCD_SNAPSHOT_DIR=/snapshots", "Snapshots have no claim", "Snapshots are OFF"),
        ("settings.REPLACE_ETCD_AUDIT=postgresql://db.example/audit", "Snapshots are OFF", "audit"),
        ("settings.REPLACE_ETCD_AUDIT=sqlite:////tmp/audit.db", "a SQLite file", "The audit is OFF"),
    ],
)
def test_the_notes_name_what_is_off(values: str, said: str, not_said: str) -> None:
    _, notes = dry_run(*documented_options("Helm"), "--set", values)
    assert said in notes
    assert not_said not in notes


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("value", "changed", "unchanged", "file"),
    [("resources", "worker", "api", "api/api.yaml"), ("apiResources", "api", "worker", "worker.yaml")],
)
def test_resources_replace_those_of_one_container(
    value: str, changed: str, unchanged: str, file: str
) -> None:
    found, _ = dry_run(*documented_options("Helm"), "--set", f"api=true,{value}.limits.memory=100Mi")
    assert container_of(found[f"replace-etcd-{changed}"])["resources"] == {"limits": {"memory": "100Mi"}}
    (default,) = pod_of(file)["containers"]
    assert container_of(found[f"replace-etcd-{unchanged}"])["resources"] == default["resources"]


@pytest.mark.needs("helm")
@pytest.mark.parametrize(
    ("values", "namespace"),
    [("api=true", None), ("temporalNamespace=etcd", "etcd"), ("settings.TEMPORAL_NAMESPACE=ops", "ops")],
)
def test_the_chart_sets_and_names_temporals_namespace(values: str, namespace: str | None) -> None:
    """Without a value the variable is absent, so that it does not override a profile of Temporal's."""
    found, notes = dry_run(*documented_options("Helm"), "--set", values)
    assert found["replace-etcd-settings"]["data"].get("TEMPORAL_NAMESPACE") == namespace
    assert f"the Temporal namespace {namespace or 'default'}, which must exist" in notes


@pytest.mark.needs("helm")
def test_a_setting_may_be_a_boolean_or_a_number() -> None:
    given = {"YES": True, "NO": False, "LARGE": 10_000_000, "SMALL": 0.5, "TEXT": "a", "EMPTY": ""}
    found, _ = dry_run(*documented_options("Helm"), "--set-json", f"settings={json.dumps(given)}")
    settings = found["replace-etcd-settings"]["data"]
    assert [settings[name] for name in given] == ["true", "false", "10000000", "0.5", "a", ""]


@pytest.mark.needs("helm")
@pytest.mark.parametrize("name", CHOICES)
def test_the_chart_needs_each_choice_and_shows_its_line(name: str) -> None:
    with pytest.raises(AssertionError, match=f"settings:\n +{name}: {CHOICES[name]} .*none.*\n *\n"):
        dry_run(*documented_options("Helm"), "--set", f"settings.{name}=")


@pytest.mark.parametrize("chosen", [[], *([name] for name in CHOICES), [*CHOICES]])
def test_a_worker_of_kustomize_needs_each_choice_and_shows_its_line(
    chosen: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    (container,) = pod_of("worker.yaml")["containers"]
    given = (
        SETTINGS
        | {variable["name"]: variable["value"] for variable in container["env"]}
        | dict.fromkeys(chosen, "none")
    )
    for name, value in given.items():
        monkeypatch.setenv(name, value)
    assert (Settings().require_choices, Settings().audit, Settings().snapshot_dir) == (True, "", None)
    assert [name for name in CHOICES if f"{name}=none" not in missing_choices(given)] == chosen
    if not chosen:
        done = subprocess.run(
            [sys.executable, ROOT / "worker.py"], capture_output=True, text=True, check=False
        )
        assert (done.returncode, missing_choices(given) in done.stdout + done.stderr) == (2, True)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[AdminShell]:
    with run_control_plane("real", tmp_path / "control-plane", AdminPki(tmp_path)) as control_plane:
        shell = AdminShell(tmp_path, control_plane.kubeconfig)
        for name in USER_CLUSTERS:
            shell.run(f"kubectl create namespace {name}; kubectl create namespace {name}-gke-onprem-mgmt")
        shell.run(f"kubectl create namespace {OTHER_PRODUCT}")
        yield shell


@pytest.mark.timeout(600)
@pytest.mark.needs("kubectl")
def test_the_worker_kubeconfig_has_only_the_service_account_s_token(cluster: AdminShell) -> None:
    _, account = commands_of("Permissions of a process")
    (kubeconfig,) = commands_of("Kubeconfig of a process")
    cluster.run(account + kubeconfig)
    who = "kubectl --kubeconfig worker.kubeconfig auth whoami --output jsonpath={.status.userInfo.username}"
    assert cluster.run(who) == "system:serviceaccount:replace-etcd:replace-etcd"
    (user,) = yaml.safe_load(cluster.run("cat worker.kubeconfig"))["users"]
    assert [*user["user"]] == ["tokenFile"]


@pytest.mark.timeout(600)
@pytest.mark.needs("kubectl")
@pytest.mark.parametrize("way", ["Kustomize", pytest.param("Helm", marks=pytest.mark.needs("helm"))])
def test_the_commands_install_a_worker_with_its_rights(cluster: AdminShell, way: str) -> None:
    (commands,) = commands_of(way)
    assert "APPROVAL" not in commands
    if way == "Helm":
        with pytest.raises(AssertionError, match="name your Temporal server"):
            cluster.run(commands.replace("TEMPORAL_ADDRESS", "OTHER"))
    cluster.run(commands)
    assert "exec" in cluster.run(f"{AS_WORKER} --namespace {OTHER_PRODUCT}")
    assert "exec" not in cluster.run(f"{AS_WORKER} --namespace {USER_CLUSTERS[0]}")

    (settings,) = [
        one for one in cluster.get("configmaps", "-n replace-etcd") if "TEMPORAL_ADDRESS" in one["data"]
    ]
    assert settings["data"]["TEMPORAL_ADDRESS"] == "temporal.example:7233"
    assert settings["data"]["REPLACE_ETCD_NAMESPACES"] == OTHER_PRODUCT
    assert settings["data"]["REPLACE_ETCD_REQUIRE_APPROVAL"] == "true"

    cluster.run("kubectl apply --kustomize deploy/kubernetes/api")
    cluster.run("kubectl label namespace replace-etcd pod-security.kubernetes.io/enforce=restricted")
    api, worker = [one["spec"]["template"] for one in cluster.get("deployments", "-n replace-etcd")]
    (container,) = worker["spec"]["containers"]
    assert container["image"] == f"registry.example/replace-etcd:{__version__}"
    assert container["envFrom"][0]["configMapRef"]["name"] == settings["metadata"]["name"]
    for template in (api, worker):
        metadata = {**template["metadata"], "generateName": "admitted-", "namespace": "replace-etcd"}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}
        cluster.run("kubectl create --dry-run=server --filename -", json.dumps(pod))


@pytest.mark.timeout(600)
@pytest.mark.needs("kubectl", "helm")
def test_the_commands_install_a_worker_that_keeps_an_audit_and_snapshots(cluster: AdminShell) -> None:
    commands = "".join(commands_of("Helm with an audit and snapshots"))
    notes = cluster.run(f"WORKER_PASSWORD=unguessable\n{commands}")
    assert not re.search("audit|Snapshots|unguessable", notes)

    (worker,) = cluster.get("deployments", "-n replace-etcd")
    container = container_of(worker)
    environment = settings_of(container, cluster.get("configmaps,secrets", "-n replace-etcd"))
    assert environment["REPLACE_ETCD_AUDIT"].startswith("postgresql://replace_etcd_worker@")
    assert environment["PGPASSWORD"] == "unguessable"

    mounts = {mount["mountPath"]: mount["name"] for mount in container["volumeMounts"]}
    volumes = {volume["name"]: volume for volume in worker["spec"]["template"]["spec"]["volumes"]}
    (claim,) = cluster.get("persistentvolumeclaims", "-n replace-etcd")
    volume = volumes[mounts[environment["REPLACE_ETCD_SNAPSHOT_DIR"]]]
    assert volume["persistentVolumeClaim"] == {"claimName": claim["metadata"]["name"]}
    assert claim["spec"]["accessModes"] == ["ReadWriteMany"]

    to_bucket, _ = CODE_BLOCK.findall(page("team/buckets"))
    assert "Snapshots" not in cluster.run(f"KEY_ID=id SECRET_KEY=unguessable\n{to_bucket}")
    (worker,) = cluster.get("deployments", "-n replace-etcd")
    environment = settings_of(container_of(worker), cluster.get("configmaps,secrets", "-n replace-etcd"))
    assert environment["REPLACE_ETCD_SNAPSHOT_DIR"] == "s3://backups/etcd"
    assert environment["AWS_SECRET_ACCESS_KEY"] == environment["PGPASSWORD"]
    assert "persistentVolumeClaim" not in json.dumps(worker["spec"])


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
@pytest.mark.needs("kubectl", "helm")
def test_the_commands_for_gke_on_prem_and_for_a_process(cluster: AdminShell) -> None:
    (with_helm,) = commands_of("Helm for GKE on-prem")
    (beside_kustomize,) = commands_of("Kustomize for GKE on-prem")
    secret_and_claim, _ = commands_of("Helm with an audit and snapshots")
    cluster.run(f"WORKER_PASSWORD=unguessable\n{secret_and_claim}")
    cluster.run("cat >mtls.yaml", commands_of("Helm with mTLS")[1])
    with pytest.raises(AssertionError, match="move it from userClusters to namespaces"):
        cluster.run(with_helm.replace(USER_CLUSTERS[0], OTHER_PRODUCT))
    cluster.run(with_helm)
    wanted = {
        right
        for name in USER_CLUSTERS
        for right in (
            *rights(Settings(), name, whole_node=True),
            *event_rights(name),
            *log_rights(name),
            *lock_rights(),
            *template_rights(name),
            *name_rights(name),
            *new_volume_rights(name),
            *copy_rights(Settings(), name),
            *drill_rights(name),
        )
    }
    assert granted_in(cluster) == wanted
    cluster.run("helm uninstall replace-etcd --namespace replace-etcd")

    cluster.run(beside_kustomize)
    assert granted_in(cluster) == {right for right in wanted if right.resource == "onpremuserclusters"}

    of_a_process, _ = commands_of("Permissions of a process")
    cluster.run(of_a_process.partition("\n")[2])  # Helm has left the namespace
    before = granted_in(cluster)
    assert set(log_rights(OTHER_PRODUCT)) <= before
    cluster.run(commands_of("Optional permissions")[0])
    assert before - granted_in(cluster) == set(new_volume_rights(OTHER_PRODUCT))


def granted_in(cluster: AdminShell) -> set[Right]:
    roles = cluster.get("clusterroles,roles", "--all-namespaces")
    ours = [role for role in roles if role["metadata"]["name"].startswith("replace-etcd")]
    return {right for role in ours for right in rights_of(role)}
