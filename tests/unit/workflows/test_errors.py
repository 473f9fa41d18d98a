"""The reason of a failed step, in place of Temporal's messages for timeouts."""

import pytest
from temporalio.exceptions import ApplicationError, TimeoutError, TimeoutType

from workflows.engine.errors import failure_of

BLOCKED = "0 of 1 pods gone; tenant/api-0 blocked: the disruption budget api needs 1 healthy pods"


def reason_of(error):
    return str(failure_of(error))


def time_out(kind, *heartbeat, cause=None):
    error = TimeoutError(f"activity {kind.name} timeout", type=kind, last_heartbeat_details=heartbeat)
    error.__cause__ = cause
    return error


@pytest.mark.parametrize("kind", [TimeoutType.START_TO_CLOSE, TimeoutType.SCHEDULE_TO_CLOSE])
@pytest.mark.parametrize(
    ("heartbeat", "reason"),
    [
        ([BLOCKED], f"the step ran out of time; its last report: {BLOCKED}"),
        (["drain_node"], "the step ran out of time"),
        ([], "the step ran out of time before it began; check that replace-etcd is running"),
    ],
)
def test_a_time_out_says_what_the_step_waited_for(kind, heartbeat, reason):
    assert reason_of(time_out(kind, *heartbeat)) == reason


def test_a_missing_heartbeat_is_blamed_on_the_process():
    assert reason_of(time_out(TimeoutType.HEARTBEAT, BLOCKED)).startswith("the step stopped reporting")


@pytest.mark.parametrize("earlier", list(TimeoutType))
@pytest.mark.parametrize("last", list(TimeoutType))
def test_no_time_out_is_reported_in_the_words_of_temporal(earlier, last):
    reason = reason_of(time_out(last, BLOCKED, cause=time_out(earlier, BLOCKED)))
    assert BLOCKED in reason
    assert "timeout" not in reason


def test_the_error_of_an_earlier_attempt_is_kept():
    error = time_out(TimeoutType.SCHEDULE_TO_CLOSE, cause=ApplicationError("the image cannot be pulled"))
    assert reason_of(error) == "the step ran out of time; the attempt before: the image cannot be pulled"


def test_timeout_inside_a_step_has_a_message():
    assert reason_of(ApplicationError("", type="TimeoutError")) == "an answer did not come in time"
