"""The exceptions that interrupt a run, and the conversion of Temporal's errors into a `Failure`."""

from contextlib import suppress

from temporalio import workflow
from temporalio.exceptions import ActivityError, ApplicationError, TimeoutError, TimeoutType

with workflow.unsafe.imports_passed_through():
    from pydantic import ValidationError

    from replace_etcd.models import changed, heartbeat
    from replace_etcd.models.ending import reason_from
    from replace_etcd.models.failure import Failure

GIVES_UP = "this run changes nothing any more"


class Stopped(Exception):
    """Somebody has stopped the run while it could still be rolled back."""

    failure = Failure(cause="")


class Halted(Exception):
    """The run has nothing left to act on, so it neither rolls back nor holds. The message says why."""


class WasReset(Exception):
    """Somebody has reset the workflow, so the run's plan and its place in the procedure are void."""


class StepFailed(Exception):
    """A step has failed and is not retried. `kind` is the error's type, from `replace_etcd.models.errors`."""

    def __init__(self, name: str, kind: str, why: Failure | str) -> None:
        self.name = name
        self.kind = kind
        self.failure = changed(Failure.of(why), step=name)
        super().__init__(reason_from(self.failure))

    @property
    def lacks_earlier_changes(self) -> bool:
        """Whether the workflow was reset, so that this run may not know all changes that have to be rolled back."""
        # The type of the error `EarlierChangesUnknown`.
        return self.kind == "MoreToPutBack"

    @property
    def lost_lock(self) -> bool:
        """Whether another run or a later step owns the record, so that this run must not even compensate."""
        # `RemovalForgotten`: the record shows a member's removal, but a reset has discarded that step.
        return self.kind in ("LockLost", "RemovalForgotten")

    def explaining(self, consequence: str) -> Failure:
        """Return the failure with `consequence` as its prefix, in place of the step's name."""
        return changed(self.failure.prefixed(consequence), step="")


def failure_of(error: BaseException, step: str = "") -> Failure:
    """Return why a step has failed, from Temporal's `ActivityError`, or from its cause and the step's name."""
    if isinstance(error, ActivityError) and error.cause:
        return failure_of(error.cause, error.activity_type)
    if isinstance(error, TimeoutError):
        return _time_out(error, step)
    if isinstance(error, ApplicationError) and error.details:
        with suppress(ValidationError):  # not every error with details is ours
            return Failure.model_validate(error.details[0])
    message: str = getattr(error, "message", None) or ""
    if not message and isinstance(error, ApplicationError) and error.type == "TimeoutError":
        return Failure(cause="an answer did not come in time")
    return Failure(cause=message or str(error))


def _time_out(error: TimeoutError, step: str) -> Failure:
    """Describe a timeout, with the step's last heartbeat and its previous attempt's error, which may show why."""
    beat = heartbeat.heartbeat_in(error.last_heartbeat_details)
    earlier = failure_of(error.cause, step) if error.cause else None
    if error.type is TimeoutType.HEARTBEAT:
        cause = "the step stopped reporting: its process has ended, hangs or cannot reach Temporal"
    else:
        cause = "the step ran out of time"
    has_news = beat.text not in ("", step, str(earlier))  # at first, a step reports only its name
    last_report = (beat.failure or Failure(cause=beat.text)).prefixed("its last report")
    failure = Failure.of(Failure(cause=cause, is_timeout=True), last_report if has_news else "")
    if earlier is None or earlier == failure:
        return failure
    return Failure.of(failure, earlier.prefixed("the attempt before"))
