"""Errors that say two things: whether a retry can help, and whether the outcome is known.

Temporal retries an activity unless the error's type is in the policy's `non_retryable_error_types`. The type is the
class name, so the classes below *are* the retry decision: `FINAL` lists those that no retry can fix, for steps before
the point of no return (docs/contract.md, Stop and resume, 6).
"""

from typing import ClassVar


class ReplacementError(Exception):
    """Base of every error that replace-etcd raises itself."""

    type_name: ClassVar[str]
    """Its type in Temporal's histories; a class that was renamed keeps its released type."""

    def __init_subclass__(cls, released_as: str = "", **kwargs: object) -> None:
        super().__init_subclass__(**kwargs)
        cls.type_name = released_as or cls.__name__


class ClusterError(ReplacementError):
    """The API server answered with an error; a retry may help (5xx, 429, 409)."""

    def __init__(
        self, status: int, reason: str, message: str, causes: list[dict[str, str]] | None = None
    ) -> None:
        super().__init__(f"{status} {reason}: {message}")
        self.status = status
        self.reason = reason
        self.message = message
        self.causes = causes or []


class Conflict(ClusterError):
    """409: the object has another uid or version than the request named."""


class Forbidden(ClusterError):
    """403: the worker's identity lacks a right."""


class Unauthenticated(ClusterError):
    """401: the API server does not accept the worker's identity; it can be renewed, so this is retried."""


class Invalid(ClusterError):
    """400 or 422, or a request that no server version accepts: a defect, or a value that is refused."""


class Unreachable(ReplacementError):
    """No answer came; whether a change was made is unknown until somebody checks."""


class OutcomeUnknown(ReplacementError):
    """A command was started and its end was not seen; it may still run."""


class ConnectionLost(OutcomeUnknown, released_as="CutOff"):
    """The connection broke before the command's exit code came; one that only reads may be run again."""


class NotStarted(ReplacementError):
    """A command certainly never started: it was refused before."""


class NotSent(NotStarted):
    """A command did not start because of this worker: its rate limit, or its credentials; a retry may help."""


class CommandFailed(ReplacementError):
    """A command in a container ended with an exit code that is not 0."""

    def __init__(self, command: str, exit_code: int, output: str) -> None:
        super().__init__(f"{command} ended with exit code {exit_code}: {output.strip()[-500:]}")
        self.exit_code = exit_code
        self.output = output


class NotYet(ReplacementError):
    """What a step waits for has not happened yet; nothing is wrong."""


class PreconditionFailed(ReplacementError, released_as="Moved"):
    """Something is not as the plan has it, so that going on could do harm."""


class RecordGone(PreconditionFailed):
    """Somebody deleted the record: after the removal the next attempt writes it again, before it the run rolls back."""


class NodeGone(PreconditionFailed):
    """The node of the plan was deleted, or is another one of its name."""


class Recovered(PreconditionFailed):
    """The failed member answers again, so there is nothing to replace."""


class LockLost(ReplacementError):
    """Another attempt or run has the record: this one must not change anything."""


class NoProgress(ReplacementError):
    """What a step waits for has made no progress for too long: people decide."""


class CannotStart(NoProgress, released_as="NoProgress"):
    """The diagnosis of the new member shows that waiting cannot help: people decide at once."""


class NewMemberDiffers(ReplacementError):
    """The new member serves other data than the survivors; only people may remove a voter that serves."""


class RemovalForgotten(LockLost):
    """The run was reset to a point before the removal, which the record knows of: the state has to be read again."""


class EarlierChangesUnknown(ReplacementError, released_as="MoreToPutBack"):
    """An earlier run may have changed more than this one knows: the record is read before anything is restored."""


class UtilityPodGone(ReplacementError):
    """Somebody deleted the utility Pod, which is needed to wipe the volume: another one has to be created."""


class VolumeTaken(ReplacementError):
    """A pod that nobody deletes uses the volume that is to be wiped: it has to be evicted again."""


class DrainBlocked(ReplacementError):
    """The node has pods that the drain may not evict."""


class SnapshotDamaged(ReplacementError):
    """A snapshot is incomplete or fails its check; another one, of another survivor, may be good."""


class SnapshotRefused(ReplacementError):
    """No snapshot can be taken or kept; nothing was removed."""


class RemovalDidNotStart(ReplacementError):
    """The member was not removed, and no command to remove it was started."""


FINAL = [
    error.type_name
    for error in (
        *(Forbidden, Invalid, PreconditionFailed, RecordGone, Recovered, LockLost, RemovalForgotten),
        *(DrainBlocked, SnapshotRefused, RemovalDidNotStart),
    )
]
# These end even compensations and steps after the removal.
LATE = [
    error.type_name
    for error in (
        *(LockLost, RemovalForgotten),  # another run has the record, so this one may not act
        *(NoProgress, NewMemberDiffers),  # people decide
        *(UtilityPodGone, VolumeTaken),  # the volume has to be freed again
        EarlierChangesUnknown,  # the record has to be read first
    )
]
