"""The table of a fault matrix."""

from collections.abc import Iterable, Iterator, Sequence

from tests.lab.matrix.cells import Cell, Fault, Row, cells
from tests.lab.matrix.matrix import CLEAN

Key = tuple[str, str, str]


def key_of(cell: Cell) -> Key:
    """The key of a cell in the verdicts of `table`."""
    return (cell.row.way, cell.row.activity, cell.fault)


def table(
    rows: Iterable[Row], verdicts: dict[Key, str], faults: Sequence[Fault] = tuple(Fault)
) -> Iterator[str]:
    """A line for each row: `+` clean, `!` wrong, `.` not run, nothing where there is no such cell."""
    yield "".join(f"{number:>3}" for number in range(1, len(faults) + 1))
    for row in rows:
        there = {cell.fault: verdicts.get(key_of(cell)) for cell in cells([row])}
        marks = [" " if fault not in there else _mark(there[fault]) for fault in faults]
        yield "".join(f"{mark:>3}" for mark in marks) + f"  {row.way}/{row.activity}"
    yield ", ".join(f"{number} {fault}" for number, fault in enumerate(faults, 1))


def _mark(verdict: str | None) -> str:
    return {None: ".", CLEAN: "+"}.get(verdict, "!")
