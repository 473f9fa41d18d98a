"""Preflight: checks that etcd's certificates stay valid, by reading the files that the members use.

Members with expired certificates reject each other's connections, and appear to have failed. So the files are read in
every running pod, at the same time as the members' status. Private keys are not read. If etcd's image has no `cat`, the
utility Pod reads the certificates before the member is removed.
"""

from datetime import UTC, datetime, timedelta

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.collect import now_of
from replace_etcd.diagnosis.evidence import CertificateFile
from replace_etcd.errors import NotSent, PreconditionFailed, ReplacementError
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.kubernetes.pods.utility_pod import CLIENT_DIRECTORY, CONTAINER
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.kubernetes.shapes.pod_template import expand, option
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import EtcdctlAccess, ReplacementTarget
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.certificates import (
    RENEW,
    Certificate,
    expire_too_soon,
    parse_certificates,
    time_left,
)
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox

MINIMUM_VALIDITY = timedelta(hours=24)
READ_SECONDS = 10.0
NO_PROGRAM = "executable file not found"
OPTIONS = ("cert-file", "peer-cert-file", "client-cert-file", "trusted-ca-file", "peer-trusted-ca-file")


async def check_certificates(state: PreflightState) -> list[CertificateFile]:
    """Refuse if a certificate could expire before the replacement ends, including the longest permitted hold.

    Returns the files of the pods that have an expired certificate, as evidence for the diagnosis.
    """
    access = state.etcdctl or documented_access(state.tools.settings)
    paths = certificate_files(state.etcd_container, access)
    if not paths:
        why = "etcd signs its own" if access.skips_verification else "etcd serves without TLS"
        state.findings.ok("certificates", f"no certificates are needed, because {why}")
        return []
    running = [name for name, pod in state.pods.items() if container_runs(pod, state.container)]
    answers = await gather(*(_read_certificates(state, pod, paths) for pod in running))
    found = sorted(
        {one for certificates, _ in answers for one in certificates}, key=lambda one: one.not_after
    )
    errors = sorted({message for _, message in answers if message})
    _report_expiry(state, found)
    if not found and any(NO_PROGRAM in message for message in errors):
        state.unread_certificates = paths
        evidence = (
            "etcd's image has no cat; the utility Pod reads these certificates before the member is removed"
        )
        state.findings.ok("certificates", f"{evidence}: {', '.join(paths)}")
    elif errors or not found:
        evidence = "; ".join(errors) or "the certificates could not be read in any pod"
        way_out = f"check that these certificates stay valid during the replacement: {', '.join(paths)}"
        state.findings.warn("certificates that could not be read", evidence, way_out)
    now = now_of(state.tools.cluster)
    expired = [
        pod
        for pod, (own, _) in zip(running, answers, strict=True)
        if any(one.not_after <= now for one in own)
    ]
    return [
        file for files in await gather(*(_by_file(state, pod, paths) for pod in expired)) for file in files
    ]


async def _by_file(state: PreflightState, pod: str, paths: list[str]) -> list[CertificateFile]:
    """Read each file of a pod by itself, because the output of one `cat` does not show where a file ends."""
    container = state.etcd_container
    authorities = {option(container, name) for name in OPTIONS if name.endswith("ca-file")}
    authorities.add(state.etcdctl.cacert if state.etcdctl else None)
    files = []
    for path in paths:
        found, _ = await _read_certificates(state, pod, [path])
        if found:
            decisive = max(found, key=lambda one: one.not_after) if path in authorities else found[0]
            files.append(CertificateFile(pod, _path_in(state, pod, path), decisive, path in authorities))
    return files


def _path_in(state: PreflightState, pod: str, path: str) -> str:
    return expand(path, state.etcd_container, pod, state.namespace)


def _report_expiry(state: PreflightState, found: list[Certificate]) -> None:
    now = datetime.now(UTC)
    needed = required_validity(state.request)
    listed = ", ".join(f"{one.subject} {time_left(one, now)}" for one in found)
    if any(one.not_after <= now for one in found):
        evidence = f"{listed}; members with expired certificates reject each other and appear to have failed"
        state.findings.refuse("certificates", evidence, f"{RENEW}, then check which members still fail")
    elif any(one.not_after - now < needed for one in found):
        evidence = (
            f"{listed}; certificates must be valid for {needed}, as the replacement may be on hold that long"
        )
        state.findings.refuse("certificates", evidence, f"{RENEW}, or shorten limits.hold")
    elif found:
        state.findings.ok("certificates", listed)


def required_validity(request: ReplacementRequest) -> timedelta:
    """Return how long the certificates must remain valid: for the request's hold limit, and at least 24 hours."""
    return max(MINIMUM_VALIDITY, request.limits.hold)


def certificate_files(container: Object, access: EtcdctlAccess) -> list[str]:
    """Return the paths of the certificates that etcd and `etcdctl` use, without duplicates."""
    named = [path for name in OPTIONS if (path := option(container, name)) is not None]
    return list(dict.fromkeys([*named, *(file for file in (access.cert, access.cacert) if file)]))


async def _read_certificates(
    state: PreflightState, pod: str, paths: list[str]
) -> tuple[list[Certificate], str]:
    """Return the certificates in one pod, and the error output of `cat`; both are empty if the pod is unreachable.

    The caller reads every pod, because a renewed Secret reaches the pods at different times.
    """
    command = ["cat", *(_path_in(state, pod, path) for path in paths)]
    try:
        answer = await state.tools.cluster.execute(
            state.namespace, pod, state.container, command, seconds=READ_SECONDS
        )
        return parse_certificates(answer.stdout), answer.stderr.strip()[-300:]
    except NotSent:  # the reason is this worker's rate limit, not the pod
        raise
    except (ReplacementError, ValueError) as error:
        return [], str(error) if NO_PROGRAM in str(error) else ""


async def check_in_utility_pod(tools: Toolbox, target: ReplacementTarget, pod: str) -> str:
    """Read in the utility Pod the certificates that could not be read in etcd's own image.

    Returns a text about unreadable files to append to the step's note, or "". Raises `PreconditionFailed` if a
    certificate expires too soon.
    """
    has_certificate = target.client_secret and not target.client_password_key
    files = [*target.unread_certificates, *([f"{CLIENT_DIRECTORY}/tls.crt"] if has_certificate else [])]
    command = ["/bin/sh", "-c", 'cat "$@"', "sh", *files]
    answer = await tools.cluster.execute(target.user_cluster, pod, CONTAINER, command, seconds=READ_SECONDS)
    try:
        found, missing = parse_certificates(answer.stdout), ""
    except ValueError:
        found, missing = [], f"there is no certificate in {', '.join(files)}"
    if why := expire_too_soon(found, target.certificates_needed_for, datetime.now(UTC)):
        raise PreconditionFailed(why)
    said = answer.stderr.strip()[-300:] or missing
    return f"; some certificates could not be read, so check their expiry yourself: {said}" if said else ""
