"""Preflight: when etcd's certificates expire, read from the files that its members use.

Members with expired certificates refuse each other, which looks like failed members. So the files are read in every pod
that answers, together with the members' own status. Private keys are not read. Where etcd's image has no `cat`, the
utility Pod reads them, before anything is removed.
"""

from datetime import UTC, datetime, timedelta

from replace_etcd.cluster import Object
from replace_etcd.errors import NotSent, PreconditionFailed, ReplacementError
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.kubernetes.pods.utility_pod import CLIENT_DIRECTORY, CONTAINER
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.kubernetes.shapes.pod_template import option
from replace_etcd.models.plan import EtcdctlAccess, ReplacementTarget
from replace_etcd.models.request import ReplacementRequest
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

AT_LEAST = timedelta(hours=24)
READ_SECONDS = 10.0
NO_PROGRAM = "executable file not found"
OPTIONS = ("cert-file", "peer-cert-file", "client-cert-file", "trusted-ca-file", "peer-trusted-ca-file")


async def check_certificates(state: PreflightState) -> None:
    """No certificate may expire before the end of the replacement, a hold included."""
    access = state.etcdctl or documented_access(state.tools.settings)
    paths = certificate_files(state.etcd_container, access)
    if not paths:
        state.findings.ok("certificates", "none, because etcd serves without TLS")
        return
    running = [name for name, pod in state.pods.items() if container_runs(pod, state.container)]
    answers = await gather(*(_cat(state, pod, paths) for pod in running))
    found = sorted(
        {one for certificates, _ in answers for one in certificates}, key=lambda one: one.not_after
    )
    complaints = sorted({complaint for _, complaint in answers if complaint})
    _judge(state, found)
    if not found and any(NO_PROGRAM in complaint for complaint in complaints):
        state.unread_certificates = paths
        evidence = "etcd's image has no cat; the utility Pod reads them before the member is removed"
        state.findings.ok("certificates", f"{evidence}: {', '.join(paths)}")
    elif complaints or not found:
        evidence = "; ".join(complaints) or "could not be read in any pod"
        way_out = f"check that they stay valid during the replacement: {', '.join(paths)}"
        state.findings.warn("certificates that could not be read", evidence, way_out)


def _judge(state: PreflightState, found: list[Certificate]) -> None:
    now = datetime.now(UTC)
    needed = needed_for(state.request)
    listed = ", ".join(f"{one.subject} {time_left(one, now)}" for one in found)
    if any(one.not_after <= now for one in found):
        evidence = f"{listed}; members with expired certificates refuse each other and look failed"
        state.findings.refuse("certificates", evidence, f"{RENEW}, then check which members still fail")
    elif any(one.not_after - now < needed for one in found):
        evidence = (
            f"{listed}; they must be valid for {needed}, because the replacement may be on hold that long"
        )
        state.findings.refuse("certificates", evidence, f"{RENEW}, or shorten limits.hold")
    elif found:
        state.findings.ok("certificates", listed)


def needed_for(request: ReplacementRequest) -> timedelta:
    """Return for how long the certificates have to be valid."""
    return max(AT_LEAST, request.limits.hold)


def certificate_files(container: Object, access: EtcdctlAccess) -> list[str]:
    """Return the files that etcd and `etcdctl` use, each once."""
    named = [path for name in OPTIONS if (path := option(container, name)) is not None]
    return list(dict.fromkeys([*named, *(file for file in (access.cert, access.cacert) if file)]))


async def _cat(state: PreflightState, pod: str, paths: list[str]) -> tuple[list[Certificate], str]:
    """Return a pod's certificates, and its errors; nothing if the pod does not run.

    All pods are asked, because a renewed Secret reaches them one after the other.
    """
    try:
        answer = await state.tools.cluster.execute(
            state.namespace, pod, state.container, ["cat", *paths], seconds=READ_SECONDS
        )
        return parse_certificates(answer.stdout), answer.stderr.strip()[-300:]
    except NotSent:  # the reason is this worker's rate limit, not the pod
        raise
    except (ReplacementError, ValueError) as error:
        return [], str(error) if NO_PROGRAM in str(error) else ""


async def check_in_utility_pod(tools: Toolbox, target: ReplacementTarget, pod: str) -> str:
    """Read what etcd's own image cannot show; return what to add to the step's note about files that are not readable.

    `PreconditionFailed` if a certificate expires too soon.
    """
    has_certificate = target.client_secret and not target.client_password_key
    files = [*target.unread_certificates, *([f"{CLIENT_DIRECTORY}/tls.crt"] if has_certificate else [])]
    command = ["/bin/sh", "-c", 'cat "$@"', "sh", *files]
    answer = await tools.cluster.execute(target.user_cluster, pod, CONTAINER, command, seconds=READ_SECONDS)
    try:
        found, missing = parse_certificates(answer.stdout), ""
    except ValueError:
        found, missing = [], f"there is none in {', '.join(files)}"
    if why := expire_too_soon(found, target.certificates_needed_for, datetime.now(UTC)):
        raise PreconditionFailed(why)
    said = answer.stderr.strip()[-300:] or missing
    return (
        f"; check yourself how long the certificates are valid that could not be read: {said}" if said else ""
    )
