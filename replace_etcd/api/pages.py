"""`/replacements`: the audit as pages for a browser, and as a table for a spreadsheet."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated, Any, Literal
from urllib.parse import urlencode

from fastapi import APIRouter, Query
from fastapi.responses import HTMLResponse, Response
from pydantic import ConfigDict, Field, model_validator

from replace_etcd.api import lookup
from replace_etcd.api.authentication import Reader
from replace_etcd.api.replacement_routes import Id, ListQuery
from replace_etcd.api.services import InjectedServices
from replace_etcd.audit import page
from replace_etcd.audit.spreadsheet import BYTE_ORDER_MARK
from replace_etcd.audit.views import Filters

PAGE_SIZE = 50
router = APIRouter(prefix="/replacements", include_in_schema=False, default_response_class=HTMLResponse)


class PageQuery(ListQuery):
    """The query of the HTML list. Form fields that are left empty, and unknown parameters of a link, are ignored."""

    model_config = ConfigDict(extra="ignore")

    year: Annotated[int, Field(ge=2000, le=9998)] | Literal["now"] | None = None

    @property
    def filters(self) -> Filters:
        """What the page is filtered by."""
        return Filters(**self.model_dump(exclude={"limit", "cursor", "year"}))

    @model_validator(mode="before")
    @classmethod
    def _leave_out_empty_fields(cls, fields: dict[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if value != ""}


@router.get("")
async def list_page(services: InjectedServices, _caller: Reader, query: Annotated[PageQuery, Query()]) -> str:
    """One page of the list, with a link to the next page; or, with `year`, the calendar of that year."""
    filters = query.filters
    if query.year is not None:
        number = datetime.now(UTC).year if query.year == "now" else query.year
        return page.year_page(await lookup.find_year(services, number, filters))
    found = await lookup.list_page(services, filters, PAGE_SIZE, query.cursor)
    parameters = filters.model_dump(mode="json", exclude_defaults=True) | {"cursor": found.next_cursor}
    next_link = f"/replacements?{urlencode(parameters)}" if found.next_cursor else None
    return page.list_page(found, next_link, filters, services.task_queues)


@router.get(".csv")
async def table(
    services: InjectedServices, _caller: Reader, query: Annotated[PageQuery, Query()]
) -> Response:
    """Every replacement that matches the filters, as a CSV file."""
    text = await lookup.find_table(services, query.filters)
    return Response(
        BYTE_ORDER_MARK + text,
        media_type="text/csv",
        headers={"Content-Disposition": 'attachment; filename="replacements.csv"'},
    )


@router.get("/{id}")
async def replacement_page(services: InjectedServices, _caller: Reader, id: Id) -> str:
    """The HTML page of one replacement."""
    return page.replacement_page(await lookup.find_details(services, id))
