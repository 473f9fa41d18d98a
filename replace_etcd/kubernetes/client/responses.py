"""Interprets the API server's responses: errors, a busy server, and evictions that a PodDisruptionBudget refuses.

The status code alone is ambiguous: 429 means either that a PDB refuses an eviction or that the server is too busy.
"""

import json
import re
from collections.abc import Mapping

from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.models.errors import (
    ClusterError,
    Conflict,
    ConnectionLost,
    Forbidden,
    Invalid,
    OutcomeUnknown,
    Unauthenticated,
)
from replace_etcd.runtime.passwords import without_passwords
from replace_etcd.runtime.shell_traces import without_usual_traces

WITH_VERSION = "resourceVersion should not be set on objects to be created"
MORE_THAN_ONE_PDB = "more than one PodDisruptionBudget"
BUDGET = "DisruptionBudget"
UNDECIDED = "is still being processed by the server"
LEAST_PAUSE_SECONDS = 1.0  # also if a busy server answers `Retry-After: 0`


def cluster_error(status: int, text: bytes, identity: str = "") -> ClusterError:
    """Convert an error response to an exception; for a 401, `identity` explains why the credentials were rejected."""
    try:
        answer = json.loads(text)
    except ValueError:
        answer = {}
    if not isinstance(answer, dict) or not answer:
        answer = {"message": text.decode(errors="replace").strip()[:500]}
    reason, message = str(answer.get("reason", "")), without_passwords(str(answer.get("message", "")))
    causes = [
        {name: without_passwords(str(value)) for name, value in cause.items()}
        for cause in (answer.get("details") or {}).get("causes") or []
    ]
    if status == 401:
        return Unauthenticated(status, "Unauthorized", identity or message, causes)
    if status == 403:
        return Forbidden(status, reason, message, causes)
    if status in (400, 422) or WITH_VERSION in message:
        return Invalid(status, reason, message, causes)
    if status == 409:
        return Conflict(status, reason, message, causes)
    return ClusterError(status, reason, message, causes)


def is_busy(status: int) -> bool:
    """Whether a response with this status describes the server or a proxy, and not the request."""
    return status == 429 or status >= 500


def is_about_budget(text: bytes) -> bool:
    """Whether a PodDisruptionBudget has refused an eviction, which has the status of a busy server."""
    return BUDGET.encode() in text


def retry_after(status: int, headers: Mapping[str, str], text: bytes) -> float | None:
    """Return the seconds to wait before a retry if the server is busy (API Priority and Fairness); otherwise None.

    A PodDisruptionBudget that refuses an eviction also causes a 429, sometimes with `Retry-After`. That response is a
    result, and is not retried here.
    """
    seconds = headers.get("Retry-After", "")
    if status != 429 or not seconds.isdecimal() or is_about_budget(text):
        return None
    return max(LEAST_PAUSE_SECONDS, float(seconds))


def refused_by_budget(error: ClusterError) -> bool:
    """Whether the eviction was refused by a PodDisruptionBudget, as opposed to by a busy server."""
    by_its_budget = error.status == 429 and any(cause.get("reason") == BUDGET for cause in error.causes)
    return by_its_budget or MORE_THAN_ONE_PDB in error.message


def is_undecided(error: ClusterError) -> bool:
    """Whether the eviction has to be requested again, because the pod or its PDB changed during the request.

    A crash-looping pod changes all the time, and gets this response although its PodDisruptionBudget allows the
    eviction (https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/registry/core/pod/storage/eviction.go).
    """
    return any(UNDECIDED in cause.get("message", "") for cause in error.causes)


def refusal_text(error: ClusterError) -> str:
    """Return the message of an error response, followed by its causes."""
    causes = "; ".join(cause.get("message", "") for cause in error.causes)
    return " ".join(part for part in (error.message, causes) if part)


def _is_missing(command: str, errors: str) -> bool:
    """Whether the program is missing. Only CRI-O gives an exit code for that, which is the runtime's own."""
    name = re.escape(command)
    by_crun = rf"executable file [`']{name}[`'] not found"
    by_runc = rf'exec: \\?"{name}\\?": (executable file not found|stat {name}: no such file)'
    return bool(re.search(f"{by_crun}|{by_runc}", errors))


def command_result(command: str, stderr: bytearray, status: bytearray) -> CommandResult:
    """Parse the Status that ends an exec. Without a Status, the command may still be running."""
    if not status:
        raise ConnectionLost(f"{command}: the connection closed before the command's exit status arrived")
    ended = json.loads(status)
    errors = without_passwords(without_usual_traces(stderr.decode(errors="replace")))
    if ended.get("status") == "Success":
        return CommandResult("", errors, 0)
    for cause in (ended.get("details") or {}).get("causes") or []:
        if cause.get("reason") == "ExitCode" and _is_missing(command, errors):
            raise OutcomeUnknown(f'"{command}": executable file not found', said=errors.strip()[-300:])
        if cause.get("reason") == "ExitCode":
            return CommandResult("", errors, int(cause["message"]))
    # A kubelet answers the same for a missing binary and for a runtime that failed in the middle of the command.
    raise OutcomeUnknown(
        f"{command} ended without an exit code, and may have run: {ended.get('message', 'no reason given')}"
    )
