"""Reads in the utility Pod the certificates that could not be read in etcd's own image."""

from replace_etcd.kubernetes.cluster import ReadOnly
from replace_etcd.kubernetes.pods.utility_pod import CLIENT_DIRECTORY, CONTAINER
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.files import READ_SECONDS
from replace_etcd.observation.replica import now_of
from replace_etcd.runtime.certificates import expire_too_soon, parse_certificates
from replace_etcd.steps.toolbox import Toolbox


async def check_in_utility_pod(tools: Toolbox, target: ReplacementTarget, pod: str) -> str:
    """Check that the certificates which the preflight could not read stay valid.

    Returns a text about unreadable files to append to the step's note, or "". Raises `PreconditionFailed` if a
    certificate expires too soon.
    """
    has_certificate = target.client_secret and not target.client_password_key
    files = [*target.unread_certificates, *([f"{CLIENT_DIRECTORY}/tls.crt"] if has_certificate else [])]
    command = ReadOnly(["/bin/sh", "-c", 'cat "$@"', "sh", *files])
    answer = await tools.cluster.execute(target.user_cluster, pod, CONTAINER, command, seconds=READ_SECONDS)
    missing = ""
    try:
        found = parse_certificates(answer.stdout)
    except ValueError:
        found = []
        missing = f"there is no certificate in {', '.join(files)}"
    if why := expire_too_soon(found, target.certificates_needed_for, now_of(tools.cluster)):
        raise PreconditionFailed(why)
    said = answer.stderr.strip()[-300:] or missing
    return f"; some certificates could not be read, so check their expiry yourself: {said}" if said else ""
