"""Classifies the outcome of a command in a pod as ok, failed, not reachable or unknown, and keeps the error text.

A member that does not answer a request may have failed. A refused exec, a bad certificate or a wrong option proves
nothing about the member, and needs a different remedy. A member that denies a request is alive. No check may confuse
these cases.
"""

import json
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import StrEnum

from replace_etcd.models.errors import ClusterError, CommandFailed, NotStarted, ReplacementError

LONGEST = 500
HARMLESS = "unrecognized environment variable"
"""etcdctl 3.6 warns of ETCDCTL_API, which many charts set, and goes on."""
_DESCRIPTION = re.compile(r".*\bdesc = ", re.DOTALL)
_NOT_REACHED = re.compile(
    r"deadline exceeded|timed out|i/o timeout|connection refused|connection reset|no route to host"
    r"|network is unreachable|broken pipe|\bEOF\b|code = Unavailable|no leader"
)
_NOT_ASKED = re.compile(r"x509|tls:|handshake|certificate|no such host|server misbehaving")
_DENIED = re.compile(
    r"\b(?:etcdserver|auth): (?:permission denied|user name is empty|user (?:name )?not found|invalid auth token"
    r"|authentication failed|revision (?:of auth store|in header) is old)"
)
"""The errors of etcd's authentication. The prefix is `auth` where a release does not translate the error for gRPC."""
PASSWORD_REJECTED = "authentication failed, invalid user ID or password"  # noqa: S105 - an error
NO_PROGRAM = "executable file not found"
_NO_CONTAINER = re.compile(r"container not found|container is not running|is not created or running")


class OutcomeKind(StrEnum):
    """What the outcome of a command proves about the member that it was meant to query."""

    OK = "ok"
    FAILED = "failed"
    """`etcdctl` or the API server refused the command, or the member denied the request."""
    NOT_REACHABLE = "not reachable"
    """The request was sent, and got no answer; or the container is not running. A wrong port looks like this, too."""
    UNKNOWN = "unknown"
    """The command's result was not received, for example because the connection was lost."""


@dataclass(frozen=True)
class CommandOutcome[T]:
    """The outcome of one command: its value, or the error with the tool's own words."""

    value: T | None = None
    error: ReplacementError | None = None

    @property
    def kind(self) -> OutcomeKind:
        """What this outcome proves about the member."""
        return OutcomeKind.OK if self.error is None else kind_of(self.error)

    @property
    def is_denied(self) -> bool:
        """Whether the member answered by rejecting the identity of `etcdctl`."""
        return isinstance(self.error, CommandFailed) and bool(denial_in(str(self.error)))

    @property
    def has_no_container(self) -> bool:
        """Whether the kubelet has refused the exec because the container has ended."""
        return bool(_NO_CONTAINER.search(self.words))

    @property
    def words(self) -> str:
        """The error in the tool's own words, on one line; empty if the command succeeded."""
        return " ".join(str(self.error or "").split())


def denial_in(text: str) -> str:
    """Return etcd's error if the text shows that a member rejected the identity of `etcdctl`; otherwise ""."""
    found = _DENIED.search(text)
    return found[0] if found else ""


def kind_of(error: ReplacementError) -> OutcomeKind:
    """Classify an error by what it proves about the member that the command was meant to query."""
    text = str(error)
    if denial_in(text):  # the text may also describe a failed second attempt as root
        return OutcomeKind.FAILED
    if _NO_CONTAINER.search(text):
        return OutcomeKind.NOT_REACHABLE
    if isinstance(error, CommandFailed):
        is_unanswered = _NOT_REACHED.search(text) and not _NOT_ASKED.search(text)
        return OutcomeKind.NOT_REACHABLE if is_unanswered else OutcomeKind.FAILED
    refused = isinstance(error, NotStarted) or (isinstance(error, ClusterError) and 400 <= error.status < 500)
    return OutcomeKind.FAILED if refused else OutcomeKind.UNKNOWN


async def answer_of[T](ask: Callable[[], Awaitable[T]], *, tries: int = 1) -> CommandOutcome[T]:
    """Await `ask()`, and return its value or its error. Connection errors are retried, for at most `tries` calls."""
    while True:
        tries -= 1
        try:
            return CommandOutcome(value=await ask())
        except ReplacementError as error:
            if not tries or isinstance(error, NotStarted | CommandFailed) or _NO_CONTAINER.search(str(error)):
                return CommandOutcome(error=error)


def error_message(output: str) -> str:
    """Extract the error message from a tool's output, without the JSON of its log lines.

    `etcdctl` logs the real cause as a line of JSON, sometimes with a stack trace, and then prints only a timeout.
    """
    plain, causes = [], []
    for line in output.strip().splitlines():
        logged = _log_entry(line)
        if logged is None:
            plain.append(line.strip())
        elif (cause := _cause(logged)) and cause not in causes:
            causes.append(cause)
    said, cause = "\n".join(plain)[-LONGEST:], "; ".join(causes)[-LONGEST:]
    return f"{said}: {cause}" if said and cause not in said else said or cause


def _log_entry(line: str) -> dict[str, object] | None:
    try:
        entry = json.loads(line)
    except ValueError:
        return None
    return entry if isinstance(entry, dict) and "msg" in entry else None


def _cause(entry: dict[str, object]) -> str:
    if error := entry.get("error"):
        return _DESCRIPTION.sub("", str(error)).strip('"')
    if entry["msg"] == HARMLESS:
        return ""
    variable = entry.get("environment-variable")
    return f"{entry['msg']}: {variable}" if variable else str(entry["msg"])
