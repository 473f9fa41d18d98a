"""Finds and lists replacements in the database."""

import base64
import json
from collections.abc import Iterator, Sequence
from datetime import datetime

from sqlalchemy import (
    ColumnElement,
    Connection,
    ScalarSelect,
    Select,
    and_,
    exists,
    func,
    or_,
    select,
    tuple_,
)

from replace_etcd.audit.events import ADMIN_CLUSTER, events_of, events_of_runs, plans_of_runs, text_of
from replace_etcd.audit.schema import FIRST, OF_PEOPLE, AuditDatabase, events
from replace_etcd.audit.views import Filters, Page, ReplacementView, procedure_of_recovery, view_of
from replace_etcd.models.audit import EventKind
from replace_etcd.models.result import Outcome

LARGEST_PAGE = 500
MOST_MATCHES = 10
first = events.alias("first")
"""The first event of each run."""


class BadCursor(ValueError):
    """The cursor is not one that a page of the list has returned."""


class Queries(AuditDatabase):
    """The searches for runs."""

    def list(self, filters: Filters | None = None, *, limit: int = 50, cursor: str | None = None) -> Page:
        """A page of replacements, the newest first; raises `BadCursor`."""
        query, limit = _newest_first(*_conditions(filters or Filters())), max(1, min(limit, LARGEST_PAGE))
        with self._read() as connection:
            if cursor is not None:
                position = _position(connection, cursor)
                query = query.where(tuple_(first.c.at, first.c.run_id) < tuple_(*position))
            found = connection.execute(query.limit(limit + 1)).all()
            items = _views(connection, [row.run_id for row in found[:limit]])
        last = found[limit - 1] if len(found) > limit else None
        return Page(items=items, next_cursor=_cursor(last.at, last.run_id) if last else None)

    def each(self, filters: Filters) -> Iterator[ReplacementView]:
        """Every replacement that matches, the newest first."""
        cursor = None
        while True:
            page = self.list(filters, limit=LARGEST_PAGE, cursor=cursor)
            yield from page.items
            if (cursor := page.next_cursor) is None:
                return

    def find(self, *names: str) -> str | None:
        """The id of the newest run of one of these workflow ids, or of the only run whose id starts with `names[0]`.

        A run id begins with the time, so a plan and its replacement may share a prefix. The replacement then wins.
        """
        if found := next(filter(None, map(self._newest_with_id, names)), None):
            return found
        runs = self.runs_beginning_with(names[0])
        if len(runs) > 1:
            runs = self.runs_beginning_with(names[0], ~_is_plan())
        return runs[0] if len(runs) == 1 else None

    def runs_beginning_with(self, prefix: str, *conditions: ColumnElement[bool]) -> Sequence[str]:
        """The ids of the newest runs that have this prefix, in any case."""
        has_prefix = first.c.run_id.istartswith(prefix, autoescape=True)
        return self._newest_ids(MOST_MATCHES, has_prefix, *conditions) if prefix else []

    def unfinished(self, before: datetime) -> Sequence[ReplacementView]:
        """The runs without a recorded end whose last event is older than `before`."""
        without_end = select(first.c.run_id).where(first.c.number == FIRST, _last_outcome().is_(None))
        by_run = select(events.c.run_id).where(events.c.run_id.in_(without_end)).group_by(events.c.run_id)
        query = by_run.having(func.max(events.c.at) < text_of(before))
        with self._read() as connection:
            return _views(connection, connection.execute(query).scalars().all())

    def _newest_with_id(self, workflow_id: str) -> str | None:
        return next(iter(self._newest_ids(1, first.c.workflow_id == workflow_id)), None)

    def _newest_ids(self, most: int, *conditions: ColumnElement[bool]) -> Sequence[str]:
        with self._read() as connection:
            return [row.run_id for row in connection.execute(_newest_first(*conditions).limit(most))]


def _views(connection: Connection, run_ids: Sequence[str]) -> list[ReplacementView]:
    steps = (
        select(events.c.run_id, func.count().label("steps"))
        .where(events.c.run_id.in_(run_ids), events.c.kind == EventKind.STEP)
        .group_by(events.c.run_id)
    )
    numbers = {row.run_id: row.steps for row in connection.execute(steps)}
    found = events_of_runs(connection, run_ids)
    views = [view_of(found.get(run_id) or events_of(connection, run_id)) for run_id in run_ids]
    plans = plans_of_runs(connection, [view.run_id for view in views if view.action])

    def completed(view: ReplacementView) -> ReplacementView:
        procedure = procedure_of_recovery(plans.get(view.run_id, []))
        return view.model_copy(update={"steps": numbers.get(view.run_id, 0), "procedure": procedure})

    return [*map(completed, views)]


