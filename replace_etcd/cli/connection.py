"""The connection to Temporal, and the worker's settings, as the environment has them; errors are one sentence."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from pydantic import ValidationError
from temporalio.client import Client, WorkflowExecutionDescription
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.cli.exits import CliError, Exit, print_message
from replace_etcd.settings import Settings
from replace_etcd.temporal import replacements, service
from replace_etcd.temporal.answer_commands import user_cluster_of
from replace_etcd.temporal.encryption import CannotDecrypt


def settings() -> Settings:
    """The settings that a worker would read here."""
    try:
        return Settings()
    except ValidationError as error:
        problem = error.errors(include_url=False)[0]
        raise CliError(f"REPLACE_ETCD_{str(problem['loc'][0]).upper()}: {problem['msg']}") from None


def task_queue() -> str:
    """The task queue that `REPLACE_ETCD_TASK_QUEUE` names."""
    return settings().task_queue


def workflow_id_of(name: str) -> str:
    """The workflow id for what was typed, in the admin cluster that `REPLACE_ETCD_ADMIN_CLUSTER` names."""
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
    except replacements.AlreadyRuns as error:
        name = user_cluster_of(error.workflow_id)
        raise CliError(f"{error}; follow it with: replace-etcd watch {name}", Exit.REFUSED) from None
    except RPCError as error:
        raise CliError(f"Temporal returned an error: {error.message}", Exit.FAILED) from None


async def describe(client: Client, workflow_id: str) -> WorkflowExecutionDescription:
    """The newest run of a workflow id, as Temporal describes it."""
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
    """Whether a worker polls the task queue; print a message if none does, or only one of an older version."""
    polls = await replacements.has_worker(client, task_queue)
    if not polls:
        print_message(
            f"no worker polls the task queue {task_queue} yet; the run waits for one\n"
            "if none is starting, start one with:\n  python worker.py"
        )
    elif not await replacements.waits_have_worker(client, task_queue):
        print_message(replacements.no_worker_for_waits(task_queue))
    return polls
