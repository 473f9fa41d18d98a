"""Gives Temporal one line for each error that a step has not expected.

The SDK would record the stack trace and every cause. Temporal keeps only 4 KiB of an error that is retried, and shows
"Failure exceeds size limit" in place of a larger one.
"""

from typing import Any

from temporalio.exceptions import ApplicationError, FailureError
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from replace_etcd.models.failure import Failure
from replace_etcd.runtime import defects


class ShortErrors(Interceptor):
    """A worker's interceptor. An error keeps its type, so the step is retried exactly as without the interceptor."""

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        """Shorten the error of each attempt of an activity."""
        return _Shortening(super().intercept_activity(next))


class _Shortening(ActivityInboundInterceptor):
    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        try:
            return await super().execute_activity(input)
        except FailureError:
            raise
        except Exception as error:
            kind = type(error).__name__
            if not defects.is_defect(error):
                unsaid = "an answer did not come in time" if isinstance(error, TimeoutError) else kind
                raise ApplicationError(defects.message_of(error) or unsaid, type=kind) from None
            failure = Failure(cause=defects.DEFECT, said=defects.evidence_of(error))
            raise ApplicationError(str(failure), failure.model_dump(mode="json"), type=kind) from None
