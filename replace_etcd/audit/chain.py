"""The chain of hashes that reveals changed events; no I/O.

Each event has the hash of the previous event of its run. Each append also writes a head: the newest hash of that run,
and the hash of the previous head. So a changed, deleted or moved event breaks the chain of its run, and a deleted run
is still named by a head. If the newest heads are deleted as well, only a head that was noted outside the database
reveals it.
"""

import hashlib
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields
from typing import Any

BEGINNING = "0" * 64


@dataclass(frozen=True)
class Row:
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


@dataclass(frozen=True)
class Head:
    """The row that each append writes: the hash of the run's newest event, and the hash of the previous head."""

    id: int
    run_id: str
    number: int
    event_hash: str
    previous: str
    hash: str


HASHED_FIELDS = tuple(field.name for field in fields(Row) if field.name not in ("id", "hash"))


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
    return _sha256([values[name] for name in HASHED_FIELDS])


def head_hash(position: int, run_id: str, number: int, newest: str, previous: str) -> str:
    """The hash of a head."""
    return _sha256([position, run_id, number, newest, previous])


def _sha256(value: list[Any]) -> str:
    return hashlib.sha256(canonical(value).encode()).hexdigest()


def verify(rows: Iterable[Row], heads: Sequence[Head], *, noted_head: str | None = None) -> Verification:
    """Recompute every hash; `rows` are sorted by run and number, `heads` by id."""
    problems: list[str] = []
    newest: dict[str, Row] = {}
    hashes: dict[tuple[str, int], str] = {}
    for row in rows:
        problems += _problems_of_row(row, newest.get(row.run_id))
        newest[row.run_id] = row
        hashes[row.run_id, row.number] = row.hash
    problems += _problems_of_heads(heads, hashes, newest)
    if noted_head is not None and noted_head not in {head.hash for head in heads}:
        problems.append(
            f"the noted head {noted_head} is missing: the newest events were deleted or rewritten"
        )
    head = heads[-1].hash if heads else BEGINNING
    return Verification(len(newest), len(hashes), head, problems)


def _problems_of_row(row: Row, before: Row | None) -> list[str]:
    number, previous = (before.number, before.hash) if before else (0, BEGINNING)
    where = f"run {row.run_id}, event {row.number} ({row.key})"
    problems = []
    if row.number != number + 1:
        problems.append(f"run {row.run_id}: event {row.number} follows event {number}: an event is missing")
    elif row.previous != previous:
        problems.append(f"{where} does not follow the event before it: an event was reordered or replaced")
    if event_hash({name: getattr(row, name) for name in HASHED_FIELDS}) != row.hash:
        problems.append(f"{where} was changed")
    return problems


def _problems_of_heads(
    heads: Sequence[Head], hashes: dict[tuple[str, int], str], newest: dict[str, Row]
) -> list[str]:
    problems, previous, covered = [], BEGINNING, dict.fromkeys(newest, 0)
    missing: set[str] = set()
    for position, head in enumerate(heads, start=1):
        if head.id != position or head.previous != previous:
            problems.append(f"head {head.id} does not follow the head before it: a head is missing")
        if head_hash(head.id, head.run_id, head.number, head.event_hash, head.previous) != head.hash:
            problems.append(f"head {head.id} was changed")
        previous = head.hash
        if head.run_id not in newest:
            missing.add(head.run_id)
        elif hashes.get((head.run_id, head.number)) != head.event_hash:
            problems.append(
                f"run {head.run_id}: event {head.number} is missing, or is not the one that head {head.id} names"
            )
        covered[head.run_id] = head.number
    problems += [
        f"run {run_id} is missing: a head names it, but it has no event" for run_id in sorted(missing)
    ]
    for run_id, row in newest.items():
        if covered[run_id] < row.number:
            problems.append(f"run {run_id}: event {row.number} has no head: replace-etcd did not write it")
    return problems
