"""The transient errors of Temporal, after which the same request is retried."""

from temporalio.service import RPCStatusCode

TRANSIENT_STATUSES = (
    RPCStatusCode.CANCELLED,  # the SDK's own time limit
    RPCStatusCode.DEADLINE_EXCEEDED,
    RPCStatusCode.RESOURCE_EXHAUSTED,
    RPCStatusCode.UNAVAILABLE,
    RPCStatusCode.UNKNOWN,  # a connection that broke
)
