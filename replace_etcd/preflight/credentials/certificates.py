"""Preflight: checks that etcd's certificates stay valid. Members with expired certificates appear to have failed.

If etcd's image has no `cat`, the utility Pod reads the certificates before the member is removed.
"""

from datetime import UTC, datetime, timedelta

from replace_etcd.errors import PreconditionFailed
from replace_etcd.kubernetes.pods.utility_pod import CLIENT_DIRECTORY, CONTAINER
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.files import READ_SECONDS
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.certificates import (
    RENEW,
    Certificate,
    expire_too_soon,
    parse_certificates,
    time_left,
)
from replace_etcd.toolbox import Toolbox

MINIMUM_VALIDITY = timedelta(hours=24)


def check_certificates(state: PreflightState, observed: Observation) -> None:
    """Refuse if a certificate could expire before the replacement ends, including the longest permitted hold."""
    read = observed.certificates_in_pods
    paths = ", ".join(read.paths)
    _report_expiry(state, read.found)
    if not paths:
        signs = observed.etcdctl is not None and observed.etcdctl.skips_verification
        why = "etcd signs its own" if signs else "etcd serves without TLS"
        state.findings.ok("certificates", f"no certificates are needed, because {why}")
    elif state.unread_certificates:
        evidence = (
            "etcd's image has no cat; the utility Pod reads these certificates before the member is removed"
        )
        state.findings.ok("certificates", f"{evidence}: {paths}")
    elif read.errors or not read.found:
        evidence = "; ".join(read.errors) or "the certificates could not be read in any pod"
        way_out = f"check that these certificates stay valid during the replacement: {paths}"
        state.findings.warn("certificates that could not be read", evidence, way_out)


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


async def check_in_utility_pod(tools: Toolbox, target: ReplacementTarget, pod: str) -> str:
    """A trial: read in the utility Pod the certificates that could not be read in etcd's own image.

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
