"""The chain of hashes that reveals changed events; no I/O.

Each event has the hash of the previous event of its run. Each append also writes a head: the newest hash of that run,
and the hash of the previous head. So a changed, deleted or moved event breaks the chain of its run, and a deleted run
is still named by a head. If the newest heads are deleted as well, only a head that was noted outside the database
reveals it.
"""

import hashlib
import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from pydantic_core import to_json

BEGINNING = "0" * 64


class Row(NamedTuple):
    """An event as it is stored; the hash covers all fields but `id` and `hash`."""

    id: int
    run_id: str
    number: int
    key: str
    kind: str
    at: str
    workflow_id: str
    user_cluster: str | None
    replica: str | None
    incident: str | None
    outcome: str | None
    body: str
    previous: str
    hash: str


class Head(NamedTuple):
    """The row that each append writes: the hash of the run's newest event, and the hash of the previous head."""

    id: int
    run_id: str
    number: int
    event_hash: str
    previous: str
    hash: str

    @property
    def is_changed(self) -> bool:
        """Whether the hash is not that of the other fields."""
        return head_hash(self.id, self.run_id, self.number, self.event_hash, self.previous) != self.hash


@dataclass(frozen=True)
class Verification:
    """The result of verifying the chain: counts, problems, and the newest head, to be noted outside the database."""

    runs: int
    events: int
    head: str
    problems: list[str]


def canonical(value: Any) -> str:
    """Canonical JSON: each value has exactly one text, so that its hash is reproducible."""
    return json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False)


def event_hash(values: dict[str, Any]) -> str:
    """The hash of an event; its fields include the hash of the event before it."""
    return _sha256([values[name] for name in Row._fields[1:-1]])


def head_hash(position: int, run_id: str, number: int, newest: str, previous: str) -> str:
    """The hash of a head."""
    return _sha256([position, run_id, number, newest, previous])


def _sha256(values: Sequence[str | int | None]) -> str:
    """For texts and numbers, `to_json` writes the same bytes as `canonical`, in a fraction of the time."""
    return hashlib.sha256(to_json(values)).hexdigest()


def problems_of_rows(rows: Iterable[Row]) -> Iterator[str]:
    """Recompute the hashes of events that are sorted by run and number."""
    before = None
    for row in rows:
        number, previous = (
            (before.number, before.hash) if before and before.run_id == row.run_id else (0, BEGINNING)
        )
        if row.number != number + 1:
            yield f"run {row.run_id}: event {row.number} follows event {number}: an event is missing"
        elif row.previous != previous:
            yield f"{_where(row)} does not follow the event before it: an event was reordered or replaced"
        yield from changed_rows([row])
        before = row


def changed_rows(rows: Iterable[Row]) -> Iterator[str]:
    """Name each event whose hash is not that of its fields."""
    return (f"{_where(row)} was changed" for row in rows if _sha256(row[1:-1]) != row.hash)


def _where(row: Row) -> str:
    return f"run {row.run_id}, event {row.number} ({row.key})"


def not_as_named(head: Head) -> str:
    """The problem that a run lacks the event that a head names."""
    return f"run {head.run_id}: event {head.number} is missing, or is not the one that head {head.id} names"


def without_head(run_id: str, number: int) -> str:
    """The problem that no head covers the newest event of a run."""
    return f"run {run_id}: event {number} has no head: replace-etcd did not write it"
