"""The manifest of the learner Pod; no I/O.

The Pod is the member's own pod under another name. Its hostname, subdomain and labels give it the member's DNS name. It
is never Ready: a learner passes `/health`, and a PodDisruptionBudget would then let a survivor go.
docs/concepts/in-place.md#the-learner-pod lists the main differences from the member's own pod.
"""

import copy
import json
import re

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.objects import Container, EnvVar, Object, Pod
from replace_etcd.kubernetes.pods.new_pod import ADMITTED_SCC, REQUIRED_SCC
from replace_etcd.kubernetes.pods.utility_pod import NEVER, node_affinity, pod_manifest
from replace_etcd.kubernetes.pods.wrapper import Wrapper, join_with_config_file
from replace_etcd.kubernetes.shapes.config_maps import config_file_in
from replace_etcd.kubernetes.shapes.container_options import in_manifest
from replace_etcd.kubernetes.shapes.etcd_options import variable_of
from replace_etcd.kubernetes.shapes.known_shapes import DIRECTORY_OF_SCRIPTS, MEMBER_ID_FILE, RUN_ETCD
from replace_etcd.kubernetes.shapes.pod_template import expand, owner_reference
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import Target
from replace_etcd.settings import Settings

LABEL = "replace-etcd/learner"
MADE_FROM = "replace-etcd/revision"
"""The annotation with the revision of the pod template from which the Pod was made."""
OWN_NAME = '"fieldPath": "metadata.name"'
MEMBERS_NAME = '''"fieldPath": "metadata.labels['statefulset.kubernetes.io/pod-name']"'''
REVISION = "controller-revision-hash"
ON_CORDONED_NODE = {"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"}
_LEAVE_ID = (
    f'{DIRECTORY_OF_SCRIPTS}; mkdir -p -m 700 "$data"; [ -z "$1" ] || echo "$1" >"$data{MEMBER_ID_FILE}";'
    ' echo "ETCD_INITIAL_CLUSTER=$ETCD_INITIAL_CLUSTER" >"$data/new_member_envs"'  # else run.sh guesses
)
_RUN_ETCD = "unset ETCD_ROOT_PASSWORD; exec etcd"
WITHOUT_SCRIPTS = f"{_LEAVE_ID}; [ ! -x {RUN_ETCD} ] || exec {RUN_ETCD}; {_RUN_ETCD}"
"""Replaces an image's start scripts, which would add, update or restart the member. It leaves the files they need."""
_POD_NAME = re.compile(r"\$\{POD_NAME\}|\$POD_NAME\b")
"""What cert-manager's CSI driver expands in a volume's attributes."""


def learner_pod_name(replica: str) -> str:
    """Return the Pod's name. It does not end with a number, so no StatefulSet adopts the Pod."""
    return f"{replica}-learner"


def initial_cluster(members: list[Member]) -> str:
    """Return the value of `--initial-cluster` for these members, each of which has its name."""
    return ",".join(f"{member.name}={url}" for member in members for url in member.peer_urls)


def learner_pod(
    own: Pod,
    stopped: Pod,
    target: Target,
    settings: Settings,
    *,
    members: list[Member],
    script_id: str = "",
    wrapper: Wrapper | None = None,
) -> Pod:
    """Return the Pod for a member that is added already. It tolerates a cordon, so a drain cannot keep it out."""
    pod = copy_of_member(
        own, stopped, target, settings, members=initial_cluster(members), script_id=script_id, wrapper=wrapper
    )
    tolerations = [toleration.json for toleration in pod.tolerations]
    return pod.with_spec({"tolerations": [*tolerations, ON_CORDONED_NODE]})


def copy_of_member(
    own: Pod,
    stopped: Pod,
    target: Target,
    settings: Settings,
    *,
    members: str,
    script_id: str,
    wrapper: Wrapper | None = None,
) -> Pod:
    """Return the Pod for the pod `own` that the StatefulSet would create, which no webhook has changed yet.

    The `stopped` pod is the owner, so the Pod cannot outlive it. `members` is the value of `--initial-cluster`. A
    `script_id` is the new member's ID, if the image has start scripts that the Pod skips. An etcd that any script
    starts needs a `wrapper`.
    """
    name = stopped.name
    spec = _with_name_of_member(own.spec, name)
    _disarm_probes_and_hooks(spec, own.container_index(target.container))
    pod = Pod({"spec": spec})
    if script_id:
        left_id = "" if wrapper and not wrapper.leaves_id else script_id
        pod = pod.with_container(_skipping_scripts(pod.container_spec(target.container), left_id))
    if script_id or not wrapper:
        pod = pod.with_container(_joining(pod.container_spec(target.container), members))
    if wrapper:
        pod = wrapper.around_etcd(pod, target.container, members)
    elif config_file_in(pod.container_spec(target.container)):
        pod = join_with_config_file(pod, members, target, settings)
    spec = pod.spec
    _place_on_node(spec, stopped)

    annotations = own.annotations
    if has_same_template(own, stopped):
        _copy_security_contexts(spec, stopped)
    if constraint := stopped.annotations.get(ADMITTED_SCC):
        annotations.setdefault(REQUIRED_SCC, constraint)
    labels = {key: value for key, value in own.labels.items() if key != REVISION}
    return pod_manifest(
        learner_pod_name(name),
        target,
        settings,
        spec,
        labels=labels | {LABEL: name},
        annotations=annotations | {MADE_FROM: own.labels[REVISION]},
        ownerReferences=[owner_reference(POD, name, stopped.uid)],
    )


