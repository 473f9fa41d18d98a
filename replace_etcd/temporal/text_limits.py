"""Shortens the summaries and details that the Web UI shows to the sizes that the Temporal server accepts.

Incidents, reasons and names of people become part of summaries. If a summary is too long, the server may refuse to
start the workflow, or refuse the workflow task that starts a step; the workflow would then never get past that step.
"""

import json
import re
from bisect import bisect_right
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from temporalio import client, worker, workflow

from replace_etcd.models.advice_text import as_markdown

# The server counts the bytes of a payload: the text as JSON, and 30 bytes of metadata.
# Its defaults are 400 and 20,000 (limit.userMetadataSummarySize, limit.userMetadataDetailsSize).
SUMMARY = 370
DETAILS = 19_970
KEYWORD = 160
"""In characters of up to 12 bytes each: Temporal ends a run that sets a search attribute of over 2 KiB of JSON."""


def shorten(text: str, limit: int, render: Callable[[str], str] = str) -> str:
    """Truncate the text so that its JSON has at most `limit` bytes once it is rendered."""
    if _size(render(text)) <= limit:
        return render(text)
    too_long = bisect_right(range(len(text)), limit, key=lambda length: _size(render(f"{text[:length]}…")))
    return render(f"{text[: too_long - 1]}…")


def _shorten_page(page: str, limit: int) -> str:
    """Truncate Markdown before any code in its last line: half a code span would be rendered as markup."""
    short = shorten(page, limit)
    return short if short == page else re.sub(r"`[^\n]*\Z", "", short[:-1]) + "…"


def keyword(text: str | None) -> str:
    """Truncate the text to the length that a search attribute may have."""
    return (text or "")[:KEYWORD]


def show_page(page: str) -> None:
    """Set the page of the running workflow in the Web UI, truncated to the size that the server accepts."""
    workflow.set_current_details(_shorten_page(page, DETAILS))


def _size(text: str) -> int:
    return len(json.dumps(text, ensure_ascii=False).encode())


class TextLimits(client.Interceptor, worker.Interceptor):
    """An interceptor that shortens summaries and details, and escapes a workflow's summary; workers inherit it."""

    def __init__(self, reserved: int = 0) -> None:
        """`reserved` is the number of bytes that encryption adds to a text."""
        self._reserved = reserved

    def intercept_client(self, next: client.OutboundInterceptor) -> client.OutboundInterceptor:
        """Shorten the texts of the workflows that a client starts."""
        return _OfClient(next, self._reserved)

    def workflow_interceptor_class(
        self,
        input: worker.WorkflowInterceptorClassInput,  # noqa: ARG002 - the SDK's signature
    ) -> type[worker.WorkflowInboundInterceptor]:
        """Shorten the texts of the activities and child workflows that a workflow starts."""
        return type("_OfWorkflows", (_OfWorkflows,), {"reserved": self._reserved})


class _OfClient(client.OutboundInterceptor):
    def __init__(self, next: client.OutboundInterceptor, reserved: int) -> None:
        super().__init__(next)
        self._reserved = reserved

    async def start_workflow(self, input: client.StartWorkflowInput) -> client.WorkflowHandle[Any, Any]:
        return await super().start_workflow(_shortened(input, self._reserved))


class _OfWorkflows(worker.WorkflowInboundInterceptor):
    reserved = 0

    def init(self, outbound: worker.WorkflowOutboundInterceptor) -> None:
        super().init(_FromWorkflow(outbound, self.reserved))


class _FromWorkflow(worker.WorkflowOutboundInterceptor):
    def __init__(self, next: worker.WorkflowOutboundInterceptor, reserved: int) -> None:
        super().__init__(next)
        self._reserved = reserved

    def start_activity(self, input: worker.StartActivityInput) -> workflow.ActivityHandle[Any]:
        summary = input.summary and shorten(input.summary, SUMMARY - self._reserved)
        return super().start_activity(replace(input, summary=summary))

    async def start_child_workflow(
        self, input: worker.StartChildWorkflowInput
    ) -> workflow.ChildWorkflowHandle[Any, Any]:
        return await super().start_child_workflow(_shortened(input, self._reserved))


def _shortened[Start: (client.StartWorkflowInput, worker.StartChildWorkflowInput)](
    start: Start, reserved: int
) -> Start:
    return replace(
        start,
        static_summary=start.static_summary
        and shorten(start.static_summary, SUMMARY - reserved, as_markdown),
        static_details=start.static_details and _shorten_page(start.static_details, DETAILS - reserved),
    )
