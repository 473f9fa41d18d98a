"""Lets the learner Pod's etcd join if it has a config file, which makes etcd ignore all flags and variables; no I/O.

etcd gets a second file, which merges the pod's own file with the state `existing` and the present members. The second
file is written last, so it does not matter what has rendered the first. Behind a start script, `wrapper.py` writes it.
Without a script, etcd's image may have no shell, so an init container writes it.
"""

import copy

from replace_etcd.kubernetes.objects import Container, EnvVar, Object, Pod
from replace_etcd.kubernetes.pods.utility_pod import common_container_fields
from replace_etcd.kubernetes.shapes.config_maps import CONFIG_FILE_VARIABLE, config_file_in
from replace_etcd.kubernetes.shapes.pod_template import mount_of_file
from replace_etcd.models.recovery import Target
from replace_etcd.settings import Settings

NAME = "replace-etcd-config"
"""The name of the volume, and of the init container."""
MOUNT = {"name": NAME, "mountPath": f"/{NAME}"}
MERGED_FILE = f"/{NAME}/etcd.yaml"
MEMBERS = "REPLACE_ETCD_INITIAL_CLUSTER"
# YAML's merge key accepts the first file in any layout, JSON included, and the keys after it take precedence.
MERGE = (
    '{ echo "<<:"; while IFS= read -r line || [ -n "$line" ]; do case $line in ---*|...*) ;;'
    ' *) printf "  %s\\n" "$line";; esac; done <"$file" || exit; echo "initial-cluster-state: existing";'
    f""" echo "initial-cluster: '${MEMBERS}'"; echo "discovery-srv: ''"; }} >"$merged\""""
)


def join_with_config_file(pod: Pod, members: str, target: Target, settings: Settings) -> Pod:
    """Return the learner Pod with the second file, for an etcd that reads a config file and has no start script."""
    etcd = pod.container_spec(target.container)
    variables = [*(variable.json for variable in etcd.env), {"name": MEMBERS, "value": members}]
    path = config_file_in(etcd)
    writer = _writer(etcd, path, variables, Container(common_container_fields(target, settings)))
    others = [container.json for container in pod.init_containers]
    pod = pod.with_spec({"initContainers": [*others, writer]})
    for field in etcd.only("command", "args"):
        etcd = etcd.with_fields({field: [word.replace(path, MERGED_FILE) for word in etcd.words(field)]})
    merged = EnvVar({"name": CONFIG_FILE_VARIABLE, "value": MERGED_FILE})
    etcd = etcd.with_env(merged if variable.name == merged.name else variable for variable in etcd.env)
    return pod.with_container(etcd.with_mount(MOUNT)).with_volume({"name": NAME, "emptyDir": {}})


def has_fixed_members(pod: Pod) -> bool:
    """Whether an init container has written the members into the file, so that no gate can pass them later."""
    return any(container.name == NAME for container in pod.init_containers)


def _writer(etcd: Container, path: str, variables: list[Object], of_our_pods: Container) -> Object:
    """Return the init container. It reads the file as etcd's user, and with etcd's resources it needs no more room."""
    mount = mount_of_file(etcd, path)
    writer = {
        "name": NAME,
        "image": of_our_pods.image,
        "imagePullPolicy": of_our_pods.image_pull_policy,
        "command": ["/bin/sh", "-c", f"file=$1 merged=$2; {MERGE}", "sh", path, MERGED_FILE],
        "env": variables,
        "envFrom": [source.json for source in etcd.env_from],
        "volumeMounts": [mount.json, MOUNT] if mount else [MOUNT],
        "securityContext": of_our_pods.security_context.json | etcd.security_context.json,
        "resources": etcd.resources.json,
    }
    return copy.deepcopy(writer)
