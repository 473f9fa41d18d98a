"""The remedy for each cause of failure that a replacement would not cure, and for members that cannot be asked.

Every command affects only the failed pod: an edit of the pod template sets `OnDelete` in the same patch. No I/O.
"""

import math
from collections.abc import Collection

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.alarms import MEBIBYTE
from replace_etcd.diagnosis.process import failed_probe
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.kubernetes.shapes.pod_template import container_index, is_ready
from replace_etcd.models.commands import Command, ShellLine, ours
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.access import NO_ENV, OF_VARIABLES
from replace_etcd.observation.value import MemberEvidence, Observation

LEAST_MEMORY = 512 * MEBIBYTE
"""The lowest memory limit that is suggested, because doubling a limit that is far too low does not help."""
REMEDIES = {
    Cause.UNSCHEDULABLE: (
        "fix the problem with the node or the volume that the scheduler reports; the pod then starts automatically"
    ),
    Cause.REJECTED_BY_NODE: "repair the node; the StatefulSet recreates the pod automatically",
    Cause.IMAGE: (
        "make the image available to the node (check the registry and the image pull secret); the kubelet retries"
        " automatically"
    ),
    Cause.CONTAINER: "fix the quoted error of the container; the kubelet retries automatically",
    Cause.INIT_CONTAINER: "fix the error of the init container; the kubelet retries automatically",
    Cause.VOLUME: "repair the volume, or correct the ownership of its files; the kubelet retries automatically",
    Cause.VOLUME_FULL: (
        "expand the claim, or delete files on the volume that are not etcd's; the kubelet retries automatically"
    ),
    Cause.OUT_OF_MEMORY: "free memory on the node; the kubelet retries automatically",
    Cause.CERTIFICATE: "renew the certificate in the Secret that the pod mounts; etcd reloads it for each connection",
    Cause.NETWORK: "repair the pod's network (NetworkPolicies, the node's network plug-in, the cluster's DNS)",
    Cause.STARTING: "wait until the container has started, then try again",
    Cause.BUSY: "wait until the defragmentation has finished; if none is running, check the member's disk",
    Cause.TERMINATING: "wait until the StatefulSet has recreated the pod, then try again",
}
SECRET_SETTING = "REPLACE_ETCD_CLIENT_SECRET"  # noqa: S105
ASK_FOR_SECRET = (
    f"set {SECRET_SETTING} to the Secret with root's certificate and key (tls.crt and tls.key), or to NAME/KEY for"
    " root's password"
)
FILES = "REPLACE_ETCD_CA_FILE, REPLACE_ETCD_CERTIFICATE_FILE and REPLACE_ETCD_KEY_FILE"
LOGIN_FAILED = "authentication failed"
WRONG_PASSWORD = (
    "the password of the etcd user differs from the password in the etcd pods: change the user's password to"  # noqa: S105
    " match with `etcdctl user passwd`, because a corrected Secret reaches a pod only when the pod restarts"
)
NEEDS_ROOT = WayOut.of(
    [
        "the members run, and this says nothing about their quorum: authentication is on, and the etcd pods lack"
        " credentials that etcd accepts. ",
        ours("start"),
        " asks as root from a client Pod, which must be able to reach the members; REPLACE_ETCD_CLIENT_SECRET names"
        " root's Secret",
    ]
)
FIXED_VARIABLES = (
    "this image has neither env nor sh to unset the ETCDCTL_* variables, so etcdctl has to use them. That is not"
    " possible with ETCDCTL_WRITE_OUT, ETCDCTL_HEX, ETCDCTL_CLUSTER or ETCDCTL_DISCOVERY_SRV, with a timeout above"
    " 10 s, or if ETCDCTL_ENDPOINTS names anything but the pod's own member. The running pods keep their variables,"
    " and must not be restarted while a member is down: replace the member by hand, and correct the"
    " variables once every member is healthy"
)
GRANT_EXEC = "grant get and create on pods/exec, as the role admin of the namespace does"
ALLOW_EXEC = "ask the owner of that admission policy to allow exec into the etcd pods for this identity"
# Pairs of an error text and its remedy. The first match wins.
WAYS_OUT = (
    *((sign, FIXED_VARIABLES) for sign in (NO_ENV, *OF_VARIABLES)),
    *((f"cannot {verb} resource", GRANT_EXEC) for verb in ("get", "create")),
    *((sign, ALLOW_EXEC) for sign in ("admission webhook", "ValidatingAdmissionPolicy")),
    ("is not valid for", "set tls-server-name in the kubeconfig to a name in the API server's certificate"),
    (
        "exec was refused",
        "if the answer came from a proxy, configure the proxy to pass WebSockets, or bypass it with NO_PROXY",
    ),
    (
        "x509",
        f"set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host is in etcd's server certificate, or set {FILES}",
    ),
    (
        "no such host",
        "set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host name resolves in the etcd container",
    ),
    ("no such file", f"set {FILES} to the files that etcdctl uses in the container"),
    ("tls:", f"set {FILES} to files that etcd accepts from a client"),
    ("executable file not found", "the image of the etcd container needs etcdctl on its PATH"),
)
FIX_ACCESS = (
    "the members were not reached in time, or with the quoted error: check the API server and the nodes"
)


