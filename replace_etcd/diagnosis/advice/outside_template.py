"""The remedies for causes of failure outside the pod template, and for members that cannot be asked. No I/O."""

import math
import re
from collections.abc import Collection

from replace_etcd.diagnosis.evidence.pod import Finding
from replace_etcd.diagnosis.observation.access import NO_ENV, OF_VARIABLES
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.etcd.etcdctl import denial_in
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.models.commands import ShellLine, ours
from replace_etcd.models.remedy import Remedy

GIBIBYTE = 2**30
RETRIES = "the kubelet retries automatically, so the pod needs no restart"
FIX_THE_CAUSE = Remedy.of("fix the cause")
SECRET_SETTING = "REPLACE_ETCD_CLIENT_SECRET"  # noqa: S105
ASK_FOR_SECRET = (
    f"set {SECRET_SETTING} to the Secret with root's tls.crt and tls.key, or to NAME/KEY for root's password"
)
FILES = "REPLACE_ETCD_CA_FILE, REPLACE_ETCD_CERTIFICATE_FILE and REPLACE_ETCD_KEY_FILE"
LOGIN_FAILED = "authentication failed"
SET_PASSWORD = Remedy.of(
    ["set root's password from the Secret with ", ours("recover")], why="etcd rejects the password for root"
)
DENIED = (
    "the members run, and their denial says nothing about their quorum. Authentication is on in etcd's data, and the"
    " pods lack credentials that etcd accepts"
)
READ_THE_LOGS = Remedy.of("read the members' logs, and compare them with what has changed")
ASKS_AS_ROOT = f"{DENIED}. A run asks as root from a client Pod, which must be able to reach the members"
NEEDS_ROOT = Remedy.of(ASK_FOR_SECRET, why=DENIED).then("give such credentials to any probe that logs in")
FIXED_VARIABLES = (
    Remedy.of("replace the member by hand")
    .because(
        "this image has neither env nor sh to unset the ETCDCTL_* variables, so etcdctl has to use them",
        "that is not possible with ETCDCTL_WRITE_OUT, ETCDCTL_HEX, ETCDCTL_CLUSTER or ETCDCTL_DISCOVERY_SRV, with a"
        " timeout above 10 s, or if ETCDCTL_ENDPOINTS names anything but the pod's own member",
        "the running pods keep their variables, and must not be restarted while a member is down",
    )
    .then("correct the variables once every member is healthy")
)
GRANT_EXEC = "grant get and create on pods/exec, as the role admin of the namespace does"
ALLOW_EXEC = "ask the owner of that admission policy to allow exec into the etcd pods for this identity"
FORMER_NAME = Remedy.of(
    "finish the rollout, or roll the pod template back to the revision of the pods",
    why="the template has renamed etcd's container, and no command reaches a container of the former name",
)
KUBELET = re.compile(r"dial tcp (\S+):10250\b")
SET_ENDPOINT = "set REPLACE_ETCD_CLIENT_ENDPOINT to the scheme and port of etcd in its container"
OF_WRONG_ENDPOINT = (
    "Error while dialing",
    "frame too large",
    "handshake failed: EOF",
    "handshake failed: read tcp",
    "does not look like a TLS handshake",
)
OF_MISSING_NAMES = ("doesn't contain any IP SANs", "not valid for any names", "legacy Common Name")
IF_NO_HOST = (
    "if etcd's server certificate names no host in subjectAltName, issue it again with the pods' names"
)
# Pairs of an error text and its action. The first match wins.
ACTIONS = (
    *((f"cannot {verb} resource", GRANT_EXEC) for verb in ("get", "create")),
    *((sign, ALLOW_EXEC) for sign in ("admission webhook", "ValidatingAdmissionPolicy")),
    ("is not valid for", "set tls-server-name in the kubeconfig to a name in the API server's certificate"),
    ("failed calling webhook", "bring back the admission webhook that the error names"),
    ("error dialing backend", "check the kubelet of the pod's node, and the API server's connection to it"),
    *(
        (f"exec was refused with {status}", "wait until the API server accepts requests again")
        for status in (429, 500, 503, 504)
    ),
    (
        "exec was refused",
        "let any proxy before the API server pass WebSockets, or bypass that proxy with NO_PROXY",
    ),
    (
        "x509",
        f"set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host is in etcd's server certificate, or set {FILES}",
    ),
    (
        "no such host",
        "set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host name resolves in the etcd container",
    ),
    (
        "no such file",
        f"set {FILES} to the files that etcdctl uses, or REPLACE_ETCD_CLIENT_ENDPOINT to an http:// URL",
    ),
    *((sign, SET_ENDPOINT) for sign in OF_WRONG_ENDPOINT),
    ("tls:", f"set {FILES} to files that etcd accepts from a client"),
    *(
        (sign, f"{SET_ENDPOINT}, or correct {FILES}")
        for sign in ("server preface", "write tcp 127.", "read tcp 127.")
    ),
    ("executable file not found", "give the etcd container an image that has etcdctl on its PATH"),
)
FIX_ACCESS = Remedy.of(
    "check the API server and the nodes", why="the members were not reached in time, or with the quoted error"
)


