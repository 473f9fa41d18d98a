"""Lets the learner Pod's etcd join if it has a config file, with which it ignores all flags and variables; no I/O.

etcd gets a second file, which merges the pod's own file with the state `existing` and the present members. That file
is written last of all, so it does not matter what has rendered the first. A start script gets a wrapper around etcd.
Without a script, etcd's image may have no shell, and an init container writes the file.
"""

import copy

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.pods.utility_pod import common_container_fields
from replace_etcd.kubernetes.shapes.config_maps import CONFIG_FILE_VARIABLE, config_file_in
from replace_etcd.kubernetes.shapes.pod_template import ETCD_IN_SCRIPT, mount_of_file, script_with_etcd
from replace_etcd.models.recovery import Target
from replace_etcd.settings import Settings

NAME = "replace-etcd-config"
"""Of the volume, and of the init container."""
MOUNT = {"name": NAME, "mountPath": f"/{NAME}"}
MERGED_FILE = f"/{NAME}/etcd.yaml"
MEMBERS = "REPLACE_ETCD_INITIAL_CLUSTER"
WRAPPER = "REPLACE_ETCD_WRAPPER"
# YAML's merge key accepts the first file in any layout, JSON included, and the keys after it take precedence.
_MERGE = (
    '{ echo "<<:"; while IFS= read -r line || [ -n "$line" ]; do case $line in ---*|...*) ;;'
    ' *) printf "  %s\\n" "$line";; esac; done <"$file" || exit; echo "initial-cluster-state: existing";'
    f""" echo "initial-cluster: '${MEMBERS}'"; echo "discovery-srv: ''"; }} >{MERGED_FILE}"""
)
_MERGE_AND_START = (
    f"file=${CONFIG_FILE_VARIABLE} before=; for word; do"
    " case $before in -config-file|--config-file) file=$word;; esac;"
    " case $word in -config-file=*|--config-file=*) file=${word#*=};; esac; before=$word; done;"
    f' {_MERGE} && exec "$1" --config-file={MERGED_FILE}'
)


def join_with_config_file(
    spec: Object, etcd: Object, members: str, target: Target, settings: Settings
) -> None:
    """Edit the spec of the learner Pod, whose container `etcd` reads a config file."""
    variables = [*(etcd.get("env") or []), {"name": MEMBERS, "value": members}]
    if place := script_with_etcd(etcd):
        field, position = place
        script = etcd[field][position]
        etcd[field][position] = ETCD_IN_SCRIPT.sub(rf'\g<before>sh -c "${WRAPPER}" sh \g<etcd>', script)
        etcd["env"] = [*variables, {"name": WRAPPER, "value": _MERGE_AND_START}]
    else:
        path = config_file_in(etcd)
        writer = _writer(etcd, path, variables, common_container_fields(target, settings))
        spec["initContainers"] = [*(spec.get("initContainers") or []), writer]
        for field in etcd.keys() & {"command", "args"}:
            etcd[field] = [word.replace(path, MERGED_FILE) for word in etcd[field]]
        etcd["env"] = [
            {"name": CONFIG_FILE_VARIABLE, "value": MERGED_FILE}
            if each["name"] == CONFIG_FILE_VARIABLE
            else each
            for each in etcd.get("env") or []
        ]
    spec["volumes"] = [*(spec.get("volumes") or []), {"name": NAME, "emptyDir": {}}]
    etcd["volumeMounts"] = [*(etcd.get("volumeMounts") or []), MOUNT]


def has_fixed_members(pod: Object) -> bool:
    """Whether an init container has written the members into the file, so that no gate can pass them later."""
    return any(each["name"] == NAME for each in pod["spec"].get("initContainers") or [])


def _writer(etcd: Object, path: str, variables: list[Object], of_our_pods: Object) -> Object:
    """Return the init container. It reads the file as etcd's user, and with etcd's resources it needs no more room."""
    context = of_our_pods.get("securityContext", {}) | (etcd.get("securityContext") or {})
    writer = {
        "name": NAME,
        "image": of_our_pods["image"],
        "imagePullPolicy": of_our_pods["imagePullPolicy"],
        "command": ["/bin/sh", "-c", f"file=$1; {_MERGE}", "sh", path],
        "env": variables,
        "envFrom": etcd.get("envFrom") or [],
        "volumeMounts": [*filter(None, [mount_of_file(etcd, path)]), MOUNT],
        "securityContext": context,
        "resources": etcd.get("resources") or {},
    }
    return copy.deepcopy(writer)
