"""The reason of a failed step, in place of Temporal's messages for timeouts."""

import json

import pytest
from temporalio.exceptions import ApplicationError, TimeoutError, TimeoutType

from replace_etcd.models.commands import ours
from replace_etcd.models.failure import Failure
from replace_etcd.models.heartbeat import details_of
from replace_etcd.models.remedy import Remedy
from workflows.engine.errors import failure_of

BLOCKED = "0 of 1 pods gone; tenant/api-0 blocked: the disruption budget api needs 1 healthy pods"


def reason_of(error):
    return str(failure_of(error, "drain_node"))


def time_out(kind, *heartbeat, cause=None):
    error = TimeoutError(f"activity {kind.name} timeout", type=kind, last_heartbeat_details=heartbeat)
    error.__cause__ = cause
    return error


@pytest.mark.parametrize("kind", [TimeoutType.START_TO_CLOSE, TimeoutType.SCHEDULE_TO_CLOSE])
@pytest.mark.parametrize(
    ("heartbeat", "reason"),
    [
        ([BLOCKED], f"the step ran out of time; its last report: {BLOCKED}"),
        (["evicting"], "the step ran out of time; its last report: evicting"),
        (["drain_node"], "the step ran out of time"),
        ([], "the step ran out of time"),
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


def test_remedy_of_an_earlier_attempt_stays_a_remedy():
    earlier = Failure(
        cause="no pod", said="quota", findings=["no node"], remedies=[Remedy.of("raise the quota")]
    )
    attempt = ApplicationError(str(earlier), earlier.model_dump(mode="json"))
    assert failure_of(time_out(TimeoutType.SCHEDULE_TO_CLOSE, str(earlier), cause=attempt)) == Failure(
        cause="the step ran out of time",
        findings=["the attempt before: no pod: quota", "no node"],
        remedies=earlier.remedies,
        is_timeout=True,
    )


@pytest.mark.parametrize(
    "details",
    [[], [{"cause": "new", "remedies": [{"internal:advice": {"steps": [{"words": [{"kind": "new"}]}]}}]}]],
)
def test_message_without_readable_details_stays_one_statement(details):
    message = "it is full; it has 0 bytes; enlarge it: kubectl -n a edit pvc data; then wait"
    assert failure_of(ApplicationError(message, *details)) == Failure(cause=message)


def test_remedy_of_the_last_heartbeat_stays_a_remedy():
    report = Failure(cause="waiting for the pod", remedies=[Remedy.of("see why", ours("diagnose"))])
    failure = failure_of(time_out(TimeoutType.HEARTBEAT, *json.loads(json.dumps(details_of(report)))))
    assert (failure.findings, failure.remedies) == (["its last report: waiting for the pod"], report.remedies)
    assert failure.is_timeout
