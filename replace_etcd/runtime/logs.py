"""Logging as JSON lines, or with colours on a terminal.

Every line of a step has the workflow id, run id, activity, attempt, user cluster, replica and incident. Workflows and
activities use `workflow.logger` and `activity.logger`; structlog formats all lines. An error takes one line, too.

A log collector rejects a line that is not JSON. So `start` also routes to the log what would bypass it: warnings,
uncaught errors and text that a library prints. `SDK_LOGGING` does the same for the native core of Temporal's SDK.
"""

import functools
import io
import logging
import sys
import threading
from contextvars import ContextVar
from types import TracebackType
from typing import Any

import structlog
from pydantic_settings import BaseSettings, SettingsConfigDict
from structlog.typing import EventDict, Processor
from temporalio import activity, workflow
from temporalio.converter import PayloadConverter
from temporalio.exceptions import FailureError
from temporalio.runtime import LogForwardingConfig, LoggingConfig, Runtime, TelemetryConfig
from temporalio.worker import (
    ActivityInboundInterceptor,
    ExecuteActivityInput,
    ExecuteWorkflowInput,
    Interceptor,
    StartActivityInput,
    WorkflowInboundInterceptor,
    WorkflowInterceptorClassInput,
    WorkflowOutboundInterceptor,
)

from replace_etcd.models.errors import Defect, ReplacementError
from replace_etcd.runtime import defects
from replace_etcd.runtime.control_characters import escaped

FROM_TEMPORAL = {
    "workflow_id": "workflow_id",
    "workflow_run_id": "run_id",
    "run_id": "run_id",
    "activity_type": "activity",
    "attempt": "attempt",
}
SDK_LOGGING = LoggingConfig(
    filter=LoggingConfig.default.filter,
    forwarding=LogForwardingConfig(
        logging.getLogger("temporalio"), prepend_target_on_message=False, append_log_fields_to_message=False
    ),
)
"""For every `Runtime`. Without it, the SDK's core writes coloured text directly to the process's output."""

INCIDENT = "incident"
"""The header that passes the incident from a workflow to a step."""
LONGEST_INCIDENT = 200

_IS_PRINTING = ContextVar("is_printing", default=False)


class _Format(BaseSettings):
    """The log format by itself, which is needed to report that another setting is invalid."""

    model_config = SettingsConfigDict(env_prefix="REPLACE_ETCD_")

    log_format: str = "auto"


def start() -> None:
    """Set up logging for a server process, before the process does anything that can fail."""
    log_format = _Format().log_format
    configure(log_format)
    if not _is_json(log_format):
        return
    logging.captureWarnings(True)
    sys.excepthook = _log_uncaught
    threading.excepthook = lambda e: _log_uncaught(e.exc_type, e.exc_value, e.exc_traceback)
    sys.unraisablehook = lambda e: _log_uncaught(e.exc_type, e.exc_value, e.exc_traceback)
    sys.stdout, sys.stderr = _PrintedText("stdout", logging.INFO), _PrintedText("stderr", logging.WARNING)


def writes_json() -> bool:
    """Whether `start` has limited this process's output to JSON."""
    return isinstance(sys.stderr, _PrintedText)


def temporal_runtime() -> Runtime:
    """Return a runtime for Temporal's client whose lines go to this log."""
    return Runtime(telemetry=TelemetryConfig(logging=SDK_LOGGING))


