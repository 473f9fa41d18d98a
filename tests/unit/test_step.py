"""`@step` gives Temporal the type names that decide about retries, without any interceptor."""

import pytest
from temporalio.api.failure.v1 import Failure
from temporalio.converter import DataConverter
from temporalio.testing import ActivityEnvironment

from replace_etcd.errors import ALWAYS_FINAL, FINAL, Defect, EarlierChangesUnknown, Forbidden, NotYet
from replace_etcd.models.steps import RunReference, StepResult
from replace_etcd.step import options_of, step

RUN = RunReference(workflow_id="replace-etcd.a", run_id="1")


async def failure_of(error, *, only_reads=False):
    """What Temporal records for a step that raises this error."""

    @step(attempt=1, only_reads=only_reads)
    async def failing(input: RunReference) -> StepResult:
        raise error from TimeoutError()

    with pytest.raises((type(error), Defect)) as raised:
        await ActivityEnvironment().run(failing, RUN)
    failure = Failure()
    await DataConverter.default.encode_failure(raised.value, failure)
    return failure


@pytest.mark.parametrize(
    ("error", "type_name", "message"),
    [
        (NotYet("the survivors differ"), "NotYet", "the survivors differ"),
        (EarlierChangesUnknown("reset"), "MoreToPutBack", "reset"),
        (Forbidden(403, "Forbidden", "no"), "Forbidden", "403 Forbidden: no"),
    ],
)
async def test_an_expected_error_has_its_released_type_and_neither_stack_trace_nor_cause(
    error, type_name, message
):
    failure = await failure_of(error)
    assert (failure.application_failure_info.type, failure.message) == (type_name, message)
    assert "raise error" not in failure.stack_trace
    assert not failure.HasField("cause")


async def test_an_unexpected_error_keeps_its_stack_trace():
    failure = await failure_of(KeyError("metadata"))
    assert "raise error" in failure.stack_trace
    assert failure.HasField("cause")


@pytest.mark.parametrize(
    "error", [KeyError("spec"), IndexError(), TypeError(), AttributeError(), AssertionError()]
)
async def test_a_programming_error_in_a_step_that_only_reads_is_not_retried(error):
    failure = await failure_of(error, only_reads=True)
    assert failure.application_failure_info.type in set(FINAL) & set(ALWAYS_FINAL)
    assert f"defect of replace-etcd, please report it: {error!r} in failing, test_step.py:" in failure.message


async def test_a_timeout_in_a_step_that_only_reads_is_retried():
    assert (await failure_of(TimeoutError(), only_reads=True)).application_failure_info.type not in FINAL


@pytest.mark.parametrize("summary", ["cancel {workflow_id}", lambda input: f"cancel {input.workflow_id}"])
def test_the_summary_is_filled_from_the_input(summary):
    @step(summary, attempt=1)
    async def cancel(input: RunReference) -> StepResult:
        return StepResult()

    assert options_of(cancel).summary_of(RUN) == "cancel replace-etcd.a"