def has_same_template(own: Pod, stopped: Pod) -> bool:
    """Whether the stopped pod was made from the template of the member's next pod."""
    return stopped.revision == own.labels[REVISION]


def is_outdated(learner: Pod, own: Pod) -> bool:
    """Whether the pod template has changed since the learner Pod was made; False if that Pod does not say."""
    return learner.annotations.get(MADE_FROM) not in (None, own.revision)


def _skipping_scripts(etcd: Container, member_id: str) -> Container:
    script = f"{_LEAVE_ID}; {_RUN_ETCD}" if config_file_in(etcd) else WITHOUT_SCRIPTS
    return etcd.with_fields({"command": ["bash", "-c", script, "bash", member_id], "args": []})


def _joining(etcd: Container, members: str) -> Container:
    etcd = _set_option(etcd, "initial-cluster-state", "existing")
    finds_members = in_manifest(etcd).stated("discovery-srv")
    return etcd if finds_members else _set_option(etcd, "initial-cluster", members)


def _with_name_of_member(own: Object, name: str) -> Object:
    """Replace the spec's references to the Pod's name, so that the member keeps its own name and certificate."""
    spec: Object = json.loads(json.dumps(own).replace(OWN_NAME, MEMBERS_NAME))
    for volume in spec.get("volumes") or []:
        attributes = (volume.get("csi") or {}).get("volumeAttributes") or {}
        attributes.update({key: _POD_NAME.sub(name, value) for key, value in attributes.items()})
    return spec


def _containers_to_edit(spec: Object) -> list[Object]:
    return [*(spec.get("initContainers") or []), *spec["containers"]]


def _disarm_probes_and_hooks(spec: Object, index_of_etcd: int) -> None:
    """Remove the hooks, which may remove the member, and delay the probes, which may kill a learner that still syncs.

    The probes are delayed instead of removed, because some policies demand that probes are present.
    """
    etcd = spec["containers"][index_of_etcd]
    for container in _containers_to_edit(spec):
        container.pop("lifecycle", None)
        if "livenessProbe" in container:
            container["livenessProbe"]["initialDelaySeconds"] = NEVER
    if "startupProbe" in etcd:  # a sidecar's startup probe stays: it orders the start of containers
        etcd["startupProbe"]["initialDelaySeconds"] = NEVER


def _place_on_node(spec: Object, stopped: Pod) -> None:
    """Let the scheduler place the Pod on the stopped pod's node, so that the scheduler also preempts for the Pod.

    Before Kubernetes 1.27 a stopped pod does not end, so the scheduler still counts its room and its anti-affinity. The
    Pod then bypasses the scheduler with `nodeName`. It has to be that node, for which the volume was checked.
    """
    spec.pop("schedulingGates", None)
    node = stopped.node_name
    if not node:
        return
    if not stopped.has_ended:
        spec["nodeName"] = node
        return
    ((field, by_name),) = node_affinity(node)["nodeAffinity"].items()
    (wanted,) = by_name["nodeSelectorTerms"]
    node_rules = spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    for term in node_rules.setdefault(field, {"nodeSelectorTerms": [{}]})["nodeSelectorTerms"]:
        term["matchFields"] = [*(term.get("matchFields") or []), *wanted["matchFields"]]


def _copy_security_contexts(spec: Object, admitted: Pod) -> None:
    """Copy the admitted contexts. Admission may choose the user by a pod's creator, but both pods share the files."""
    if admitted.security_context:
        spec["securityContext"] = copy.deepcopy(admitted.security_context.json)
    contexts = {container.name: container.security_context for container in admitted.all_containers}
    for container in _containers_to_edit(spec):
        if context := contexts.get(Container(container).name):
            container["securityContext"] = copy.deepcopy(context.json)


def _set_option(container: Container, name: str, value: str) -> Container:
    """Set an option of an etcd without a start script: in its flag, or else as a variable. etcd refuses both."""
    flags, is_flag, previous = (f"--{name}", f"-{name}"), False, ""
    fields = {field: container.words(field) for field in ("command", "args") if container.words(field)}
    for words in fields.values():
        for position, word in enumerate(words):
            flag, has_value, _ = expand(word, container, "", "").partition("=")
            if previous in flags:
                words[position] = value
            elif flag in flags and has_value:
                words[position] = f"{flag}={value}"
            is_flag, previous = is_flag or flag in flags, word
    container = container.with_fields(fields)
    if is_flag:
        return container
    others = [entry for entry in container.env if entry.name != variable_of(name)]
    return container.with_env([EnvVar({"name": variable_of(name), "value": value}), *others])
