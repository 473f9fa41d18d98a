"""Recognises certificates that have expired, and advises their renewal. Does no I/O.

Members with expired certificates reject each other and `etcdctl`, so they look failed, or like a lost quorum. Their
data is intact.
"""

import shlex
from collections import defaultdict
from collections.abc import Iterable
from functools import partial

from replace_etcd.diagnosis.advice.new_pod import why_not_renewed
from replace_etcd.diagnosis.evidence.pod import Finding
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.diagnosis.observation.value import CertificateFile, MemberEvidence, Observation
from replace_etcd.etcd.etcdctl import NOBODY
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.kubernetes.shapes.credentials import SecretKey, secret_key_of
from replace_etcd.kubernetes.shapes.pod_template import expand, mount_of_file
from replace_etcd.models.commands import ShellLine
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.remedy import Remedy
from replace_etcd.runtime.certificates import time_left

KEY_OPTIONS = {"cert-file": "key-file", "peer-cert-file": "peer-key-file"}
REREAD = (
    "the kubelet updates the files within about two minutes, and etcd reads them for each connection, so restart"
    " nothing"
)
AUTHORITY_NOT_REREAD = "a running etcd does not see a new certificate authority"
NOT_UPDATED = "only a new pod gets a new file that is mounted by subPath or subPathExpr"


def says_expired(text: str) -> bool:
    """Whether an error of Go's TLS is about an expired certificate, and not about one that is not valid yet."""
    is_expired = "certificate has expired" in text or "tls: expired certificate" in text
    return is_expired and " is before " not in text


def expired_certificates(incident: ObservedIncident) -> tuple[str, Remedy] | None:
    """Return which certificates have expired, and the remedy; None if no expired certificate is known."""
    observed = incident.observed
    if files := [
        certificate
        for certificate in observed.certificates
        if certificate.certificate.not_after <= observed.now
    ]:
        named = {f"{file.path} {time_left(file.certificate, observed.now)}": None for file in files}
        return f"Certificates have expired: {', '.join(named)}.", remedy_to_renew(observed, files)
    findings = sorted((incident.without_leader | incident.findings).items())
    said = next(filter(None, (_complaint(observed.member(pod), finding) for pod, finding in findings)), None)
    if said is None:
        return None
    remedy = Remedy.of("find the expired certificate in the Secrets that the pods mount, and renew it there")
    has_sub_path = _has_sub_path(observed, observed.certificates_in_pods.paths)
    return f"A certificate has expired: {said}.", remedy.because(NOT_UPDATED if has_sub_path else REREAD)


def _complaint(member: MemberEvidence, finding: Finding) -> str:
    if member.answer is None or (member.status and member.status.leader_id != NOBODY):
        return ""
    is_expired = finding.cause is Cause.CERTIFICATE and says_expired(f"{finding.said} {member.answer.words}")
    return f"{member.name} {finding.text}" if is_expired else ""


def remedy_to_renew(observed: Observation, expired: list[CertificateFile]) -> Remedy:
    """Return how to renew the files, and how the members get the new files."""
    template, container = observed.stateful_set.template, observed.container
    paths = dict.fromkeys(path for file in expired for path in _with_key(observed, file))
    sources = [source for path in paths if (source := secret_key_of(template, container, path))]
    if is_in_secrets := len(sources) == len(paths):
        remedy = remedy_to_store(observed.namespace, sources)
    else:
        why = "the pod template does not show from which key of a Secret each file comes"
        remedy = Remedy.of(f"renew {', '.join(paths)} at the source", why=why)
    if _has_sub_path(observed, paths):
        return _then_new_pods(remedy, observed, sorted({file.pod for file in expired}))
    if any(file.is_authority for file in expired):
        return remedy.because(AUTHORITY_NOT_REREAD).then("diagnose again")
    return remedy.because(REREAD) if is_in_secrets else remedy


def remedy_to_store(namespace: str, sources: list[SecretKey]) -> Remedy:
    """Return how to store new files. The commands change no Secret unless all its files exist, and show no key."""
    keys: dict[str, list[str]] = defaultdict(list)
    for source in dict.fromkeys(sources):
        keys[source.secret].append(source.key)
    commands = []
    wanted = []
    for secret, names in keys.items():
        wanted += [shlex.quote(f"{secret}/{name}") for name in names]
        files = [f"--from-file={name}={secret}/{name}" for name in names]
        data = kubectl(namespace, "create", "secret", "generic", secret, *files, "--dry-run=client")
        patch = kubectl(namespace, "patch", "secret", secret, "--type=merge", "--patch-file=/dev/stdin")
        commands.append(ShellLine(parts=[data, " -o json | ", patch]))
    return (
        Remedy.of("issue the certificates again, for the same names and by the same authority")
        .then(f"save them as {', '.join(wanted)}")
        .then("store them", *commands)
        .otherwise("if a controller issues these certificates, have that controller renew them instead")
    )


def _has_sub_path(observed: Observation, paths: Iterable[str]) -> bool:
    mounts = filter(None, (mount_of_file(observed.container, path) for path in paths))
    return any(mount.sub_path or mount.sub_path_expression for mount in mounts)


def _then_new_pods(remedy: Remedy, observed: Observation, pods: list[str]) -> Remedy:
    """End the remedy with the deletion of the pods, unless a deletion could do harm."""
    for member in map(observed.member, pods):
        if member.pod and (why := why_not_renewed(member, member.pod, observed)):
            return remedy.because(NOT_UPDATED, f"do not delete {member.name}, because {why}")
    deletion = f"delete pods {enumerated(pods)}, one at a time" if len(pods) > 1 else f"delete pod {pods[0]}"
    outage = "etcd may lack a quorum until a majority of the members has the new files"
    return remedy.because(NOT_UPDATED, outage).then(deletion).then("diagnose again")


def _with_key(observed: Observation, file: CertificateFile) -> list[str]:
    """Return the path of a certificate and, if it has a private key in the pod, the path of that key."""
    container, access = observed.container, observed.etcdctl
    pairs = [
        (etcd_options(container).stated(cert), etcd_options(container).stated(key))
        for cert, key in KEY_OPTIONS.items()
    ]
    pairs += [(access.cert, access.key)] if access else []
    in_pod = partial(expand, container=container, pod=file.pod, namespace=observed.namespace)
    keys = {in_pod(cert): in_pod(key) for cert, key in pairs if cert and key}
    return [file.path, keys[file.path]] if file.path in keys else [file.path]
