"""The manifest of the learner Pod, in which a new member runs until it is a voter; no I/O.

The Pod is the member's own pod under another name. Its hostname, subdomain and labels give it the member's DNS name.
It is never Ready: a learner passes `/health`, and a PodDisruptionBudget would then let a survivor go. docs/contract.md
lists every difference from the member's own pod, with its reason.
"""

import copy
import json
import re

from replace_etcd.cluster import POD, Object
from replace_etcd.kubernetes.placement.resources import has_ended
from replace_etcd.kubernetes.pods.joining_config_file import join_with_config_file
from replace_etcd.kubernetes.pods.new_pod import ADMITTED_SCC, REQUIRED_SCC, all_containers
from replace_etcd.kubernetes.pods.utility_pod import NEVER, node_affinity, pod_manifest
from replace_etcd.kubernetes.shapes.config_maps import config_file_in
from replace_etcd.kubernetes.shapes.known_shapes import MEMBER_ID_FILE, RUN_ETCD
from replace_etcd.kubernetes.shapes.pod_template import container_in, option, owner_reference
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import Target
from replace_etcd.settings import Settings

LABEL = "replace-etcd/learner"
OWN_NAME = '"fieldPath": "metadata.name"'
MEMBERS_NAME = '''"fieldPath": "metadata.labels['statefulset.kubernetes.io/pod-name']"'''
REVISION = "controller-revision-hash"
ON_CORDONED_NODE = {"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"}
_LEAVE_ID = (
    f'mkdir -p -m 700 "$ETCD_DATA_DIR"; echo "$1" >"$ETCD_DATA_DIR{MEMBER_ID_FILE}";'
    ' echo "ETCD_INITIAL_CLUSTER=$ETCD_INITIAL_CLUSTER" >"$ETCD_DATA_DIR/new_member_envs"'  # else run.sh guesses
)
_RUN_ETCD = "unset ETCD_ROOT_PASSWORD; exec etcd"
WITHOUT_SCRIPTS = f"{_LEAVE_ID}; [ ! -x {RUN_ETCD} ] || exec {RUN_ETCD}; {_RUN_ETCD}"
"""Replaces an image's start scripts, which would add, update or restart the member. They need its ID later."""
_POD_NAME = re.compile(r"\$\{POD_NAME\}|\$POD_NAME\b")
"""What cert-manager's CSI driver expands in a volume's attributes."""
_COMPUTED = r"\$\((?:[^()]|\([^()]*\))*\)|`[^`]*`"
_VALUE = rf"""(?:"(?:{_COMPUTED}|[^"\n])*"|'[^'\n]*'|(?:{_COMPUTED}|[^\s"';&|])+)"""


def learner_pod_name(replica: str) -> str:
    """Return the Pod's name. It does not end with a number, so no StatefulSet adopts the Pod."""
    return f"{replica}-learner"


def initial_cluster(members: list[Member]) -> str:
    """Return the value of `--initial-cluster` for these members, each of which has its name."""
    return ",".join(f"{member.name}={url}" for member in members for url in member.peer_urls)


def learner_pod(
    own: Object,
    held: Object,
    target: Target,
    settings: Settings,
    *,
    members: list[Member],
    script_id: str = "",
) -> Object:
    """Return the Pod for a member that is added already. A drain that has evicted its earlier Pod does not stop it."""
    pod = copy_of_member(own, held, target, settings, members=initial_cluster(members), script_id=script_id)
    pod["spec"]["tolerations"] = [*(pod["spec"].get("tolerations") or []), ON_CORDONED_NODE]
    return pod


