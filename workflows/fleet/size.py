"""Keeps the result, the progress and the state of `ReplaceFailedReplicas` below Temporal's limit of 2 MiB a payload.

A fleet accepts only as many replicas as fit with their texts cut to the minimum (`room_for`). Each payload then cuts
the texts only as far as it has to (`fitted`).
"""

from collections.abc import Callable, Sequence

from pydantic_core import to_json

from replace_etcd.models.failed_replicas import LONGEST_REASON, FailedReplica, Stage
from replace_etcd.models.reason import truncated
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import LONG_AGO

MOST_BYTES = 2_000_000
ROOM_FOR_REPLICAS, ROOM_FOR_STEPS = 1_750_000, 190_000
"""The rest of `MOST_BYTES` is for the request, the answers, and the run's own reason."""
SHORTEST_REASON, SHORTEST_NAME = 10, 63
"""No reason, and no name of a claim or a volume, is cut to fewer characters than this."""
LONGEST_POD, LONGEST_NODE = 63, 253


def size_of(value: object) -> int:
    """The bytes of a value's JSON."""
    return len(to_json(value))


def room_for(row: FailedReplica, workflow_id: str, *, new_volume: bool) -> int:
    """The most bytes that this replica's row may grow to, if its texts are cut to the minimum."""
    name = "x" * SHORTEST_NAME + "…" if new_volume else ""
    moment = LONG_AGO.replace(microsecond=1)  # JSON omits a fraction of zero
    grown = {
        "replica": row.replica or "x" * LONGEST_POD,
        "node": row.node or "x" * LONGEST_NODE,
        # The stage and the outcome with the longest names.
        "stage": Stage.ALREADY_RUNNING,
        "outcome": Outcome.LEFT_INCOMPLETE,
        # JSON needs six bytes for a NUL, and no character needs more.
        "reason": "\0" * SHORTEST_REASON + "…",
        "workflow_id": row.workflow_id or workflow_id,
        "run_id": "x" * 36,  # a UUID
        "started_at": moment,
        "ended_at": moment,
        "approved_digest": "x" * 24,  # a digest is cut to 24 hexadecimal digits
        "digest_without_node": "x" * 24,
        "lost_lease": moment.isoformat(),
        "claim_to_delete": name,
        "volume_to_keep": name,
    }
    return size_of(row.model_copy(update=grown)) + len(",")


def fitted[T](rows: Sequence[FailedReplica], build: Callable[[list[FailedReplica]], T]) -> T:
    """Build a payload from the replicas, with their texts cut as far as the limit requires."""
    payload = build(list(rows))
    for length in (LONGEST_REASON // 2, LONGEST_REASON // 6, SHORTEST_REASON):
        if size_of(payload) <= MOST_BYTES:
            break
        payload = build([_shortened(row, length) for row in rows])
    return payload


def _shortened(row: FailedReplica, length: int) -> FailedReplica:
    name_length = max(length, SHORTEST_NAME)
    lengths = {"reason": length, "claim_to_delete": name_length, "volume_to_keep": name_length}
    cut = {field: truncated(getattr(row, field), most) for field, most in lengths.items()}
    if length == SHORTEST_REASON:  # `room_for` leaves no room for the wording
        cut["reason"] = str(cut["reason"])
    return row.model_copy(update=cut)
