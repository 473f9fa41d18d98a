"""How a step ends a replacement's way forward: a stop, or a failure that no retry mends."""

from temporalio.exceptions import ApplicationError, TimeoutError, TimeoutType


class Stopped(Exception):
    """Somebody asked for a stop while there was a way back."""


class StepFailed(Exception):
    """A step failed for good."""

    def __init__(self, name: str, kind: str, why: str) -> None:
        super().__init__(f"{name}: {why}")
        self.name = name
        self.kind = kind
        self.why = why

    @property
    def forgets_the_removal(self) -> bool:
        """Whether this run was reset to before a removal that has happened."""
        return self.kind == "RemovalForgotten"

    @property
    def lacks_the_volume(self) -> bool:
        """Whether the utility Pod is gone, or another pod has taken the volume that it was to empty."""
        return self.kind in ("UtilityPodGone", "VolumeTaken")

    @property
    def lacks_earlier_changes(self) -> bool:
        """Whether this run was reset, and may not know of everything that is to be put back."""
        return self.kind == "MoreToPutBack"

    @property
    def lost_lock(self) -> bool:
        """Whether another order has the record, so that this run must not even compensate."""
        return self.kind in ("LockLost", "RemovalForgotten")


def reason_of(error: BaseException) -> str:
    """Return why a step failed.

    Temporal's words for a time-out tell nobody what to do. What the step waited for does, and why an earlier attempt
    had failed.
    """
    if not isinstance(error, TimeoutError):
        message: str = getattr(error, "message", None) or ""
        if not message and isinstance(error, ApplicationError) and error.type == "TimeoutError":
            return "an answer did not come in time"
        return message or str(error)
    reason = _time_out(error)
    earlier = reason_of(error.cause) if error.cause else reason
    return reason if earlier == reason else f"{reason}; the attempt before: {earlier}"


def _time_out(error: TimeoutError) -> str:
    report = str(error.last_heartbeat_details[-1]) if error.last_heartbeat_details else ""
    if " " not in report:  # before a step reports anything, its heartbeat is its name
        report = report and f"waiting to {report.replace('_', ' ')}"
    last = f"; its last report: {report}" if report else ""
    if error.type is TimeoutType.HEARTBEAT:
        return f"the worker stopped reporting, so it has ended, hangs or cannot reach Temporal{last}"
    if report or error.cause:
        return f"the step ran out of time{last}"
    return "the step ran out of time while it waited for a worker: check that one runs"
