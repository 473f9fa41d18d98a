"""`/replacements`: the audit as pages for a browser, and as a table for a spreadsheet."""

import io
from calendar import month_abbr
from datetime import UTC, datetime
from typing import Annotated, Any, Literal
from urllib.parse import urlencode

from fastapi import APIRouter, Query, Request
from fastapi.responses import Response
from pydantic import ConfigDict, Field, model_validator

from replace_etcd.api import lookup
from replace_etcd.api.authentication import Reader
from replace_etcd.api.replacement_routes import Id, ListQuery
from replace_etcd.api.services import InjectedServices
from replace_etcd.api.site.refused_runs import states_of_refused
from replace_etcd.api.site.render import page
from replace_etcd.audit.page import contents_of
from replace_etcd.audit.spreadsheet import BYTE_ORDER_MARK, write_csv
from replace_etcd.audit.views import Filters
from replace_etcd.audit.year import year_of
from replace_etcd.models.result import Outcome

PAGE_SIZE = 50
router = APIRouter(prefix="/replacements")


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
async def list_page(
    request: Request, services: InjectedServices, _caller: Reader, query: Annotated[PageQuery, Query()]
) -> Response:
    """One page of the list, with a link to the next page; or, with `year`, the calendar of that year."""
    filters = query.filters
    if query.year is not None:
        number = datetime.now(UTC).year if query.year == "now" else query.year
        year = await lookup.filtered(services, filters, lambda store: year_of(store, number, filters))
        return page(request, "year.html", year=year, months=month_abbr[1:])
    found = await lookup.list_page(services, filters, PAGE_SIZE, query.cursor)
    chosen = filters.model_dump(mode="json", exclude_defaults=True)
    return page(
        request,
        "list.html",
        runs=found.items,
        refused=await lookup.filtered(services, filters, lambda store: states_of_refused(store, found.items)),
        next_query=urlencode(chosen | {"cursor": found.next_cursor}) if found.next_cursor else None,
        filters=filters,
        is_filtered=bool(chosen),
        admin_clusters=services.task_queues,
        outcomes=[outcome.value for outcome in Outcome],
    )


@router.get(".csv")
async def table(
    services: InjectedServices, _caller: Reader, query: Annotated[PageQuery, Query()]
) -> Response:
    """Every replacement that matches the filters, as a CSV file."""
    text = io.StringIO(newline="")
    await lookup.filtered(
        services, query.filters, lambda store: write_csv(text, store.each_in_detail(query.filters))
    )
    headers = {"Content-Disposition": 'attachment; filename="replacements.csv"'}
    return Response(BYTE_ORDER_MARK + text.getvalue(), media_type="text/csv", headers=headers)


@router.get("/{id}/audit")
async def audit_page(request: Request, services: InjectedServices, _caller: Reader, id: Id) -> Response:
    """Everything that the audit has of one run: the page that `audit show --html` exports."""
    return page(request, "replacement.html", **contents_of(await lookup.find_details(services, id)))
