"""Checks the chain of hashes in the database: all of it, or the part of the runs that are about to be shown."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain as joined
from itertools import islice

from sqlalchemy import Connection, func, select

from replace_etcd.audit import chain
from replace_etcd.audit.chain import Head, Row, Verification
from replace_etcd.audit.schema import events, heads

MOST_PROBLEMS = 1000
STREAMED = {"yield_per": 200}
"""With this option a query fetches a few rows at a time, so that the memory does not grow with the audit."""


def problems_of_runs(connection: Connection, runs: Mapping[str, Sequence[Row]]) -> dict[str, str]:
    """Return the first problem of each of these runs that has one."""
    following = heads.alias("following")
    query = (
        select(heads, following.c.previous)
        .outerjoin(following, following.c.id == heads.c.id + 1)
        .where(heads.c.run_id.in_(runs))
        .order_by(heads.c.id)
    )
    newest = {found.run_id: found for found in connection.execute(query)}

    def problems(run_id: str, rows: Sequence[Row]) -> Iterator[str]:
        yield from chain.problems_of_rows(rows)
        found = newest.get(run_id)
        head = Head._make(found[:-1]) if found else None
        if head is None or head.number < rows[-1].number:
            yield chain.without_head(run_id, rows[-1].number)
        elif head.event_hash != rows[-1].hash:
            yield chain.not_as_named(head)
        elif found and (head.is_changed or found[-1] not in (None, head.hash)):
            yield f"head {head.id} was changed"

    return {run_id: first for run_id, rows in runs.items() if (first := next(problems(run_id, rows), ""))}


def verify(connection: Connection, noted_head: str | None) -> Verification:
    """Recompute every hash. `noted_head`, the head of an earlier verification, must still exist."""
    rows = connection.execute(
        select(events).order_by(events.c.run_id, events.c.number), execution_options=STREAMED
    )
    problems = joined(
        chain.problems_of_rows(map(Row._make, rows)),
        _problems_of_heads(connection, noted_head),
        _events_without_head(connection),
    )
    listed = [*islice(problems, MOST_PROBLEMS)]
    listed += [f"and {more} further problems"] if (more := sum(1 for _ in problems)) else []
    runs, count = connection.execute(select(func.count(events.c.run_id.distinct()), func.count())).one()
    last = connection.execute(select(heads.c.hash).order_by(heads.c.id.desc()).limit(1)).scalar()
    return Verification(runs, count, last or chain.BEGINNING, listed)


def _problems_of_heads(connection: Connection, noted: str | None) -> Iterator[str]:
    is_named = (events.c.run_id == heads.c.run_id) & (events.c.number == heads.c.number)
    named = select(events.c.hash).where(is_named).scalar_subquery()
    position, previous = 0, chain.BEGINNING
    for *values, event_hash in connection.execute(
        select(heads, named).order_by(heads.c.id), execution_options=STREAMED
    ):
        head = Head._make(values)
        if head.id != position + 1 or head.previous != previous:
            yield f"head {head.id} does not follow the head before it: a head is missing"
        if head.is_changed:
            yield f"head {head.id} was changed"
        if event_hash != head.event_hash:
            has_events = connection.execute(select(events.c.id).where(events.c.run_id == head.run_id)).first()
            missing = f"run {head.run_id} is missing: head {head.id} names it, but it has no event"
            yield chain.not_as_named(head) if has_events else missing
        position, previous = head.id, head.hash
        noted = None if noted == head.hash else noted
    if noted is not None:
        yield f"the noted head {noted} is missing: the newest events were deleted or rewritten"


def _events_without_head(connection: Connection) -> Iterator[str]:
    stored, covered = (
        select(table.c.run_id, func.max(table.c.number).label("number")).group_by(table.c.run_id).subquery()
        for table in (events, heads)
    )
    query = select(stored).outerjoin(covered, covered.c.run_id == stored.c.run_id)
    query = query.where(func.coalesce(covered.c.number, 0) < stored.c.number)
    for run_id, number in connection.execute(query, execution_options=STREAMED):
        yield chain.without_head(run_id, number)
