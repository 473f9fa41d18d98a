"""The two exceptions that interrupt a run: a requested stop, and a step that has failed after all retries."""

from temporalio.exceptions import ApplicationError, TimeoutError, TimeoutType

GIVES_UP = "this run changes nothing any more"


class Stopped(Exception):
    """Somebody has stopped the run while it could still be rolled back."""


class StepFailed(Exception):
    """A step has failed and is not retried. `kind` is the error's type, from `replace_etcd.errors`."""

    def __init__(self, name: str, kind: str, why: str) -> None:
        super().__init__(f"{name}: {why}")
        self.name = name
        self.kind = kind
        self.why = why

    @property
    def lacks_earlier_changes(self) -> bool:
        """Whether the workflow was reset, so that this run may not know all changes that have to be rolled back."""
        return self.kind == "MoreToPutBack"

    @property
    def lost_lock(self) -> bool:
        """Whether another run or a later step holds the record, so that this run must not even compensate."""
        return self.kind in ("LockLost", "RemovalForgotten")


def reason_of(error: BaseException) -> str:
    """Return why a step failed.

    Temporal's message for a timeout does not say what to do. So a timeout is described by the step's last progress
    report, and by the error of the previous attempt.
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
    last = f"; its last report: {report}" if " " in report else ""  # at first, a step reports only its name
    if error.type is TimeoutType.HEARTBEAT:
        return f"the step stopped reporting: its process has ended, hangs or cannot reach Temporal{last}"
    if report or error.cause:
        return f"the step ran out of time{last}"
    return "the step ran out of time before it began: check that replace-etcd is running"