def configure(log_format: str, handler: logging.Handler | None = None) -> None:
    """Use one format for every log line of the process, including the lines of libraries; by default on stderr."""
    shared: list[Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.stdlib.ExtraAdder(),
        _flatten_temporal_fields,
        _unpack_library_fields,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        _describe_error,
    ]
    rendering: list[Processor] = (
        [structlog.processors.JSONRenderer()]
        if _is_json(log_format)
        else [_escape_texts, structlog.dev.ConsoleRenderer()]
    )
    handler = handler or logging.StreamHandler(sys.stderr)
    processors = [structlog.stdlib.ProcessorFormatter.remove_processors_meta, *rendering]
    handler.setFormatter(structlog.stdlib.ProcessorFormatter(foreign_pre_chain=shared, processors=processors))
    handler.handleError = _report_lost_line  # type: ignore[method-assign]
    root = logging.getLogger()
    root.handlers = [handler]
    root.setLevel(logging.INFO)
    logging.getLogger("alembic").setLevel(logging.WARNING)  # it logs each of its plugins, and each connection
    activity.logger.base_logger.addFilter(_is_not_logged_yet)
    structlog.configure(
        processors=[*shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        logger_factory=structlog.stdlib.LoggerFactory(),
        cache_logger_on_first_use=True,
    )


def _is_json(log_format: str) -> bool:
    return log_format == "json" or (log_format == "auto" and not sys.stderr.isatty())


def _describe_error(_logger: Any, _method: str, event: EventDict) -> EventDict:
    """Replace a traceback with the error's summary and its places in the code. For a bug, say how to report it."""
    given = event.pop("exc_info", None)
    # `exc_info` is True for the current exception, a tuple as from `sys.exc_info()`, or the exception itself.
    error = sys.exception() if given is True else given[1] if isinstance(given, tuple) else given
    if isinstance(error, BaseException):
        event["exception"], event["places"] = defects.summary_of(error), defects.places_of(error)
        if defects.is_defect(error):
            event["remedy"] = defects.DEFECT
    return event


def _report_lost_line(record: logging.LogRecord) -> None:  # noqa: ARG001 - as in `logging.Handler`
    """Say once why logging fails, as on a full disk. Python's default would print a traceback for each lost line."""
    if error := sys.exception():
        _print_once(f"replace-etcd: a line was not logged: {defects.summary_of(error)}")


@functools.lru_cache(maxsize=100)
def _print_once(line: str) -> None:
    sys.stderr.write(f"{line}\n")


def _log_uncaught(
    kind: type[BaseException], error: BaseException | None, trace: TracebackType | None
) -> None:
    if not issubclass(kind, SystemExit):  # which ends a thread without an error
        structlog.get_logger().error("uncaught error", exc_info=(kind, error, trace))


class _PrintedText(io.TextIOBase):
    """Replaces a standard stream, and logs each line that is written to it."""

    encoding = "utf-8"

    def __init__(self, stream: str, level: int) -> None:
        self._stream, self._level = stream, level
        self._unfinished = ""
        self._lock = threading.RLock()

    def writable(self) -> bool:
        return True

    def write(self, text: str) -> int:
        with self._lock:
            *lines, self._unfinished = (self._unfinished + text).split("\n")
        for line in lines:
            self._log(line)
        return len(text)

    def flush(self) -> None:
        self.write("\n")

    def _log(self, line: str) -> None:
        # A handler that cannot write reports its failure to this stream, which must not call the handler again.
        if not line.strip() or _IS_PRINTING.get():
            return
        token = _IS_PRINTING.set(True)
        try:
            logging.getLogger(self._stream).log(self._level, "%s", line, extra={"stream": self._stream})
        finally:
            _IS_PRINTING.reset(token)


class StepLogs(Interceptor):
    """A worker's interceptor that logs the beginning and the end of each step."""

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        """Log the beginning and the end of each attempt of an activity."""
        return _StepLog(super().intercept_activity(next))

    def workflow_interceptor_class(
        self,
        input: WorkflowInterceptorClassInput,  # noqa: ARG002 - the SDK names it
    ) -> type[WorkflowInboundInterceptor]:
        """Put the incident of a run into the lines of its workflow and of its steps."""
        return _IncidentOfRun


class _IncidentOfRun(WorkflowInboundInterceptor):
    def init(self, outbound: WorkflowOutboundInterceptor) -> None:
        self._to_steps = _IncidentToSteps(outbound)
        super().init(self._to_steps)

    async def execute_workflow(self, input: ExecuteWorkflowInput) -> Any:
        match input.args:  # the request is not validated yet
            case [{"incident": str() | int() | float() as incident}, *_]:
                self._to_steps.incident = str(incident)[:LONGEST_INCIDENT]
                structlog.contextvars.bind_contextvars(incident=self._to_steps.incident)
        return await super().execute_workflow(input)


class _IncidentToSteps(WorkflowOutboundInterceptor):
    """Sends the incident in a header, because the steps have many kinds of input, and none needs the incident."""

    incident = ""

    def start_activity(self, input: StartActivityInput) -> workflow.ActivityHandle[Any]:
        if self.incident:
            input.headers = {**input.headers, INCIDENT: PayloadConverter.default.to_payload(self.incident)}
        return super().start_activity(input)


class _StepLog(ActivityInboundInterceptor):
    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        log = structlog.get_logger("step")
        info = activity.info()
        incident = input.headers.get(INCIDENT)
        structlog.contextvars.clear_contextvars()
        structlog.contextvars.bind_contextvars(
            workflow_id=info.workflow_id,
            run_id=info.workflow_run_id,
            activity=info.activity_type,
            attempt=info.attempt,
            incident=PayloadConverter.default.from_payload(incident) if incident else None,
            **_subject(input.args[0]),
        )
        log.info("step begins")
        try:
            result = await super().execute_activity(input)
        except BaseException as error:
            error_type = getattr(error, "type_name", type(error).__name__)
            origin = error.__cause__ if isinstance(error, Defect) else error
            defect = origin if origin and defects.is_defect(origin) else None
            said = defects.message_of(defect) if defect else str(error)
            log.warning("step failed", error=said, error_type=error_type, exc_info=defect)
            raise
        log.info("step done", note=getattr(result, "note", ""))
        return result


def _is_not_logged_yet(record: logging.LogRecord) -> bool:
    """Drop Temporal's own log line for an error of a step, which "step failed" has already reported."""
    return not (record.exc_info and isinstance(record.exc_info[1], ReplacementError | FailureError))


def _subject(input: Any) -> dict[str, str | None]:
    """The user cluster and the replica, from the target of a step's input or from the request of the preflight."""
    target = getattr(input, "target", input)
    replica = getattr(target, "replica", None) or getattr(target, "failed_replica", None)
    return {"user_cluster": getattr(target, "user_cluster", None), "replica": replica}


def _flatten_temporal_fields(_logger: Any, _method: str, event: EventDict) -> EventDict:
    """Temporal's loggers put these fields into one dictionary; give each its own key."""
    for source in ("temporal_workflow", "temporal_activity"):
        unfolded = event.pop(source, None) or {}
        for key, name in FROM_TEMPORAL.items():
            if key in unfolded:
                event.setdefault(name, unfolded[key])
    return event


def _escape_texts(_logger: Any, _method: str, event: EventDict) -> EventDict:
    """Escape control characters in strings, which the console's renderer prints without `repr`."""
    if "exception" in event:  # which the renderer would print on a line of its own
        event["error"] = event.pop("exception")
    return {key: escaped(value) if isinstance(value, str) else value for key, value in event.items()}


def _unpack_library_fields(_logger: Any, _method: str, event: EventDict) -> EventDict:
    """Replace the object that the SDK's core attaches with its contents, and drop uvicorn's coloured copy of a line."""
    event.pop("color_message", None)
    if (entry := event.pop("temporal_log", None)) is not None:
        event["sdk_target"], event["sdk_fields"] = entry.target, entry.fields
    return event
