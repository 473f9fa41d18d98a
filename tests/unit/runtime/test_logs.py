"""Every line of the log says what it belongs to."""

import io
import json
import logging

import pytest
from temporalio import activity
from temporalio.testing import ActivityEnvironment
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput

from replace_etcd.models.errors import NotYet
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.steps import StepResult
from replace_etcd.runtime import logs
from replace_etcd.runtime.defects import DEFECT
from tests.support.suite.log_lines import lines

__all__ = ["lines"]


class LastInterceptor(ActivityInboundInterceptor):
    """Stands for the activity at the end of the chain of interceptors."""

    def __init__(self, error: Exception | None = None) -> None:
        self._error = error

    async def execute_activity(self, input: ExecuteActivityInput) -> StepResult:
        logging.getLogger("a.package").warning("in the middle")
        if self._error:
            raise self._error
        return StepResult(note="three pods")


async def run(error: Exception | None = None) -> None:
    request = ReplacementRequest(user_cluster="user-cluster-1", failed_replica="kube-etcd-1")
    step = logs.StepLogs().intercept_activity(LastInterceptor(error))
    input = ExecuteActivityInput(fn=step.execute_activity, args=[request], executor=None, headers={})
    await ActivityEnvironment().run(step.execute_activity, input)


async def test_each_line_of_a_step_names_replica_user_cluster_and_attempt(lines: io.StringIO) -> None:
    await run()
    begins, library, done = [json.loads(line) for line in lines.getvalue().splitlines()]
    assert [begins["event"], library["event"], done["event"]] == ["step begins", "in the middle", "step done"]
    for line in (begins, library, done):
        assert (line["user_cluster"], line["replica"]) == ("user-cluster-1", "kube-etcd-1")
        assert {"workflow_id", "run_id", "activity", "attempt", "timestamp", "level"} <= line.keys()
    assert done["note"] == "three pods"


async def test_a_step_that_fails_says_why(lines: io.StringIO) -> None:
    with pytest.raises(ValueError, match="no such pod"):
        await run(ValueError("no such pod"))
    last = json.loads(lines.getvalue().splitlines()[-1])
    assert (last["event"], last["error"], last["error_type"]) == ("step failed", "no such pod", "ValueError")


async def fail_with(error: Exception) -> None:
    """Run a step that fails, and log the failure as Temporal's SDK does."""
    with pytest.raises(type(error)) as raised:
        await run(error)
    activity.logger.warning("Completing activity as failed", exc_info=raised.value)


async def test_an_expected_error_is_logged_once(lines: io.StringIO) -> None:
    await fail_with(NotYet("the survivors differ"))
    assert json.loads(lines.getvalue().splitlines()[-1])["event"] == "step failed"


async def test_a_defect_is_logged_with_its_places_and_without_a_traceback(lines: io.StringIO) -> None:
    await fail_with(KeyError("metadata"))
    _, _, failed, _ = map(json.loads, lines.getvalue().splitlines())
    assert (failed["exception"], failed["remedy"]) == ("KeyError: 'metadata'", DEFECT)
    assert failed["places"][0].endswith(" in execute_activity")
    assert "Traceback" not in lines.getvalue()


def test_a_terminal_gets_one_line_for_an_error(lines: io.StringIO) -> None:
    logs.configure("console", logging.StreamHandler(lines))
    try:
        int("two")
    except ValueError:
        logging.getLogger("a.package").exception("it failed")
    assert ("ValueError: invalid literal" in lines.getvalue(), "File " in lines.getvalue()) == (True, False)
    assert len(lines.getvalue().splitlines()) == 1


def test_a_log_that_cannot_be_written_is_reported_once(
    lines: io.StringIO, capsys: pytest.CaptureFixture[str]
) -> None:
    lines.close()
    for _ in range(2):
        logging.getLogger("a.package").warning("lost")
    (said,) = capsys.readouterr().err.splitlines()
    assert said.startswith("replace-etcd: a line was not logged: ValueError")
