"""The commands' connection to Temporal: settings, requests to a worker, and retries during an outage.

Each expected error becomes a `CliError`, so that the user sees a message and not a traceback.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TypeVar

from pydantic import ValidationError
from temporalio.client import Client, WorkflowExecutionDescription
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.cli.exits import CliError, Exit, print_message
from replace_etcd.models import Input, Message
from replace_etcd.settings import Settings
from replace_etcd.temporal import replacements, service, worker_queries
from replace_etcd.temporal.answer_commands import user_cluster_of
from replace_etcd.temporal.encryption import CannotDecrypt
from replace_etcd.temporal.outages import TRANSIENT_STATUSES

T = TypeVar("T")
M = TypeVar("M", bound=Message)
MAX_OUTAGE_SECONDS = 60.0
RETRY_SECONDS = 1.0


def settings() -> Settings:
    """The settings from the environment, the same that a worker reads."""
    try:
        return Settings()
    except ValidationError as error:
        problem = error.errors(include_url=False)[0]
        raise CliError(f"REPLACE_ETCD_{str(problem['loc'][0]).upper()}: {problem['msg']}") from None


def task_queue() -> str:
    """The task queue that `REPLACE_ETCD_TASK_QUEUE` names."""
    return settings().task_queue


def workflow_id_of(name: str) -> str:
    """The workflow id for a user cluster or id that the user typed, in the configured admin cluster."""
    return replacements.workflow_id_of(name, settings().admin_cluster)


@asynccontextmanager
async def connect() -> AsyncIterator[Client]:
    """A client of the Temporal server that `TEMPORAL_*` names."""
    async with temporal_errors():
        yield await service.connect()


@asynccontextmanager
async def temporal_errors() -> AsyncIterator[None]:
    """Turn errors of Temporal into a `CliError`."""
    try:
        yield
    except (service.NotReady, CannotDecrypt) as error:
        raise CliError(str(error)) from None
    except replacements.ReplacementAlreadyRunning as error:
        name = user_cluster_of(error.workflow_id)
        raise CliError(f"{error}; follow it with: replace-etcd watch {name}", Exit.REFUSED) from None
    except RPCError as error:
        raise CliError(f"Temporal returned an error: {error.message}", Exit.FAILED) from None


async def describe(client: Client, workflow_id: str) -> WorkflowExecutionDescription:
    """Describe the newest run of a workflow id; raise `CliError` if Temporal has no such workflow."""
    try:
        return await client.get_workflow_handle(workflow_id).describe()
    except RPCError as error:
        if error.status is not RPCStatusCode.NOT_FOUND:
            raise
        raise CliError(
            f"Temporal has no workflow {workflow_id} in the namespace {client.namespace};"
            " list all replacements with: replace-etcd list"
        ) from None


async def warn_without_worker(client: Client, task_queue: str) -> bool:
    """Return whether a worker polls the task queue; warn if none does, or if all workers are of an older version."""
    polls = await replacements.has_worker(client, task_queue)
    if not polls:
        print_message(
            f"no worker polls the task queue {task_queue} yet; the run waits for one\n"
            "if none is starting, start one with:\n  python worker.py"
        )
    elif not await replacements.waits_have_worker(client, task_queue):
        print_message(replacements.no_worker_for_waits(task_queue))
    return polls


async def ask_any_worker(
    workflow_type: str, request: Input, result: type[M], *, id_prefix: str, summary: str
) -> tuple[str, M]:
    """Connect and run a read-only workflow; return the task queue and the result. Fails if no worker polls."""
    task_queue = settings().task_queue
    async with connect() as client:
        if not await replacements.has_worker(client, task_queue):
            raise CliError(replacements.no_worker(task_queue), Exit.FAILED)
        return task_queue, await ask_worker(
            client, task_queue, workflow_type, request, result, id_prefix=id_prefix, summary=summary
        )


async def ask_worker(
    client: Client,
    task_queue: str,
    workflow_type: str,
    request: Input,
    result: type[M],
    *,
    id_prefix: str,
    summary: str,
) -> M:
    """Run a read-only workflow and return its result; raise `CliError` if the workflow fails or times out."""
    try:
        return await worker_queries.ask_worker(
            client, task_queue, workflow_type, request, result, id_prefix=id_prefix, summary=summary
        )
    except worker_queries.NoAnswer as error:
        raise CliError(str(error), Exit.FAILED) from None


async def retry_during_outage(
    run: replacements.Handle, call: Callable[[], Awaitable[T]], report: Callable[[str], None] = print_message
) -> T:
    """Make a call to Temporal about a run, and repeat the call after a short outage of Temporal.

    The run itself survives any outage. After `MAX_OUTAGE_SECONDS`, a `CliError` says how to follow the run again.
    """
    while True:
        try:
            return await call()
        except RPCError as error:
            if error.status not in TRANSIENT_STATUSES:
                raise
            await _wait_for_temporal(run, error, report)


async def _wait_for_temporal(
    run: replacements.Handle, error: RPCError, report: Callable[[str], None]
) -> None:
    deadline, reported = time.monotonic() + MAX_OUTAGE_SECONDS, False
    while time.monotonic() < deadline:
        await asyncio.sleep(RETRY_SECONDS)
        try:
            await run.describe(rpc_timeout=replacements.QUERY_TIMEOUT)
        except RPCError as latest:
            error = latest
        else:
            if reported:
                report("Temporal answers again")
            return
        if not reported:
            report(f"Temporal does not answer: {error.message}; trying for {MAX_OUTAGE_SECONDS:.0f} s")
            reported = True
    raise CliError(
        f"Temporal has not answered for {MAX_OUTAGE_SECONDS:.0f} s: {error.message}\n"
        f"{run.id} continues without this command; follow it with:\n  replace-etcd watch {user_cluster_of(run.id)}",
        Exit.FAILED,
    )
