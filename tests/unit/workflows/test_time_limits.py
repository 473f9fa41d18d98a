"""No time limit of Temporal interrupts a step that reads a database, and the retries of such a step still end."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from temporalio.testing import ActivityEnvironment

from replace_etcd.models.errors import NotYet
from replace_etcd.models.request import Limits
from replace_etcd.models.steps import StepResult
from replace_etcd.runs.step import MONTH, RequestLimit, step
from tests.support.scripted.declared import DECLARED
from tests.support.temporal.step_errors import error_for_temporal
from workflows.engine.activities import MAXIMUM_RETRY_INTERVAL, Timeouts, timeouts_of

HASH_OR_COMPARE = {
    *("preflight", "hold_failed_pod", "evict_failed_pod", "create_learner_pod", "create_utility_pod"),
    *("remove_member", "disarm_alarm_of_removed_member", "verify_replacement", "watch_failed_member"),
    *("plan_recovery", "examine_data", "examine_departed_data", "verify_recovery", "verify_added_members"),
}


@pytest.mark.parametrize(
    "name", sorted(HASH_OR_COMPARE | {name for name, options in DECLARED.items() if options.retry_for})
)
def test_only_the_retries_of_a_step_that_reads_data_are_limited(name):
    options = DECLARED[name]
    timeouts = timeouts_of(SimpleNamespace(step_options=options))
    assert (timeouts.start_to_close, timeouts.schedule_to_close) == (MONTH, None)
    assert timeouts.maximum_attempts * MAXIMUM_RETRY_INTERVAL > options.retry_for


def test_timeouts_follow_the_limits_of_the_request():
    @step(
        start_to_close_timeout=RequestLimit("drain"),
        schedule_to_close_timeout=RequestLimit("hold", plus=timedelta(minutes=10)),
    )
    async def waiting() -> StepResult: ...

    limits = Limits(drain=timedelta(minutes=7), hold=timedelta(hours=1))
    assert timeouts_of(waiting, limits) == Timeouts(timedelta(minutes=7), timedelta(minutes=70))


@pytest.mark.parametrize(("seconds", "is_last"), [(59, False), (61, True)])
async def test_attempt_that_begins_after_the_time_for_retries_is_the_last(seconds, is_last):
    @step(start_to_close_timeout=MONTH, retry_for=timedelta(minutes=1))
    async def failing() -> StepResult:
        raise NotYet("no leader")

    environment = ActivityEnvironment()
    later = environment.info.scheduled_time + timedelta(seconds=seconds)
    environment.info = replace(environment.info, current_attempt_scheduled_time=later)
    error = await error_for_temporal(failing, environment=environment)
    assert error.failure.application_failure_info.non_retryable is is_last
