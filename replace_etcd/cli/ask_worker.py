"""Lets the worker answer a question of the command line."""

from __future__ import annotations

from typing import TypeVar

from pydantic import ValidationError
from temporalio.client import Client

from replace_etcd.cli import connection
from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.models import Input, Message
from replace_etcd.temporal import replacements
from replace_etcd.temporal import worker_queries as questions
from replace_etcd.temporal.details import invalid_input

I = TypeVar("I", bound=Input)  # noqa: E741
M = TypeVar("M", bound=Message)


def request_of(kind: type[I], **fields: object) -> I:
    """Return the request with what was typed; `CliError` names what is wrong."""
    try:
        return kind.model_validate(fields)
    except ValidationError as error:
        raise CliError(invalid_input(error, kind)) from None


async def ask_any_worker(
    workflow_type: str, request: Input, result: type[M], *, id_prefix: str, summary: str
) -> tuple[str, M]:
    """Return the task queue and the result; `CliError` if no worker polls."""
    task_queue = connection.task_queue()
    async with connection.connect() as client:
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
    """Return its result; `CliError` if it fails, or does not end in time."""
    try:
        return await questions.ask_worker(
            client, task_queue, workflow_type, request, result, id_prefix=id_prefix, summary=summary
        )
    except questions.NoAnswer as error:
        raise CliError(str(error), Exit.FAILED) from None
