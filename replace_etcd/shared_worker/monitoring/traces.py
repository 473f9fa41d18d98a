"""Sends a trace of each replacement to an OpenTelemetry collector: one span for each attempt at a step.

The trace id is the run id. So the attempts of all workers belong to one trace, even after a restart, and the workflow
needs no tracing code. OpenTelemetry's own environment variables configure the collector's address and the sampling.
"""

import os
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from uuid import UUID

from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.id_generator import RandomIdGenerator
from opentelemetry.trace import Tracer
from requests import Session
from requests.adapters import HTTPAdapter
from temporalio import activity
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from replace_etcd.runtime.sessions import verifying_like_go

CREDENTIAL_PROVIDERS = (
    "OTEL_PYTHON_EXPORTER_OTLP_HTTP_CREDENTIAL_PROVIDER",
    "OTEL_PYTHON_EXPORTER_OTLP_HTTP_TRACES_CREDENTIAL_PROVIDER",
)


@contextmanager
def sending_traces() -> Iterator[list[Interceptor]]:
    """Yield the worker's tracing interceptor, and flush the remaining spans at the end."""
    resource = Resource.create({"service.name": "replace-etcd"}).merge(OTELResourceDetector().detect())
    provider = TracerProvider(id_generator=_RunIds(), resource=resource)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(session=_session())))
    try:
        yield [StepTraces(provider.get_tracer("replace-etcd"))]
    finally:
        provider.shutdown()


def _session() -> Session | None:
    """Return the exporter's HTTP session; None if a credential plug-in is configured, which ours would override."""
    if any(os.environ.get(name) for name in CREDENTIAL_PROVIDERS):
        return None
    session = Session()
    session.mount("https://", _VerifyingLikeGo())
    return session


class _VerifyingLikeGo(HTTPAdapter):
    """Verifies certificates as Go does. `requests` adds the authorities that the exporter's variables name."""

    def __init__(self) -> None:
        super().__init__()
        self._context = verifying_like_go(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    def build_connection_pool_key_attributes(self, *arguments: Any, **options: Any) -> Any:
        host, pool = super().build_connection_pool_key_attributes(*arguments, **options)
        return host, {**pool, "ssl_context": self._context}


class _RunIds(RandomIdGenerator):
    def generate_trace_id(self) -> int:
        return UUID(activity.info().workflow_run_id).int


class StepTraces(Interceptor):
    """A worker's interceptor that traces each attempt at a step."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        """Give each attempt of an activity its own span."""
        return _TracedStep(next, self._tracer)


class _TracedStep(ActivityInboundInterceptor):
    def __init__(self, next: ActivityInboundInterceptor, tracer: Tracer) -> None:
        super().__init__(next)
        self._tracer = tracer

    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        info = activity.info()
        about: dict[str, str | int] = {"workflow_id": info.workflow_id or "", "attempt": info.attempt}
        with self._tracer.start_as_current_span(info.activity_type, attributes=about):
            return await super().execute_activity(input)
