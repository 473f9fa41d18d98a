"""What `@step` adds to an activity, and what Temporal records for the error of a step."""

from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta

import pytest
from temporalio.api.failure.v1 import Failure
from temporalio.common import RetryPolicy
from temporalio.converter import DataConverter
from temporalio.testing import ActivityEnvironment

from replace_etcd.models import failure as failures
from replace_etcd.models.commands import ours
from replace_etcd.models.errors import (
    ALWAYS_FINAL,
    FINAL,
    EarlierChangesUnknown,
    Forbidden,
    LockLost,
    NotYet,
)
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.steps import Fence, RunReference, StepInput, StepResult
from replace_etcd.runs.situations import remedy_to_diagnose
from replace_etcd.runs.step import options_of, step
from replace_etcd.runtime import defects
from replace_etcd.temporal.encryption import Encryption, KeyFile, data_converter
from tests.support.scripted.script import TARGET
from tests.support.temporal.encryption import line
from tests.support.temporal.step_errors import error_for_temporal
from workflows.engine import errors

RUN = RunReference(workflow_id="replace-etcd.a", run_id="1")


async def failure_of(error, *, only_reads=False, final=(), converter=DataConverter.default):
    """What Temporal records for a step that raises this error."""

    @step(start_to_close_timeout=timedelta(seconds=1), only_reads=only_reads)
    async def failing(input: RunReference) -> StepResult:
        raise error from TimeoutError()

    environment = ActivityEnvironment()
    environment.info = replace(environment.info, retry_policy=RetryPolicy(non_retryable_error_types=final))
    converted = await error_for_temporal(failing, RUN, environment=environment)
    failure = Failure()
    await converter.encode_failure(converted, failure)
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
    assert failure.stack_trace == ""
    assert not failure.HasField("cause")


async def test_a_caller_without_temporal_gets_the_error_itself_without_its_cause():
    error = NotYet("no pod")

    @step(start_to_close_timeout=timedelta(seconds=1))
    async def failing() -> StepResult:
        raise error from TimeoutError()

    with pytest.raises(NotYet) as raised:
        await ActivityEnvironment().run(failing)
    assert (raised.value, type(error), error.failure.cause, error.__cause__) == (
        error,
        NotYet,
        "no pod",
        None,
    )


async def test_a_worker_without_our_interceptor_also_records_the_released_types():
    recorded = Failure()
    await DataConverter.default.encode_failure(EarlierChangesUnknown("reset"), recorded)
    assert recorded.application_failure_info.type == "MoreToPutBack"


async def received_as(error, **options):
    recorded = await failure_of(error, **options)
    assert options or recorded.ByteSize() < 4096
    (detail,) = (await DataConverter.default.decode_failure(recorded)).details
    received = failures.Failure.model_validate(detail)
    assert recorded.message == str(received)
    return received


@pytest.mark.parametrize(("length", "options"), [(10, {}), (2_500, {"final": ["NotYet"]})])
async def test_parts_reach_the_workflow_unchanged_if_temporal_has_room_for_them(length, options):
    error = NotYet("no pod", said="x" * length, findings=["no node"], remedies=[remedy_to_diagnose("a")])
    sent = error.failure
    assert await received_as(error, **options) == sent


@pytest.mark.parametrize("filler", ["x", "\x01", "𝄞"])
async def test_words_of_the_tool_are_shortened_if_temporal_has_no_room_for_them(filler):
    said = f"begin{filler * 50_000}end"
    error = NotYet("no pod", said=said, findings=["no node"], remedies=[remedy_to_diagnose("a")])
    sent = error.failure
    received = await received_as(error)
    assert received.model_copy(update={"said": said}) == sent
    assert (received.said[:5], "…" in received.said, received.said[-3:]) == ("begin", True, "end")


async def test_last_findings_are_counted_if_temporal_has_no_room_for_them():
    findings = [f"pod-{number} is blocked" for number in range(500)]
    received = await received_as(NotYet("no drain", findings=findings, remedies=[remedy_to_diagnose("a")]))
    *kept, more = received.findings
    assert (kept, more) == (findings[: len(kept)], f"and {500 - len(kept)} more")
    assert (len(kept) > 20, received.remedies) == (True, [remedy_to_diagnose("a")])


