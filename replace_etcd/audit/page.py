"""Renders self-contained HTML pages: one replacement, the list, a year, and the health of every etcd cluster."""

import json
from calendar import month_abbr
from collections.abc import Callable, Collection
from dataclasses import dataclass
from datetime import date, timedelta
from functools import cache
from typing import Any

from jinja2 import Environment, PackageLoader, StrictUndefined, Template

from replace_etcd import __version__
from replace_etcd.audit.timeline import lasted, timeline_of
from replace_etcd.audit.views import Filters, Page, ReplacementDetails
from replace_etcd.audit.year import Year, state_of
from replace_etcd.models.audit import ANSWERS, AuditEvent, EventKind
from replace_etcd.models.plan import Member
from replace_etcd.models.result import Outcome
from replace_etcd.models.survey import Replacement, Survey

MONTHS = tuple(month_abbr)[1:]
PEOPLE = (EventKind.ALERT, EventKind.ASKED, *ANSWERS, EventKind.REJECTED, EventKind.INTERRUPTED)


@dataclass(frozen=True)
class MemberRow:
    """One row of the table of members before and after."""

    name: str
    peer_urls: str
    before: str
    after: str
    change: str


def replacement_page(details: ReplacementDetails) -> str:
    """One replacement as a self-contained HTML page."""
    view = details.replacement
    end = view.finished_at or details.events[-1].at
    return _template("replacement.html").render(
        details=details,
        view=view,
        timeline=timeline_of(details),
        members=member_rows(details.members_before, details.members_after),
        questions=[event for event in details.events if event.kind in PEOPLE],
        took=lasted((end - view.started_at).total_seconds()),
        version=__version__,
    )


def list_page(
    page: Page,
    next_link: str | None = None,
    filters: Filters | None = None,
    admin_clusters: Collection[str] = (),
) -> str:
    """A list of replacements as a self-contained HTML page; each links to `/replacements/RUN_ID`."""
    return _template("list.html").render(
        page=page,
        next_link=next_link,
        filters=filters or Filters(),
        admin_clusters=admin_clusters,
        outcomes=[outcome.value for outcome in Outcome],
        version=__version__,
    )


def year_page(year: Year) -> str:
    """A year as a calendar; each day links to its replacements."""
    return _template("year.html").render(year=year, months=MONTHS, version=__version__)


def survey_page(survey: Survey, admin_cluster: str = "", admin_clusters: Collection[str] = ()) -> str:
    """The health of every etcd of an admin cluster as a self-contained HTML page, with links to the others."""
    return _template("etcd_clusters.html").render(
        survey=survey, admin_cluster=admin_cluster, admin_clusters=admin_clusters, version=__version__
    )


def member_rows(before: list[Member], after: list[Member]) -> list[MemberRow]:
    """One row for each member name; the new member has the same name as the old member, and a different id."""
    names = dict.fromkeys(_name(member) for member in [*before, *after])
    return [
        _member_row(
            name,
            [member for member in before if _name(member) == name],
            [member for member in after if _name(member) == name],
            known=bool(after),
        )
        for name in sorted(names)
    ]


def _member_row(name: str, before: list[Member], after: list[Member], *, known: bool) -> MemberRow:
    old, new = ", ".join(map(_described, before)), ", ".join(map(_described, after))
    if not known:
        new, change = "not recorded", ""
    elif [member.id for member in before] == [member.id for member in after]:
        change = ""
    else:
        change = "replaced" if before and after else "removed" if before else "added"
    urls = ", ".join((after or before)[0].peer_urls)
    return MemberRow(name, urls, old or "—", new or "—", change)


def _described(member: Member) -> str:
    state = "learner" if member.learner else "voter" if member.started else "not started"
    return f"{member.id} ({state})"


def _name(member: Member) -> str:
    """The member's name. A member that has not started has none, so its pod's name is taken from the peer URL."""
    return member.name or (member.peer_urls[0].partition("://")[2].partition(".")[0].partition(":")[0])


def _answer_css(replacement: Replacement) -> str:
    return {Replacement.NOT_NEEDED: "good", Replacement.POSSIBLE: "open", Replacement.RESTORE: "bad"}.get(
        replacement, "mild"
    )


def _text(event: AuditEvent) -> str:
    """A question or an answer in one line."""
    data = event.data
    if event.kind is EventKind.ASKED:
        return f"{data.get('reason') or 'waits'} ({', '.join(data.get('choices', []))})"
    if event.kind is EventKind.REJECTED:
        return f"{data.get('update')} was rejected: {data.get('why')}"
    if event.kind is EventKind.ALERT:
        return f"{data.get('source')}: {data.get('state')}"
    parts = (data.get("choice"), data.get("comment") or data.get("reason"))
    return ": ".join(part for part in parts if part)


@cache
def _environment() -> Environment:
    environment = Environment(
        loader=PackageLoader("replace_etcd.audit"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    filters: dict[str, Callable[[Any], str]] = {
        "moment": lambda moment: f"{moment:%Y-%m-%d %H:%M:%S}" if moment else "—",
        "pretty": lambda value: json.dumps(value, indent=2, ensure_ascii=False),
        "lasted": lambda delta: lasted(delta.total_seconds()),
        "answer_css": _answer_css,
        "seconds": lasted,
        "tomorrow": lambda day: (date.fromisoformat(day) + timedelta(days=1)).isoformat(),
        "css": state_of,
        "text": _text,
    }
    environment.filters |= filters
    return environment


def _template(name: str) -> Template:
    return _environment().get_template(name)
