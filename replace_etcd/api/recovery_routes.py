"""`/v1/recoveries`: start a recovery. The routes of `/v1/replacements/ID` show and answer it."""

from __future__ import annotations

from typing import Annotated

from fastapi import APIRouter, Body, Response
from pydantic import Field

from replace_etcd.api.authentication import BEARER_TOKEN, Starter
from replace_etcd.api.replacement_routes import (
    COMMON_ERRORS,
    START_RESPONSES,
    IdempotencyKey,
    StartResponse,
    start_run,
)
from replace_etcd.api.services import InjectedServices
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.settings import AdminClusterName

router = APIRouter(
    prefix="/v1/recoveries", tags=["recoveries"], dependencies=BEARER_TOKEN, responses=COMMON_ERRORS
)
EXAMPLES = {
    "a plan": {"value": {"user_cluster": "user-cluster-1", "dry_run": True}},
    "a recovery": {"value": {"user_cluster": "user-cluster-1", "incident": "INC-78"}},
}


class StartRecovery(RecoveryRequest):
    """The body of a start: the recovery request, and the admin cluster that hosts the user cluster."""

    admin_cluster: AdminClusterName | None = Field(
        default=None, description="admin cluster of the user cluster, if the API serves several"
    )


@router.post("", status_code=202, summary="Start a recovery from a lost quorum", responses=START_RESPONSES)
async def start_recovery(
    services: InjectedServices,
    caller: Starter,
    request: Annotated[StartRecovery, Body(openapi_examples=EXAMPLES)],
    response: Response,
    idempotency_key: IdempotencyKey = None,
) -> StartResponse:
    """The recovery always waits until another token approves it, with the name of etcd's StatefulSet in `confirm`."""
    fields = request.model_dump(exclude={"admin_cluster"}, exclude_unset=True)
    wanted = RecoveryRequest.model_validate(fields | {"action": request.action})  # the audit needs `action`
    return await start_run(services.of(request.admin_cluster), caller, wanted, response, idempotency_key)