async def test_command_without_room_is_left_out_and_never_cut():
    remedies = [remedy_to_diagnose("a"), Remedy.of("see", ours("status", "x" * 5_000))]
    received = await received_as(NotYet("no pod", remedies=remedies))
    assert (received.remedies, received.findings) == (
        remedies[:1],
        ["remedies that are too long to be shown: 1"],
    )


async def test_options_of_a_command_keep_their_order():
    command = ours("recover", user_cluster="a", source="etcd-0")
    recorded = await failure_of(NotYet("two histories", remedies=[Remedy.of("decide", command)]))
    (remedy,) = errors.failure_of(await DataConverter.default.decode_failure(recorded)).remedies
    assert [*map(str, remedy.command_values)] == ["replace-etcd recover --user-cluster a --source etcd-0"]


async def test_largest_error_that_is_retried_is_encrypted_and_still_fits(tmp_path):
    (tmp_path / "keys").write_text(line("2026"))
    converter = data_converter(Encryption(KeyFile(tmp_path / "keys")), encrypts=True)
    for length in range(1_500, 1_900, 10):
        recorded = await failure_of(NotYet("no pod", said="secret" + "x" * length), converter=converter)
        assert b"secret" not in recorded.SerializeToString()
        assert recorded.ByteSize() < 4096
        said = errors.failure_of(await converter.decode_failure(recorded)).said
        assert said.startswith("secret")
    assert "…" in said


async def test_a_defect_in_a_step_that_changes_something_is_retried():
    assert (await failure_of(KeyError("metadata"))).application_failure_info.type == "KeyError"


@pytest.mark.parametrize(
    "error", [KeyError("spec"), ValueError(), RuntimeError(), ExceptionGroup("two", [OSError(), TypeError()])]
)
async def test_a_defect_in_a_step_that_only_reads_is_not_retried(error):
    failure = await failure_of(error, only_reads=True)
    assert failure.application_failure_info.type in set(FINAL) & set(ALWAYS_FINAL)
    assert failure.message == defects.line_about(error)
    assert (failure.stack_trace, failure.HasField("cause")) == ("", False)


@pytest.mark.parametrize("error", [TimeoutError(), ConnectionResetError(), ExceptionGroup("one", [NotYet()])])
async def test_an_error_of_the_surroundings_in_a_step_that_only_reads_is_retried(error):
    assert (await failure_of(error, only_reads=True)).application_failure_info.type not in FINAL


async def test_a_step_that_fails_while_its_worker_stops_is_left_to_another_worker():
    @step(start_to_close_timeout=timedelta(seconds=1), only_reads=True)
    async def reading(input: RunReference) -> StepResult:
        raise RuntimeError("Session is closed")

    environment = ActivityEnvironment()
    environment.worker_shutdown()
    with pytest.raises(RuntimeError, match="is closed"):
        await environment.run(reading, RUN)


@pytest.mark.parametrize("summary", ["cancel {workflow_id}", lambda input: f"cancel {input.workflow_id}"])
def test_the_summary_is_filled_from_the_input(summary):
    @step(summary, start_to_close_timeout=timedelta(seconds=1))
    async def cancel(input: RunReference) -> StepResult:
        return StepResult()

    assert options_of(cancel).summary_of(RUN) == "cancel replace-etcd.a"


@pytest.mark.parametrize("run_id", ["before the reset", "this run"])
async def test_a_step_does_not_act_on_an_input_from_before_a_reset(run_id):
    acted = []

    @step(start_to_close_timeout=timedelta(seconds=1))
    async def changing(input: StepInput) -> StepResult:
        acted.append(input)
        return StepResult()

    environment = ActivityEnvironment()
    environment.info = replace(environment.info, workflow_id="w", workflow_run_id="this run")
    fence = Fence(workflow_id="w", first_run_id="first", run_id=run_id, generation=1, phase="draining")
    with nullcontext() if run_id == "this run" else pytest.raises(LockLost, match="was reset"):
        await environment.run(changing, StepInput(target=TARGET, fence=fence))
    assert bool(acted) is (run_id == "this run")
