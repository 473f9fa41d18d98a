"""`approve`, `decline`, `resolve`, `abort`, `confirm-node-down`: send an update to a running replacement."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import timedelta

from pydantic import ValidationError
from rich.console import Console
from temporalio.client import Client, WorkflowExecutionDescription, WorkflowExecutionStatus

from replace_etcd.cli import connection
from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.models import Input
from replace_etcd.models.request import Approval, Resolution, SignedReason
from replace_etcd.temporal import answer_commands as answers
from replace_etcd.temporal import replacements
from replace_etcd.temporal.details import invalid_input

ARGUMENTS: dict[str, type[Input]] = {
    "approve": Approval,
    "decline": Approval,
    "resolve": Resolution,
    "abort": SignedReason,
    "confirm_node_down": SignedReason,
}
TIMEOUT = timedelta(seconds=60)


async def send_answer(name: str, update: str, fields: Mapping[str, str | None]) -> int:
    """Send the answer, and wait until a worker has accepted or rejected it."""
    argument = _argument(update, fields)
    async with connection.connect() as client:
        described = await connection.describe(client, connection.workflow_id_of(name))
        user_cluster = answers.user_cluster_of(described.id)
        await _check_can_answer(client, described, user_cluster)
        run = replacements.handle(client, described.id, described.run_id)
        try:
            await replacements.answer(run, update, argument, within=TIMEOUT)
        except replacements.NotTaken as error:
            raise CliError(f"the answer was rejected: {error}", Exit.REFUSED) from None
        except TimeoutError as error:
            raise CliError(
                f"{error}, but one may still accept it; check with: replace-etcd status {user_cluster}",
                Exit.FAILED,
            ) from None
    Console(soft_wrap=True, highlight=False).print(
        f"{described.id} has accepted the answer; follow it with: replace-etcd watch {user_cluster}",
        markup=False,
    )
    return Exit.OK


def _argument(update: str, fields: Mapping[str, str | None]) -> Input:
    model = ARGUMENTS[update]
    try:
        return model.model_validate(dict(fields))
    except ValidationError as error:
        raise CliError(invalid_input(error, model)) from None


async def _check_can_answer(
    client: Client, described: WorkflowExecutionDescription, user_cluster: str
) -> None:
    """Fail at once if nobody could accept the answer."""
    if described.status is not WorkflowExecutionStatus.RUNNING:
        state = described.status.name.lower() if described.status else "closed"
        raise CliError(
            f"{described.id} has already ended ({state}), so nothing was sent;"
            f" see how it ended with: replace-etcd status {user_cluster}",
            Exit.REFUSED,
        )
    if not await replacements.has_worker(client, described.task_queue):
        raise CliError(f"nothing was sent: {replacements.no_worker(described.task_queue)}", Exit.FAILED)
