"""Logging as JSON lines, or with colours on a terminal.

Every line of a step has the workflow id, run id, activity, attempt, user cluster and replica. Workflows and activities
use `workflow.logger` and `activity.logger`; structlog formats all lines.
"""

import logging
import sys
from typing import Any

import structlog
from structlog.typing import EventDict, Processor
from temporalio import activity
from temporalio.worker import ActivityInboundInterceptor, ExecuteActivityInput, Interceptor

from replace_etcd.errors import ReplacementError

FROM_TEMPORAL = {
    "workflow_id": "workflow_id",
    "workflow_run_id": "run_id",
    "run_id": "run_id",
    "activity_type": "activity",
    "attempt": "attempt",
}


def configure(log_format: str) -> None:
    """Use one format for every log line of the process, including the lines of libraries."""
    console = log_format == "console" or (log_format == "auto" and sys.stderr.isatty())
    shared: list[Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.stdlib.ExtraAdder(),
        _flatten_temporal_fields,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
    ]
    renderer: Processor = structlog.dev.ConsoleRenderer() if console else structlog.processors.JSONRenderer()
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=shared,
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, renderer],
        )
    )
    root = logging.getLogger()
    root.handlers = [handler]
    root.setLevel(logging.INFO)
    activity.logger.base_logger.addFilter(_is_not_logged_yet)
    structlog.configure(
        processors=[*shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        logger_factory=structlog.stdlib.LoggerFactory(),
        cache_logger_on_first_use=True,
    )


class StepLogs(Interceptor):
    """A worker's interceptor that logs the beginning and the end of each step."""

    def intercept_activity(self, next: ActivityInboundInterceptor) -> ActivityInboundInterceptor:
        """Log the beginning and the end of each attempt of an activity."""
        return _StepLog(super().intercept_activity(next))


class _StepLog(ActivityInboundInterceptor):
    async def execute_activity(self, input: ExecuteActivityInput) -> Any:
        log = structlog.get_logger("step")
        info = activity.info()
        structlog.contextvars.clear_contextvars()
        structlog.contextvars.bind_contextvars(
            workflow_id=info.workflow_id,
            run_id=info.workflow_run_id,
            activity=info.activity_type,
            attempt=info.attempt,
            **_subject(input.args[0]),
        )
        log.info("step begins")
        try:
            result = await super().execute_activity(input)
        except BaseException as error:
            log.warning(
                "step failed", error=str(error), error_type=getattr(error, "type_name", type(error).__name__)
            )
            raise
        log.info("step done", note=getattr(result, "note", ""))
        return result


def _is_not_logged_yet(record: logging.LogRecord) -> bool:
    """Drop Temporal's own log line for an expected error, which "step failed" has already reported."""
    return not (record.exc_info and isinstance(record.exc_info[1], ReplacementError))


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
