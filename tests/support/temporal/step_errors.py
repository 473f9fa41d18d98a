"""Runs a step without a worker, but with the worker's conversion of its errors."""

import pytest
from temporalio.exceptions import FailureError
from temporalio.testing import ActivityEnvironment
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput

from replace_etcd.runs.step_errors import StepErrors


class _Calling(ActivityInboundInterceptor):
    async def execute_activity(self, input):
        return await input.fn(*input.args)


async def error_for_temporal(step, *arguments, environment=None):
    """Return the error that a worker gives to Temporal's SDK when this step fails."""
    converting = StepErrors().intercept_activity(_Calling(None))
    call = ExecuteActivityInput(step, arguments, executor=None, headers={})
    with pytest.raises(FailureError) as raised:
        await (environment or ActivityEnvironment()).run(converting.execute_activity, call)
    return raised.value
