"""The remedies for causes of failure outside the pod template, and for members that cannot be asked. No I/O."""

import math
from collections.abc import Collection

from replace_etcd.diagnosis.hooks import has_hook
from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.restarts import why_not_deleted
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.models.commands import Command, ShellLine, ours
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.access import NO_ENV, OF_VARIABLES
from replace_etcd.observation.value import MemberEvidence

GIBIBYTE = 2**30
THEN_RETRY = ", then make the StatefulSet retry at once"
SECRET_SETTING = "REPLACE_ETCD_CLIENT_SECRET"  # noqa: S105
ASK_FOR_SECRET = (
    f"set {SECRET_SETTING} to the Secret with root's certificate and key (tls.crt and tls.key), or to NAME/KEY for"
    " root's password"
)
FILES = "REPLACE_ETCD_CA_FILE, REPLACE_ETCD_CERTIFICATE_FILE and REPLACE_ETCD_KEY_FILE"
LOGIN_FAILED = "authentication failed"
SET_PASSWORD = Remedy.of(
    ["etcd rejects the password for root; ", ours("recover"), " sets root's password from the Secret"]
)
DENIED = (
    "the members run, and this says nothing about their quorum: authentication is on in etcd's data, and the pods lack"
    " credentials that etcd accepts"
)
READ_THE_LOGS = Remedy.of("read the members' logs, and compare them with what has changed")
ASKS_AS_ROOT = f"{DENIED}. A run asks as root from a client Pod, which must be able to reach the members"
NEEDS_ROOT = Remedy.of(f"{DENIED}. Give any probe that logs in such credentials, and {ASK_FOR_SECRET}")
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
REMEDIES = (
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


def remedy_to_ask(said: Collection[str]) -> Remedy:
    """Return the remedy for the first known error among these messages of etcdctl or the API server."""
    text = "\n".join(said)
    if denial_in(text):
        return SET_PASSWORD if LOGIN_FAILED in text else NEEDS_ROOT
    return Remedy.of(next((sentence for sign, sentence in REMEDIES if sign in text), FIX_ACCESS))


def remedy_outside_template(
    finding: Finding, member: MemberEvidence, stateful_set: StatefulSet, *, has_quorum: bool
) -> Remedy | None:
    """Return the remedy for a cause that is not in the pod template; None if a replacement cures the cause."""
    entry = finding.entry
    if entry is None or not entry.remedy:
        return None
    commands = entry.commands(member, stateful_set, has_quorum) if entry.commands else []
    sentence = entry.remedy.format_map(finding.names) + (entry.about_commands if commands else "")
    return Remedy.of(sentence, *commands)


def retry(member: MemberEvidence, stateful_set: StatefulSet, _: bool) -> list[Command]:
    """Return the command after which the StatefulSet creates the pod at once."""
    return remedy_to_create(stateful_set.namespace, member.name).typed_commands


def uncordon(member: MemberEvidence, *_: object) -> list[Command]:
    """Return the command that uncordons the member's node."""
    return [kubectl.kubectl("", "uncordon", member.node.name)] if member.node else []


def dns_pods(*_: object) -> list[Command]:
    """Return the command that shows the pods of the cluster's DNS."""
    return [kubectl.kubectl("kube-system", "get", "pods", "--selector=k8s-app=kube-dns")]


def new_pod(member: MemberEvidence, stateful_set: StatefulSet, has_quorum: bool) -> list[Command]:
    """Return the deletion of a pod that is cut off, unless that could do harm."""
    is_safe = not why_not_deleted(member) and (has_quorum or _returns_safely(member, stateful_set))
    return [kubectl.delete_pod(stateful_set.namespace, member.name)] if is_safe else []


def _returns_safely(member: MemberEvidence, stateful_set: StatefulSet) -> bool:
    """Whether a running pod may be deleted without a quorum: it has no hook, and nothing holds it back."""
    return not has_hook(member.pod) and not stateful_set.is_ordered


def expansion(member: MemberEvidence, stateful_set: StatefulSet, _: bool) -> list[Command]:
    """Return the commands that double the member's claims. Only a CSI driver expands a volume."""
    namespace, commands = stateful_set.namespace, []
    for claim in member.claims:
        name, size = claim.name, claim.capacity
        if size and name in member.volumes and member.volumes[name].is_csi:
            requests = {"storage": f"{math.ceil(2 * int(quantity(size)) / GIBIBYTE)}Gi"}
            commands.append(
                kubectl.patch(namespace, "pvc", name, {"spec": {"resources": {"requests": requests}}})
            )
    return commands


def remedy_to_create(namespace: str, pod: str) -> Remedy:
    """Return the remedy for a pod that the StatefulSet cannot create.

    The controller backs off after each failure, for up to 17 minutes, but retries at once if the StatefulSet changes.
    So the command sets an annotation. It is not in the pod template, and therefore starts no rollout.
    """
    name = pod.rpartition("-")[0]
    annotate = kubectl.kubectl(namespace, "annotate", "--overwrite", "statefulset", name)
    return Remedy.of(
        f"fix the cause{THEN_RETRY}", ShellLine(parts=[annotate, ' replace-etcd/try-again="$(date)"'])
    )