def _newest_first(*conditions: ColumnElement[bool]) -> Select[tuple[str, str]]:
    """The runs that match, each with the time of its first event."""
    matching = select(first.c.run_id, first.c.at).where(first.c.number == FIRST, *conditions)
    return matching.order_by(first.c.at.desc(), first.c.run_id.desc())


def _conditions(filters: Filters) -> Iterator[ColumnElement[bool]]:
    if filters.admin_cluster:
        beginning = f'{{"{ADMIN_CLUSTER}":"{filters.admin_cluster}"'  # the body's keys are sorted
        yield first.c.body.startswith(beginning, autoescape=True)
    if filters.user_cluster:
        namespace, _, stateful_set = filters.user_cluster.partition("/")
        yield func.coalesce(first.c.user_cluster, _user_cluster()) == namespace
        if stateful_set:  # a run that has ended before it found its StatefulSet may belong to any
            yield ~_has(_names_other_than(stateful_set))
    if filters.replica:
        yield _has(events.c.replica == filters.replica)
    if filters.incident:
        yield first.c.run_id.in_(select(events.c.run_id).where(events.c.incident == filters.incident))
    if filters.since:
        yield first.c.at >= text_of(filters.since)
    if filters.until:
        yield first.c.at < text_of(filters.until)
    if filters.person:
        yield _has(events.c.kind.in_(OF_PEOPLE), _names(filters.person))
    if filters.outcome is not None:
        yield _last_outcome() == filters.outcome.value
    if not filters.plans and filters.outcome is not Outcome.PLANNED:
        yield ~_is_plan()


def _names_other_than(stateful_set: str) -> ColumnElement[bool]:
    """The SQL condition that an event names another StatefulSet: by its replica, or in its request or plan."""
    is_own_replica = events.c.replica.like(f"{stateful_set}-%") & ~events.c.replica.like(
        f"{stateful_set}-%-%"
    )
    names_one = events.c.kind != EventKind.STEP, events.c.body.contains('"stateful_set":"', autoescape=True)
    names_own = events.c.body.contains(f'"stateful_set":"{stateful_set}"', autoescape=True)
    return or_(~is_own_replica, and_(events.c.replica.is_(None), *names_one, ~names_own))


def _is_plan() -> ColumnElement[bool]:
    """The SQL condition that the run is a dry run. Free text cannot match, because its quotes are escaped."""
    is_request = events.c.kind.in_((EventKind.STARTED, EventKind.REQUESTED))
    is_dry_run = is_request & events.c.body.contains('"dry_run":true', autoescape=True)
    return _has(is_dry_run | (events.c.outcome == Outcome.PLANNED.value))


def _has(*conditions: ColumnElement[bool]) -> ColumnElement[bool]:
    return exists().where(events.c.run_id == first.c.run_id, *conditions)


def _names(person: str) -> ColumnElement[bool]:
    """The SQL condition that an event is this person's request or answer. Free text has escaped quotes."""
    named = json.dumps(person, ensure_ascii=False)  # as in `chain.canonical`
    fields = (f'"{field}":{named}' for field in ("requested_by", "started_by", "by", "stated_name"))
    return or_(*(events.c.body.icontains(field, autoescape=True) for field in fields))


def _user_cluster() -> ScalarSelect[str | None]:
    """A subquery for the user cluster of a run whose first event, such as a rejected answer, does not name it."""
    of_run = select(events.c.user_cluster).where(events.c.run_id == first.c.run_id)
    return of_run.where(events.c.user_cluster.is_not(None)).limit(1).scalar_subquery()


def _last_outcome() -> ScalarSelect[str | None]:
    """A subquery for the run's latest outcome; an interrupted run may have two."""
    ends = select(events.c.outcome).where(events.c.run_id == first.c.run_id, events.c.outcome.is_not(None))
    return ends.order_by(events.c.number.desc()).limit(1).scalar_subquery()


def _cursor(began: str, run_id: str) -> str:
    return base64.urlsafe_b64encode(f"v1|{began}|{run_id}".encode()).decode().rstrip("=")


def _position(connection: Connection, cursor: str) -> tuple[str, str]:
    """The start time and id of the run after which a page begins; the cursor is a `next_cursor` or a plain run id."""
    try:
        text = base64.urlsafe_b64decode(cursor + "=" * (-len(cursor) % 4)).decode()
        version, began, run_id = text.split("|", 2)
    except ValueError:
        version = began = run_id = ""
    if version == "v1" and (began + run_id).isprintable():  # PostgreSQL accepts no NUL
        return began, run_id
    its_time = select(first.c.at).where(first.c.run_id == cursor, first.c.number == FIRST)
    if found := connection.execute(its_time).scalar():
        return str(found), cursor
    raise BadCursor("the cursor belongs to no page; leave it out to begin with the newest replacement")