def remedy_to_ask(said: Collection[str]) -> Remedy:
    """Return the remedy for members that could not be asked, by the first known error among the messages `said`."""
    text = "\n".join(said)
    if denial_in(text):
        return SET_PASSWORD if LOGIN_FAILED in text else NEEDS_ROOT
    if any(sign in text for sign in (NO_ENV, *OF_VARIABLES)):
        return FIXED_VARIABLES
    if "is not valid for pod" in text:
        return FORMER_NAME
    if addresses := sorted({*KUBELET.findall(text)}):
        why = "the API server cannot reach that kubelet, but etcd may still run on its node"
        return Remedy.of(f"check the kubelet of the node at {' and at '.join(addresses)}", why=why)
    remedy = next((Remedy.of(action) for sign, action in ACTIONS if sign in text), FIX_ACCESS)
    return remedy.otherwise(IF_NO_HOST) if any(sign in text for sign in OF_MISSING_NAMES) else remedy


def remedy_outside_template(
    finding: Finding, member: MemberEvidence, stateful_set: StatefulSet, observed: Observation | None
) -> Remedy | None:
    """Return the remedy for a cause that is not in the pod template; None if a replacement cures the cause."""
    entry = finding.entry
    if entry is None or not entry.remedy:
        return None
    action, why, otherwise = (
        text.format_map(finding.names) for text in (entry.remedy, entry.why, entry.otherwise)
    )
    remedy = Remedy.of(action, why=why).otherwise(otherwise)
    return entry.commands(remedy, member, stateful_set, observed) if entry.commands else remedy


def retry(remedy: Remedy, member: MemberEvidence, stateful_set: StatefulSet, _: object) -> Remedy:
    """Add the command after which the StatefulSet creates the pod at once."""
    return remedy_to_create(stateful_set.namespace, member.name, remedy)


def uncordon(remedy: Remedy, member: MemberEvidence, *_: object) -> Remedy:
    """Add the command that uncordons the member's node."""
    return remedy.with_commands(kubectl.kubectl("", "uncordon", member.node.name)) if member.node else remedy


def dns_pods(remedy: Remedy, *_: object) -> Remedy:
    """Add the command that shows the pods of the cluster's DNS."""
    pods = kubectl.kubectl("kube-system", "get", "pods", "--selector=k8s-app=kube-dns")
    return remedy.with_aid("to see the pods of the DNS", pods)


def expansion(remedy: Remedy, member: MemberEvidence, stateful_set: StatefulSet, _: object) -> Remedy:
    """Add the commands that double the member's claims. Only a CSI driver expands a volume."""
    namespace, commands = stateful_set.namespace, []
    for claim in member.claims:
        name, size = claim.name, claim.capacity
        if size and name in member.volumes and member.volumes[name].is_csi:
            requests = {"storage": f"{math.ceil(2 * int(quantity(size)) / GIBIBYTE)}Gi"}
            commands.append(
                kubectl.patch(namespace, "pvc", name, {"spec": {"resources": {"requests": requests}}})
            )
    needs = "the expansion needs allowVolumeExpansion in the StorageClass"
    return remedy.with_commands(*commands).because(needs) if commands else remedy


def remedy_to_create(namespace: str, pod: str, fix: Remedy = FIX_THE_CAUSE) -> Remedy:
    """Return the remedy for a pod that the StatefulSet cannot create.

    The controller backs off after each failure, for up to 17 minutes, but retries at once if the StatefulSet changes.
    So the command sets an annotation. It is not in the pod template, and therefore starts no rollout.
    """
    name = pod.rpartition("-")[0]
    annotate = kubectl.kubectl(namespace, "annotate", "--overwrite", "statefulset", name)
    annotation = ShellLine(parts=[annotate, ' replace-etcd/try-again="$(date)"'])
    return fix.followed_by(Remedy.of("make the StatefulSet retry at once", annotation))