def way_to_ask(said: Collection[str]) -> WayOut:
    """Return the remedy for the first known error among these messages of etcdctl or the API server."""
    text = "\n".join(said)
    if denial_in(text):
        return WayOut.of(WRONG_PASSWORD) if LOGIN_FAILED in text else NEEDS_ROOT
    return WayOut.of(next((each for sign, each in WAYS_OUT if sign in text), FIX_ACCESS))


def way_out_of(cause: Cause, member: MemberEvidence, stateful_set: Object) -> WayOut | None:
    """Return the remedy for the cause of a member's failure; None if there is none, as when a replacement cures it."""
    namespace = stateful_set["metadata"]["namespace"]
    if cause is Cause.NO_POD:
        return way_to_create(namespace, member.name)
    if cause is Cause.CONFIGURATION:
        sentence = "correct the option in the pod template, without restarting the running pods"
        return way_to_edit_and_restart(sentence, kubectl.edit_by_hand(stateful_set), member, stateful_set)
    if cause is Cause.PROBE:
        probe = failed_probe(member)
        edit = kubectl.edit_container(stateful_set, member.container, **{probe: None})
        return way_to_edit_and_restart(
            f"remove the {probe} so that the member can start", [edit], member, stateful_set
        )
    if cause is Cause.OUT_OF_MEMORY and (limit := _higher_limit(member)):
        edit = kubectl.edit_container(stateful_set, member.container, resources={"limits": {"memory": limit}})
        return way_to_edit_and_restart(
            f"raise the memory limit, for example to {limit}", [edit], member, stateful_set
        )
    if cause is Cause.NETWORK and (restart := _restart(member, namespace)):
        return WayOut.of(f"{REMEDIES[cause]}; a new pod gets a new network interface", *restart)
    return WayOut.of(REMEDIES[cause]) if cause in REMEDIES else None


def way_to_edit_and_restart(
    sentence: str, edit: list[Command], member: MemberEvidence, stateful_set: Object
) -> WayOut:
    """Return the edit of the pod template, and the restart that gives the failed pod the new template."""
    restart = _restart(member, stateful_set["metadata"]["namespace"])
    return WayOut.of(sentence, *edit, *restart, afterwards=kubectl.afterwards(stateful_set))


def _restart(member: MemberEvidence, namespace: str) -> list[Command]:
    """Return the command that deletes the pod; no command if deleting the pod would also delete its data."""
    loses_claim = any(claim["metadata"].get("deletionTimestamp") for claim in member.claims)
    keeps_data = member.claims and not loses_claim
    return [kubectl.delete_pod(namespace, member.name)] if keeps_data else []


def safe_without_quorum(way_out: WayOut, member: MemberEvidence, observed: Observation) -> WayOut:
    """Return a member's remedy, but without the deletion of its pod if that deletion would do harm without a quorum."""
    restart = kubectl.delete_pod(observed.namespace, member.name)
    if restart not in way_out.typed_commands or not (why := _why_not_deleted(member, observed)):
        return way_out
    kept = [command for command in way_out.typed_commands if command != restart]
    sentence = [*way_out.sentence_parts, f"; but do not delete the pod without a quorum, because {why}"]
    words = WayOut.of(sentence, afterwards=way_out.afterwards_parts)
    return words.model_copy(update={"commands": [*map(str, kept)], "typed_commands": kept})


def _why_not_deleted(member: MemberEvidence, observed: Observation) -> str:
    """Return why a failed pod has to stay while its data may be the newest; empty if the pod may be deleted."""
    containers = (member.pod or {})["spec"]["containers"]
    if data_ends_with_pod(member.pod, member.container):
        return "its data would be deleted with it"
    if any("preStop" in (each.get("lifecycle") or {}) for each in containers):
        return "its preStop hook may remove the member, or mark its data for deletion"
    if observed.stateful_set["spec"].get("podManagementPolicy") == "Parallel":
        return ""
    earlier = observed.members[: observed.members.index(member)]
    has_probe = any(
        "readinessProbe" in each for each in containers
    )  # it fails without a quorum, if not at once
    if any(has_probe or not is_ready(each.pod) for each in earlier):
        return "the StatefulSet creates it again only when the pods before it are Ready"
    return ""


def _higher_limit(member: MemberEvidence) -> str:
    """Return twice the container's memory limit; empty without a limit, in which case the node ran out of memory."""
    spec = (member.pod or {})["spec"]
    resources = spec["containers"][container_index(spec, member.container)].get("resources") or {}
    limit = (resources.get("limits") or {}).get("memory")
    return f"{math.ceil(max(2 * int(quantity(limit)), LEAST_MEMORY) / MEBIBYTE)}Mi" if limit else ""


def way_to_create(namespace: str, pod: str) -> WayOut:
    """Return the remedy for a pod that the StatefulSet cannot create.

    The controller backs off after each failure, for up to 17 minutes, but retries at once if the StatefulSet changes.
    So the command sets an annotation. It is not in the pod template, and therefore starts no rollout.
    """
    name = pod.rpartition("-")[0]
    annotate = kubectl.kubectl(namespace, "annotate", "--overwrite", "statefulset", name)
    retry = ShellLine(parts=[annotate, ' replace-etcd/try-again="$(date)"'])
    return WayOut.of("fix the cause, then make the StatefulSet retry at once", retry)
