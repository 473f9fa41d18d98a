"""`take-over`: start the workflow that puts back what one user cluster's replacement has left."""

from __future__ import annotations

from pydantic import ValidationError
from rich.console import Console
from temporalio.client import Client, WorkflowFailureError, WorkflowHandle
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import WorkflowAlreadyStartedError

from replace_etcd.cli import connection
from replace_etcd.cli.exits import CliError, Exit, print_message
from replace_etcd.models.janitor import (
    ID_PREFIX,
    WORKFLOW_TYPE,
    JanitorAction,
    Restored,
    RestoreRequest,
    RestoreResult,
)
from replace_etcd.temporal.admin_clusters import prefix_of
from replace_etcd.temporal.details import invalid_input

Handle = WorkflowHandle[object, RestoreResult]
REFUSALS = {
    JanitorAction.RUNNING: "it is still running",
    JanitorAction.SUCCEEDED: "a newer run is already continuing it",
    JanitorAction.BY_HAND: "a person has already taken over its record",
    JanitorAction.UNREADABLE: "its record cannot be read",
    JanitorAction.LOST: "another run has just taken over its record",
}


async def take_over_record(user_cluster: str, reason: str, requested_by: str | None, *, as_json: bool) -> int:
    """Start the workflow, wait for its end, and print what was put back."""
    request = _request(user_cluster, reason, requested_by)
    task_queue = connection.task_queue()
    async with connection.connect() as client:
        handle = await _start(client, request, task_queue)
        await connection.warn_without_worker(client, task_queue)
        try:
            result = await handle.result()
        except WorkflowFailureError as failure:
            raise CliError(f"{handle.id} failed: {failure.cause}", Exit.FAILED) from None
    return _print_result(user_cluster, result, as_json=as_json)


def _request(user_cluster: str, reason: str, requested_by: str | None) -> RestoreRequest:
    try:
        return RestoreRequest(user_cluster=user_cluster, take_over=reason, requested_by=requested_by)
    except ValidationError as error:
        raise CliError(invalid_input(error, RestoreRequest)) from None


async def _start(client: Client, request: RestoreRequest, task_queue: str) -> Handle:
    workflow_id = f"{prefix_of(ID_PREFIX, connection.settings().admin_cluster)}{request.user_cluster}"
    try:
        return await client.start_workflow(
            WORKFLOW_TYPE,
            request.model_dump(mode="json", exclude_unset=True),
            id=workflow_id,
            task_queue=task_queue,
            result_type=RestoreResult,
            id_conflict_policy=WorkflowIDConflictPolicy.FAIL,
            static_summary=f"take over {request.user_cluster} by hand: {request.take_over}",
        )
    except WorkflowAlreadyStartedError as error:
        raise CliError(
            f"{workflow_id} is already running (run {error.run_id}) and puts everything back;"
            " wait until it has ended",
            Exit.REFUSED,
        ) from None


def _print_result(user_cluster: str, result: RestoreResult, *, as_json: bool) -> int:
    if as_json:
        print(result.model_dump_json(indent=2))  # noqa: T201 - no colours, no wrapping
    if not result.records:
        print_message(f"nothing to take over: {user_cluster} has no record of a replacement")
        return Exit.REFUSED
    (record,) = result.records
    if record.outcome is None:
        print_message(f"nothing was taken over or changed: {_refusal(record)}")
        return Exit.REFUSED
    if not as_json:
        _print_record(record)
    return Exit.OK


def _refusal(record: Restored) -> str:
    name = record.workflow_id or f"the replacement of {record.user_cluster}"
    why = REFUSALS.get(record.verdict, f"its state is {record.verdict.value}")
    return f"{name}: {why}" + (f" ({record.reason})" if record.reason else "")


def _print_record(record: Restored) -> None:
    console = Console(soft_wrap=True, highlight=False)
    console.print(record.reason, markup=False)
    for name, items in (("restored", record.restored), ("left", record.left)):
        if items:
            console.print(f"{name}: {', '.join(items)}", markup=False)
