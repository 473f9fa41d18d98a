"""A config file that the pod renders: the learner Pod can join with it."""

import json
import os
import subprocess

import pytest
import yaml

from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.joining_config_file import MERGED_FILE, has_fixed_members
from replace_etcd.kubernetes.pods.learner_pod import initial_cluster, learner_pod
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps, as_started, with_visible_config_file
from replace_etcd.kubernetes.shapes.hosted_etcd import why_not_in_place
from replace_etcd.kubernetes.shapes.known_shapes import has_start_scripts
from replace_etcd.settings import Settings
from tests.support.doubles.stateful_sets import POD_NAME, stateful_set
from tests.support.scripted.script import TARGET, VOTERS

POD = "kube-etcd-1"
HELD = Pod({"metadata": {"name": POD, "uid": "held"}, "spec": {}})
NAMESPACE = {"name": "NS", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}}
START = "exec etcd --config-file /tmp/etcd.yml"


def text(name, namespace="tenant"):
    return (
        f"name: {name}\ndata-dir: /data/{name}\ninitial-advertise-peer-urls: http://{name}.{namespace}:2380\n"
    )


def etcd(files=None, *, init=None, at="/files", **container):
    """Return a StatefulSet whose containers mount the ConfigMap `files` and an emptyDir, and that ConfigMap."""
    made = stateful_set(**({"env": [POD_NAME, NAMESPACE]} | container))
    made["metadata"]["uid"] = "uid"
    spec = made["spec"]["template"]["spec"]
    spec["volumes"] = [{"name": "files", "configMap": {"name": "files"}}, {"name": "shared", "emptyDir": {}}]
    mounts = [{"name": "files", "mountPath": at}, {"name": "shared", "mountPath": "/shared"}]
    spec["containers"][0]["volumeMounts"] += mounts
    if init:
        render = {"name": "render", "command": init, "env": [POD_NAME, NAMESPACE], "volumeMounts": mounts}
        spec["initContainers"] = [render]
    return made, ConfigMaps({"files": {"data": files or {}}}, first_pod="kube-etcd-0", namespace="tenant")


def by_shell(script, **files):
    return etcd(files, command=["sh", "-ec", script])


def by_init(command, **files):
    return etcd(files, init=command, command=["etcd", "--config-file=/shared/etcd.yml"])


RENDERED = {
    "sed": by_shell(f"sed s/MEMBER/$POD/ /files/t >/tmp/etcd.yml; {START}", t=text("MEMBER")),
    "two expressions": by_shell(
        f"""sed -e "s|{{{{ name }}}}|$(POD)|g" \\\n -e 's#\\$NS#'"$NS"'#' </files/t >/tmp/etcd.yml\n{START}""",
        t=text("{{ name }}", "$NS"),
    ),
    "envsubst": by_shell(f"envsubst </files/t >/tmp/etcd.yml && {START}", t=text("${POD}", "$NS")),
    "here-document": by_shell(
        f"me=$(hostname -s)\ncat <<-EOF | tee /tmp/etcd.yml\n{text('$me')}EOF\n{START}"
    ),
    "appended lines": by_shell(
        f'cp /files/t /tmp/etcd.yml; printf "{text("$HOSTNAME")}" >>/tmp/etcd.yml; {START}',
        t="log-level: warn",
    ),
    "exported path": by_shell(f"cat >/tmp/c <<EOF\n{text('$POD')}EOF\nexport ETCD_CONFIG_FILE=/tmp/c\netcd"),
    "script file": etcd(
        {"t": text("@ME@"), "start": f"#!/bin/bash\nsed s/@ME@/$POD/g /files/t >/tmp/etcd.yml\n{START}"},
        command=["/files/start"],
    ),
    "init container": by_init(["sh", "-c", f"cat <<EOF >/shared/etcd.yml\n{text('${POD}', '${NS}')}EOF"]),
    "init container's script file": by_init(
        ["sh", "/files/render"], render="envsubst </files/t >/shared/etcd.yml", t=text("$POD")
    ),
    "bitnami": etcd(
        {"etcd.yaml": text(POD)},
        at="/opt/bitnami/etcd/conf",
        command=None,
        env=[{"name": "ETCD_ON_K8S", "value": "yes"}],
    ),
}
RENDERED["bitnami"][0]["spec"]["template"]["spec"]["containers"][0].pop("command")


@pytest.mark.parametrize("how", RENDERED)
def test_the_member_is_replaced_in_place(how):
    made, config_maps = RENDERED[how]
    (container,) = as_started(made.template, "etcd", config_maps, POD).containers
    assert has_start_scripts(container) == (how == "bitnami")
    assert why_not_in_place(made, "etcd", config_maps) == ""
    pod = learner_of(made, config_maps)
    assert has_fixed_members(pod) == how.startswith("init container")
    assert MERGED_FILE in json.dumps(pod["spec"]["containers"])


def learner_of(made, config_maps):
    own = with_visible_config_file(new_pod(made, POD), "etcd", config_maps)
    script_id = "a1" * has_start_scripts(own.containers[0])
    return learner_pod(
        own,
        HELD,
        TARGET.model_copy(update={"container": "etcd"}),
        Settings(),
        members=VOTERS,
        script_id=script_id,
    )


def run(container, directory, path):
    """Run a container's command, with the volume of the merged file in a directory."""

    def here(text):
        return text.replace(MERGED_FILE, str(directory / "merged"))

    environment = {each["name"]: here(each.get("value", "")) for each in container["env"]}
    environment["PATH"] = f"{path}:{os.defpath}"
    command = [*map(here, container["command"])]
    return subprocess.run(
        command, check=False, env=environment, cwd=directory, capture_output=True, text=True, timeout=60
    )


OWN = {
    "name": "absent",
    "initial-cluster": "absent=http://localhost:2380",
    "initial-cluster-state": "new",
    "client-transport-security": {"client-cert-auth": False},
}
LAYOUTS = {
    "block": "---\n" + yaml.safe_dump(OWN),
    "indented": "".join(f"   {line}\n" for line in yaml.safe_dump(OWN).splitlines()),
    "json": json.dumps(OWN, indent=2),
}


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(
    "script",
    [
        "etcd --version >/dev/null; exec etcd --config-file own",
        'file=own\nif true; then\n  etcd --name=ignored \\\n --config-file="$file"\nfi',
        "export ETCD_CONFIG_FILE=own; etcd",
        "exec env A=b etcd --config-file=own",
        None,
    ],
)
def test_etcd_gets_the_own_file_with_the_state_and_the_members(tmp_path, layout, script):
    (tmp_path / "own").write_text(LAYOUTS[layout])
    (tmp_path / "etcd").write_text('#!/bin/sh\n[ "$1" = --version ] || cat "${1#--config-file=}"\n')
    (tmp_path / "etcd").chmod(0o755)
    made = by_shell(script) if script else etcd(command=["etcd", "--config-file=own"])
    spec = learner_of(*made)["spec"]
    *_, answer = (
        run(each, tmp_path, tmp_path) for each in [*spec.get("initContainers", []), *spec["containers"]]
    )
    joining = {"initial-cluster": initial_cluster(VOTERS), "initial-cluster-state": "existing"}
    assert yaml.safe_load(answer.stdout) == OWN | joining | {"discovery-srv": ""}, answer.stderr
