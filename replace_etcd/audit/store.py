"""The audit database. Its methods block; asyncio code uses `AuditKeeper`."""

from __future__ import annotations

import builtins
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Self

from sqlalchemy import Connection, Engine, select
from sqlalchemy.exc import ProgrammingError, SQLAlchemyError

from replace_etcd.audit import chain, events, idempotency, queries, schema
from replace_etcd.audit.idempotency import KeyConflict, KeyEntry
from replace_etcd.audit.queries import BadCursor
from replace_etcd.audit.schema import AuditUnavailable
from replace_etcd.audit.views import Filters, Page, ReplacementDetails, ReplacementView, details_of
from replace_etcd.models.audit import AuditEvent, EventKind
from replace_etcd.temporal.admin_clusters import belongs_to_another_admin_cluster

__all__ = ["AuditStore", "AuditUnavailable", "BadCursor", "KeyConflict", "KeyEntry"]


class AuditStore:
    """The events of all replacements, and the API's idempotency keys."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    @classmethod
    def open(cls, url: str) -> Self:
        """Connect and update the schema; raises `AuditUnavailable` if the database cannot be used."""
        engine = schema.engine_of(url)
        with _database_errors(engine):
            schema.migrate(engine)
        return cls(engine)

    def close(self) -> None:
        """Close the connections."""
        self._engine.dispose()

    def append(self, batch: Sequence[AuditEvent]) -> int:
        """Append the events that are not stored yet, all or none, and return their number."""
        with self._write() as connection:
            return events.append(connection, batch)

    def record_rejected_update(
        self,
        *,
        workflow_id: str,
        run_id: str,
        update: str,
        by: str,
        why: str,
        said: dict[str, object] | None = None,
        admin_cluster: str = "",
    ) -> None:
        """Record an answer that a replacement has rejected; Temporal keeps no trace of it."""
        event = AuditEvent(
            run_id=run_id,
            workflow_id=workflow_id,
            key=f"rejected:{uuid.uuid4().hex}",
            kind=EventKind.REJECTED,
            at=datetime.now(UTC),
            admin_cluster=admin_cluster,
            data={"update": update, "by": by, "why": why, "said": said or {}},
        )
        self.append([event])

    def list(self, filters: Filters | None = None, *, limit: int = 50, cursor: str | None = None) -> Page:
        """A page of replacements, the newest first; raises `BadCursor`."""
        with self._read() as connection:
            return queries.page_of(connection, filters or Filters(), limit, cursor)

    def each(self, filters: Filters) -> Iterator[ReplacementView]:
        """Every replacement that matches, the newest first."""
        cursor = None
        while True:
            page = self.list(filters, limit=queries.LARGEST_PAGE, cursor=cursor)
            yield from page.items
            if (cursor := page.next_cursor) is None:
                return

    def show(self, run_id: str) -> ReplacementDetails | None:
        """The details of one run; None if the audit has no event of that run."""
        found = self.events_of(run_id)
        return details_of(found) if found else None

    def find(self, *names: str) -> str | None:
        """Resolve a run id, a unique prefix of a run id, or a workflow id to a run id; None if nothing matches."""
        with self._read() as connection:
            return queries.find_run(connection, names)

    def newest_of(
        self, user_cluster: str, admin_cluster: str, workflow_ids: Sequence[str], *, recoveries: bool
    ) -> str | None:
        """The newest run that has one of the user cluster's usual workflow ids, or another id and is no plan."""
        with self._read() as connection:
            usual = [queries.newest_with_id(connection, each) for each in workflow_ids]
        others = (
            view.run_id
            for view in self.each(Filters(user_cluster=user_cluster))
            if view.admin_cluster == admin_cluster
            and not view.dry_run
            and (recoveries or not view.action)
            and not belongs_to_another_admin_cluster(admin_cluster, view.workflow_id, user_cluster)
        )
        found = filter(None, [*usual, next(others, None)])
        return max(found, key=lambda run_id: self.events_of(run_id)[0].at, default=None)

    def runs_beginning_with(self, prefix: str) -> Sequence[str]:
        """The ids of the newest runs that have this prefix."""
        with self._read() as connection:
            return queries.runs_beginning_with(connection, prefix)

    def rows(self, run_id: str) -> Sequence[chain.Row]:
        """The events of one run as they are stored, with their hashes."""
        with self._read() as connection:
            return events.rows_of(connection, run_id)

    def events_of(self, run_id: str) -> builtins.list[AuditEvent]:
        """The events of one run, in their order."""
        with self._read() as connection:
            return events.events_of(connection, run_id)

    def unfinished(self, before: datetime) -> Sequence[ReplacementView]:
        """The runs without a recorded end whose last event is older than `before`."""
        with self._read() as connection:
            return queries.unfinished(connection, before)

    def verify(self, noted_head: str | None = None) -> chain.Verification:
        """Recompute every hash; `noted_head`, the head of an earlier verification, must still exist."""
        rows = select(schema.events).order_by(schema.events.c.run_id, schema.events.c.number)
        with self._read() as connection:
            schema.read_one_snapshot(connection)
            found = connection.execute(rows)
            heads = connection.execute(select(schema.heads).order_by(schema.heads.c.id)).all()
            return chain.verify(
                (chain.Row(**row._mapping) for row in found),
                [chain.Head(**row._mapping) for row in heads],
                noted_head=noted_head,
            )

    def claim(self, key: str, token_name: str, request_digest: str, workflow_id: str) -> KeyEntry:
        """Claim an idempotency key before a start.

        `is_ours` in the result means that the caller has to start the run. Raises `KeyConflict` if the key was used for
        another request.
        """
        with self._write() as connection:
            return idempotency.claim(connection, key, token_name, request_digest, workflow_id)

    def remember(
        self, key: str, token_name: str, request_digest: str, workflow_id: str, run_id: str
    ) -> KeyEntry:
        """Store the run of an idempotency key after the start; if a run is stored already, return that one."""
        with self._write() as connection:
            return idempotency.remember(
                connection,
                key=key,
                token_name=token_name,
                request_digest=request_digest,
                workflow_id=workflow_id,
                run_id=run_id,
            )

    def recall(self, key: str) -> KeyEntry | None:
        """The entry of an idempotency key; None if the key is unknown."""
        with self._read() as connection:
            return idempotency.recall(connection, key)

    def release(self, key: str) -> None:
        """Delete the claim on a key after a refused start, so that the key can be used again."""
        with self._write() as connection:
            idempotency.release(connection, key)

    def give_up(self, key: str) -> None:
        """Give up the claim on a key after a start whose outcome is unknown, so that the next request takes it over."""
        with self._write() as connection:
            idempotency.give_up(connection, key)

    @contextmanager
    def _write(self) -> Iterator[Connection]:
        with (
            _database_errors(self._engine),
            self._engine.connect().execution_options(writes=True) as connection,
            connection.begin(),
        ):
            yield connection

    @contextmanager
    def _read(self) -> Iterator[Connection]:
        with _database_errors(self._engine), self._engine.connect() as connection:
            yield connection


@contextmanager
def _database_errors(engine: Engine) -> Iterator[None]:
    """Turn errors of the database into `AuditUnavailable`, with its URL but without the password."""
    url = engine.url.render_as_string(hide_password=True)
    try:
        yield
    except ProgrammingError as error:
        way_out = "run `replace-etcd audit migrate` with the URL of the owner of the tables"
        raise AuditUnavailable(
            f"the audit database {url} refused: {_first_line(error)}; {way_out}"
        ) from error
    except SQLAlchemyError as error:
        raise AuditUnavailable(
            f"the audit database {url} cannot be used: {_first_line(error)}; check REPLACE_ETCD_AUDIT"
        ) from error


def _first_line(error: SQLAlchemyError) -> str:
    origin = getattr(error, "orig", None) or error
    return (str(origin).strip().splitlines() or [type(origin).__name__])[0]
