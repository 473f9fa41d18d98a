"""`/v1/webhooks`: alerts from monitoring."""

from __future__ import annotations

from typing import Annotated, Any

from fastapi import APIRouter, Header, Request, Response
from pydantic.json_schema import models_json_schema

from replace_etcd.api import alertmanager, pagerduty
from replace_etcd.api.alertmanager import AlertGroup, AlertResults
from replace_etcd.api.alerts import AlertResult
from replace_etcd.api.authentication import BEARER_TOKEN, Alerter
from replace_etcd.api.pagerduty import PagerDutyWebhook
from replace_etcd.api.problems import documented
from replace_etcd.api.services import InjectedServices
from replace_etcd.models import Message

router = APIRouter(
    prefix="/v1/webhooks", tags=["webhooks"], responses=documented(400, 401, 408, 413, 415, 422, 429, 503)
)
SCHEMAS = models_json_schema(
    [(AlertGroup, "validation"), (PagerDutyWebhook, "validation")],
    ref_template="#/components/schemas/{model}",
)[1]["$defs"]


def _body_of(model: type[Message], *, required: bool) -> dict[str, Any]:
    """Describe for OpenAPI a body that the route parses itself; `SCHEMAS` holds the referenced schema."""
    schema = {"$ref": f"#/components/schemas/{model.__name__}"}
    return {"requestBody": {"content": {"application/json": {"schema": schema}}, "required": required}}


@router.post(
    "/alertmanager",
    dependencies=BEARER_TOKEN,
    summary="Alerts of Prometheus's Alertmanager (payload version 4)",
    responses=documented(403),
    response_model=AlertResults,
    openapi_extra=_body_of(AlertGroup, required=True),
)
async def from_alertmanager(services: InjectedServices, caller: Alerter, request: Request) -> Response:
    """The alerts about one user cluster's etcd start one plan, or one replacement that waits for approval."""
    group = alertmanager.read(await request.body())
    results = await alertmanager.receive(services, caller, group)
    return Response(results.model_dump_json(), media_type="application/json")


@router.post(
    "/pagerduty",
    summary="Incidents of PagerDuty (webhooks v3)",
    responses=documented(404),
    openapi_extra=_body_of(PagerDutyWebhook, required=False),
)
async def from_pagerduty(
    services: InjectedServices,
    request: Request,
    x_pagerduty_signature: Annotated[str, Header(max_length=1000)] = "",
) -> AlertResult:
    """The request is authenticated by its signature. An incident starts the same kind of run as an alert does."""
    return await pagerduty.receive(services, await request.body(), x_pagerduty_signature)
