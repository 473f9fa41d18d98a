"""Runs a read-only workflow on the worker, for a query of the command line or the API."""

from __future__ import annotations

import hashlib
import json
import secrets
from datetime import UTC, datetime, timedelta
from typing import TypeVar

from temporalio.client import Client, WorkflowFailureError
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import TimeoutError

from replace_etcd.models import Input, Message
from replace_etcd.runtime.waiting import waiting_for
from replace_etcd.temporal.replacements import current_step

TIMEOUT = timedelta(seconds=75)

M = TypeVar("M", bound=Message)


class NoAnswer(Exception):
    """The worker did not answer in time, or its checks failed; the message says what to do."""


async def ask_worker(
    client: Client,
    task_queue: str,
    workflow_type: str,
    request: Input,
    result: type[M],
    *,
    id_prefix: str,
    summary: str,
    shared: bool = False,
) -> M:
    """Run the workflow and return its result; raises `NoAnswer` if it fails or times out.

    With `shared`, callers that send the same request while the workflow runs share its result, so many readers cost no
    more than one.
    """
    asked = request.model_dump(mode="json", exclude_none=True)
    moment = f"{datetime.now(UTC):%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"
    same = hashlib.sha256(json.dumps(asked, sort_keys=True).encode()).hexdigest()[:16]
    workflow_id = f"{id_prefix}{same if shared else moment}"
    try:
        with waiting_for(
            f"the worker ({summary})", lambda: current_step(client.get_workflow_handle(workflow_id))
        ):
            answer: M = await client.execute_workflow(
                workflow_type,
                asked,
                id=workflow_id,
                id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
                task_queue=task_queue,
                result_type=result,
                static_summary=summary,
                execution_timeout=TIMEOUT,  # safe here: the workflow changes nothing that would need a rollback
            )
    except WorkflowFailureError as failure:
        if isinstance(failure.cause, TimeoutError):
            raise NoAnswer(
                f"the worker did not finish its checks within {TIMEOUT.total_seconds():.0f} s;"
                " check that the worker is running and has this version, and read its log"
            ) from None
        why = getattr(failure.cause, "cause", None) or failure.cause
        raise NoAnswer(f"the worker's checks failed: {why}") from None
    return answer