def copy_of_member(
    own: Object, held: Object, target: Target, settings: Settings, *, members: str, script_id: str
) -> Object:
    """Return the Pod for the pod `own` that the StatefulSet would create, which no webhook has changed yet.

    The `held` pod is the owner, so the Pod cannot outlive the hold. `members` is the value of `--initial-cluster`. A
    `script_id` is the new member's ID, if the image has start scripts.
    """
    name = held["metadata"]["name"]
    spec = _with_name_of_member(own["spec"], name)
    etcd = container_in(spec, target.container)
    _disarm_probes_and_hooks(spec, etcd)
    has_config_file = bool(config_file_in(etcd))
    if script_id:
        script = f"{_LEAVE_ID}; {_RUN_ETCD}" if has_config_file else WITHOUT_SCRIPTS
        etcd |= {"command": ["bash", "-c", script, "bash", script_id], "args": []}
    _set_option(etcd, "initial-cluster-state", "existing")
    if not option(etcd, "discovery-srv"):
        _set_option(etcd, "initial-cluster", members)
    if has_config_file:
        join_with_config_file(spec, etcd, members, target, settings)
    _place_on_node(spec, held)

    annotations = dict(own["metadata"]["annotations"])
    if has_same_template(own, held):
        _copy_security_contexts(spec, held["spec"])
    if constraint := (held["metadata"].get("annotations") or {}).get(ADMITTED_SCC):
        annotations.setdefault(REQUIRED_SCC, constraint)
    labels = {key: value for key, value in own["metadata"]["labels"].items() if key != REVISION}
    return pod_manifest(
        learner_pod_name(name),
        target,
        settings,
        spec,
        labels=labels | {LABEL: name},
        annotations=annotations,
        ownerReferences=[owner_reference(POD, name, held["metadata"]["uid"])],
    )


def has_same_template(own: Object, held: Object) -> bool:
    """Whether the held pod was made from the template of the member's next pod."""
    return bool((held["metadata"].get("labels") or {}).get(REVISION) == own["metadata"]["labels"][REVISION])


def _with_name_of_member(own: Object, name: str) -> Object:
    """Return a copy of the spec in which whatever derives from the pod's name derives from the member's name."""
    spec: Object = json.loads(json.dumps(own).replace(OWN_NAME, MEMBERS_NAME))
    for volume in spec.get("volumes") or []:
        attributes = (volume.get("csi") or {}).get("volumeAttributes") or {}
        attributes.update({key: _POD_NAME.sub(name, value) for key, value in attributes.items()})
    return spec


def _disarm_probes_and_hooks(spec: Object, etcd: Object) -> None:
    """A hook may remove the member, and a probe may kill a learner that is still receiving its snapshot."""
    for container in all_containers(spec):
        container.pop("lifecycle", None)
        if "livenessProbe" in container:
            container["livenessProbe"]["initialDelaySeconds"] = NEVER
    if "startupProbe" in etcd:  # that of a sidecar orders the start of the containers
        etcd["startupProbe"]["initialDelaySeconds"] = NEVER


def _place_on_node(spec: Object, held: Object) -> None:
    """Let the scheduler place the Pod on the held pod's node, so that the scheduler also preempts for the Pod.

    Before Kubernetes 1.27 a held pod does not end. The scheduler then keeps its room for it, and lets it repel the Pod.
    """
    spec.pop("schedulingGates", None)
    node = held["spec"].get("nodeName")
    if not node:
        return
    if not has_ended(held):
        spec["nodeName"] = node
        return
    ((field, by_name),) = node_affinity(node)["nodeAffinity"].items()
    (wanted,) = by_name["nodeSelectorTerms"]
    of_nodes = spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    for term in of_nodes.setdefault(field, {"nodeSelectorTerms": [{}]})["nodeSelectorTerms"]:
        term["matchFields"] = [*(term.get("matchFields") or []), *wanted["matchFields"]]


def _copy_security_contexts(spec: Object, admitted: Object) -> None:
    """Admission may choose the user by who creates a pod, and the member's own pod has to read the learner's files."""
    containers = {each["name"]: each for each in all_containers(admitted)}
    pairs = [(spec, admitted), *((each, containers.get(each["name"], {})) for each in all_containers(spec))]
    for ours, theirs in pairs:
        if theirs.get("securityContext"):
            ours["securityContext"] = copy.deepcopy(theirs["securityContext"])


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
