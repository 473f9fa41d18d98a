"""The quick tier of the fault matrix: every cell, against the model of etcd that is checked against real etcd.

`python -m tests.robustness.quick [REGEX]` runs the cells with matching names, many in one replacement, and prints the
table. The full tier runs the same cells with real etcd (tests/robustness/full.py).
"""

from __future__ import annotations

import asyncio
import re
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

import worker
from tests.robustness.cells import Cell, Row, Way, cells
from tests.robustness.full import key_of, table
from tests.robustness.matrix import Result, a_matrix
from tests.robustness.recovery.cells import ROWS
from tests.support.faults.nodes import ModelCluster

AT_ONCE = 20
ELSEWHERE = {
    "request_cancellation": "asks Temporal, and nothing on the wire",
    "protect_stuck_replacement": "the janitor has tests of its own",
    "delete_old_data": "needs a log, which the model lacks; comes after the verification, and may be left undone",
    **dict.fromkeys(
        ("stop_rollouts", "recreate_failed_pod", "adopt_replaced_pod"),
        "the model has data only on claims; tests/nodes/test_without_claim.py has a few interruptions",
    ),
    **{row.activity: "a recovery needs etcd's files: see tests/robustness/recovery" for row in ROWS},
    "diagnose": "only reads, in a workflow of its own",
    "discover_etcd": "only reads, in a workflow of its own",
    "survey_etcd": "only reads, in a workflow of its own",
    "append_audit_events": "writes into the audit, which has tests of its own",
    "send_notification": "asks receivers, and nothing of the admin cluster",
}


def activities() -> set[str]:
    """Every activity of the product, by the worker's own list."""
    names = {name: getattr(kind, name) for kind in worker.STEPS for name in dir(kind)}
    return {name for name, found in names.items() if hasattr(found, "__temporal_activity_definition")}


def report(cell: Cell, said: str) -> None:
    """Print each result as it arrives."""
    print(f"{cell.name}: {said}", flush=True)  # noqa: T201 - the runner's output


async def play(
    chosen: Callable[[Cell], bool], ways: Sequence[Way] = tuple(Way)
) -> tuple[list[Row], list[Cell], Result]:
    """Run the chosen cells of these paths."""
    with tempfile.TemporaryDirectory(prefix="faults-") as name:
        async with a_matrix(Path(name), ModelCluster, AT_ONCE, hurry=True) as matrix:
            rows = await matrix.rows(ways)
            wanted = [cell for cell in cells(rows) if chosen(cell)]
            return rows, wanted, await matrix.play(wanted, report)


def main() -> int:
    """0 where every cell is clean, and no activity of the product is missing in the table."""
    name = re.compile(" ".join(sys.argv[1:]))
    rows, wanted, result = asyncio.run(play(lambda cell: bool(name.search(cell.name))))
    verdicts = {key_of(cell): said for cell, said in result.verdicts.items()}
    missing = activities() - set(ELSEWHERE) - {row.activity for row in rows}
    summary = (
        f"{len(wanted)} cells in {result.scenarios} replacements, the worker killed {result.kills} times"
    )
    print("\n".join([*table(rows, verdicts), summary, *result.apart, *result.wrong, *result.hung]))  # noqa: T201
    if missing:
        print(f"without a row: {', '.join(sorted(missing))}")  # noqa: T201
    return 1 if result.wrong or result.apart or missing or set(result.verdicts) != set(wanted) else 0


if __name__ == "__main__":
    sys.exit(main())
