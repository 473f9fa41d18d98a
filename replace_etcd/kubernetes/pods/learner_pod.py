"""The manifest of the learner Pod, in which a new member runs until it is a voter; no I/O.

The Pod is the member's own pod under another name. Its hostname, subdomain and labels give it the member's DNS name.
It is never Ready: a learner passes `/health`, and a PodDisruptionBudget would then let a survivor go. It has no probes
and no hooks, which could kill or remove the member.
"""

import copy
import json
import re

from replace_etcd.cluster import POD, Object
from replace_etcd.kubernetes.pods.new_pod import all_containers, new_pod
from replace_etcd.kubernetes.pods.utility_pod import pod_manifest
from replace_etcd.kubernetes.shapes.known_shapes import MEMBER_ID_FILE, RUN_ETCD
from replace_etcd.kubernetes.shapes.pod_template import container_in, option, owner_reference, write_pointer
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import Target
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.settings import Settings

LABEL = "replace-etcd/learner"
OWN_NAME = '"fieldPath": "metadata.name"'
MEMBERS_NAME = '''"fieldPath": "metadata.labels['statefulset.kubernetes.io/pod-name']"'''
WITHOUT_SCRIPTS = (
    f'mkdir -p -m 700 "$ETCD_DATA_DIR"; echo "$1" >"$ETCD_DATA_DIR{MEMBER_ID_FILE}";'
    ' echo "ETCD_INITIAL_CLUSTER=$ETCD_INITIAL_CLUSTER" >"$ETCD_DATA_DIR/new_member_envs";'  # else run.sh guesses
    f" [ ! -x {RUN_ETCD} ] || exec {RUN_ETCD}; unset ETCD_ROOT_PASSWORD; exec etcd"
)
"""Replaces an image's start scripts, which would add, update or restart the member. They need its ID later."""
_COMPUTED = r"\$\((?:[^()]|\([^()]*\))*\)|`[^`]*`"
_VALUE = rf"""(?:"(?:{_COMPUTED}|[^"\n])*"|'[^'\n]*'|(?:{_COMPUTED}|[^\s"';&|])+)"""


def learner_pod_name(replica: str) -> str:
    """Return the Pod's name. It does not end with a number, so no StatefulSet adopts the Pod."""
    return f"{replica}-learner"


def with_flag_copy(stateful_set: Object, target: ReplacementTarget) -> Object:
    """Return the replica's next pod, which mounts the copy of its config file if the flag is in such a file.

    The flag's pointer holds only in the template: a pod has the volumes of its claims before the others.
    """
    edited = copy.deepcopy(stateful_set)
    if target.flag.original != target.flag.existing:
        write_pointer(edited, target.flag.path, target.flag.existing)
    return new_pod(edited, target.replica)


def learner_pod(
    own: Object,
    held: Object,
    target: Target,
    settings: Settings,
    *,
    members: list[Member],
    script_id: str = "",
) -> Object:
    """Return the Pod for the pod `own` that the StatefulSet would create, which no webhook has changed yet.

    The `held` pod is the owner, so the Pod cannot outlive the hold. `members` are all members, each with its name. A
    `script_id` is the new member's ID, if the image has start scripts.
    """
    spec: Object = json.loads(json.dumps(own["spec"]).replace(OWN_NAME, MEMBERS_NAME))
    for container in all_containers(spec):
        for field in ("livenessProbe", "readinessProbe", "lifecycle"):
            container.pop(field, None)
    etcd = container_in(spec, target.container)
    etcd.pop("startupProbe", None)  # that of a sidecar orders the start of the containers
    if script_id:
        etcd |= {"command": ["bash", "-c", WITHOUT_SCRIPTS, "bash", script_id], "args": []}
    _set_option(etcd, "initial-cluster-state", "existing")
    if not option(etcd, "discovery-srv"):
        listed = ",".join(f"{member.name}={url}" for member in members for url in member.peer_urls)
        _set_option(etcd, "initial-cluster", listed)
    if node := held["spec"].get("nodeName"):
        spec["nodeName"] = node
    spec.pop("schedulingGates", None)
    name, metadata = held["metadata"]["name"], own["metadata"]
    labels = {key: value for key, value in metadata["labels"].items() if key != "controller-revision-hash"}
    return pod_manifest(
        learner_pod_name(name),
        target,
        settings,
        spec,
        labels=labels | {LABEL: name},
        annotations=metadata["annotations"],
        ownerReferences=[owner_reference(POD, name, held["metadata"]["uid"])],
    )


def _set_option(container: Object, name: str, value: str) -> None:
    """Set an option wherever the command line sets or computes it, or else as a variable: etcd refuses both."""
    variable, flag = f"ETCD_{name.upper().replace('-', '_')}", rf"(?<![\w-])--?{name}"
    setting = re.compile(rf"({flag}(?:=|[ \t]+)|(?<![\w$]){variable}=){_VALUE}")
    is_flag, previous = False, ""
    for words in (container.get("command") or [], container.get("args") or []):
        for position, word in enumerate(words):
            words[position] = value if re.fullmatch(flag, previous) else setting.sub(rf"\g<1>{value}", word)
            is_flag, previous = is_flag or bool(re.search(rf"{flag}(?![\w-])", word)), word
    if not is_flag:
        others = [each for each in container.get("env") or [] if each["name"] != variable]
        container["env"] = [{"name": variable, "value": value}, *others]
