"""Runs a read-only workflow on the worker, for a query of the command line or the API."""

import hashlib
import json
import secrets
from datetime import UTC, datetime, timedelta

from temporalio.client import Client, WorkflowFailureError
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.exceptions import ApplicationError, TimeoutError

from replace_etcd.models import Input, Message, discovery, doctor, survey
from replace_etcd.models.errors import Defect
from replace_etcd.runtime.waiting import waiting_for
from replace_etcd.temporal.replacements import current_step

TIMEOUT = timedelta(seconds=75)
WORKFLOWS: dict[type[Message], tuple[str, str]] = {
    discovery.Discovery: (discovery.WORKFLOW_TYPE, discovery.ID_PREFIX),
    doctor.DoctorReport: (doctor.WORKFLOW_TYPE, doctor.ID_PREFIX),
    survey.Survey: (survey.WORKFLOW_TYPE, survey.ID_PREFIX),
}


class NoAnswer(Exception):
    """The worker did not answer in time, or its checks failed; the message says what to do."""


class DefectOfWorker(NoAnswer):
    """A defect of ours has ended the checks, so it is useless to ask again."""


async def ask_worker[M: Message](
    client: Client, task_queue: str, request: Input, result: type[M], summary: str, *, shared_prefix: str = ""
) -> M:
    """Run the workflow that gives this type of result; raises `NoAnswer` if it fails or times out.

    With `shared_prefix`, the workflow id is that prefix and a digest of the request. Callers that send the same request
    at the same time then share one run and its result.
    """
    workflow_type, id_prefix = WORKFLOWS[result]
    payload = request.model_dump(mode="json", exclude_none=True)
    moment = f"{datetime.now(UTC):%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"
    digest = hashlib.sha256(json.dumps(payload, sort_keys=True).encode()).hexdigest()[:16]
    workflow_id = f"{shared_prefix}{digest}" if shared_prefix else f"{id_prefix}{moment}"
    try:
        with waiting_for(
            f"the result ({summary})", lambda: current_step(client.get_workflow_handle(workflow_id))
        ):
            answer: M = await client.execute_workflow(
                workflow_type,
                payload,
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
                f"the checks did not finish within {TIMEOUT.total_seconds():.0f} s;"
                " check that the process that makes them runs and has this version, and read its log"
            ) from None
        why = getattr(failure.cause, "cause", None) or failure.cause
        if isinstance(why, ApplicationError) and why.type == Defect.type_name:
            raise DefectOfWorker(why.message) from None
        raise NoAnswer(f"the checks failed: {why}") from None
    return answer
