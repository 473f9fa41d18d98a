"""What the API server's answers mean: refusals as errors, a busy server, an eviction that a budget refuses.

A status alone does not tell: a 429 is a budget that refuses an eviction, or a server that is too busy.
"""

import json
from collections.abc import Mapping

from replace_etcd.cluster import CommandResult
from replace_etcd.errors import (
    ClusterError,
    Conflict,
    ConnectionLost,
    Forbidden,
    Invalid,
    OutcomeUnknown,
    Unauthenticated,
)

WITH_VERSION = "resourceVersion should not be set on objects to be created"
MORE_THAN_ONE_PDB = "more than one PodDisruptionBudget"
BUDGET = "DisruptionBudget"
UNDECIDED = "is still being processed by the server"
LEAST_PAUSE_SECONDS = 1.0  # also if a busy server answers `Retry-After: 0`


def cluster_error(status: int, text: bytes, identity: str = "") -> ClusterError:
    """Return the refusal as an error; `identity` says why the server does not accept the worker, after a 401."""
    try:
        answer = json.loads(text)
    except ValueError:
        answer = {}
    if not isinstance(answer, dict) or not answer:
        answer = {"message": text.decode(errors="replace").strip()[:500]}
    reason, message = str(answer.get("reason", "")), str(answer.get("message", ""))
    causes = (answer.get("details") or {}).get("causes") or []
    if status == 401:
        return Unauthenticated(status, "Unauthorized", identity or message, causes)
    if status == 403:
        return Forbidden(status, reason, message, causes)
    if status in (400, 422) or WITH_VERSION in message:
        return Invalid(status, reason, message, causes)
    if status == 409:
        return Conflict(status, reason, message, causes)
    return ClusterError(status, reason, message, causes)


def retry_after(status: int, headers: Mapping[str, str], text: bytes) -> float | None:
    """Return after how many seconds a busy server (priority and fairness) wants the request again; None if it is not.

    A budget that refuses an eviction also answers 429, sometimes with `Retry-After`: that is the answer.
    """
    seconds = headers.get("Retry-After", "")
    if status != 429 or not seconds.isdecimal() or BUDGET.encode() in text:
        return None
    return max(LEAST_PAUSE_SECONDS, float(seconds))


def refused_by_budget(error: ClusterError) -> bool:
    """Whether a budget refused the eviction, and not a server that is too busy."""
    by_its_budget = error.status == 429 and any(cause.get("reason") == BUDGET for cause in error.causes)
    return by_its_budget or MORE_THAN_ONE_PDB in error.message


def is_undecided(error: ClusterError) -> bool:
    """Whether the eviction has to be requested again, because the pod or its budget changed during the request.

    A pod that keeps crashing changes all the time, and gets this answer although its budget allows the eviction
    (https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/registry/core/pod/storage/eviction.go).
    """
    return any(UNDECIDED in cause.get("message", "") for cause in error.causes)


def refusal_text(error: ClusterError) -> str:
    """Return the message of a refusal with its causes."""
    causes = "; ".join(cause.get("message", "") for cause in error.causes)
    return " ".join(part for part in (error.message, causes) if part)


def command_result(command: str, stderr: bytearray, status: bytearray) -> CommandResult:
    """Read the Status that ends a command; without one, the command may still be running."""
    if not status:
        raise ConnectionLost(f"{command}: the connection closed before the command's exit status arrived")
    ended, errors = json.loads(status), stderr.decode(errors="replace")
    if ended.get("status") == "Success":
        return CommandResult("", errors, 0)
    for cause in (ended.get("details") or {}).get("causes") or []:
        if cause.get("reason") == "ExitCode":
            return CommandResult("", errors, int(cause["message"]))
    # A kubelet answers the same for a missing binary and for a runtime that failed in the middle of the command.
    raise OutcomeUnknown(
        f"{command} ended without an exit code, and may have run: {ended.get('message', 'no reason given')}"
    )
