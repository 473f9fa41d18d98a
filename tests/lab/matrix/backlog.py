"""The queue of scenarios that are left to run, including the cells that finished scenarios missed.

Many tasks take from it. None waits for the longest scenario of a round: missed cells are packed again as soon as
nothing else is left to start.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Sequence

from tests.lab.matrix.cells import Cell, Scenario, pack

PACKED = 2
"""So often a cell shares a replacement with others; then it has one to itself."""


class Backlog:
    """Hands out cells in scenarios; a cell is queued again if its scenario failed or missed it."""

    def __init__(self, wanted: Iterable[Cell]) -> None:
        self._scenarios = _in_order(pack(wanted))
        self._missed: list[Cell] = []
        self._tries: Counter[Cell] = Counter()
        self._played = 0
        self._changed = asyncio.Condition()

    async def next(self) -> Scenario | None:
        """Return the next scenario, or None if all cells are settled; wait while cells may be queued again."""
        async with self._changed:
            await self._changed.wait_for(lambda: self._scenarios or self._missed or not self._played)
            if not self._scenarios:
                self._scenarios, self._missed = self._repacked(), []
            if not self._scenarios:
                return None
            self._played += 1
            return self._scenarios.pop(0)

    async def done(self, *, missed: Sequence[Cell] = (), apart: Sequence[Cell] = ()) -> None:
        """Queue the cells that a finished scenario missed or, if it failed, all of its cells in two halves."""
        middle = len(apart) // 2
        halves = [scenario for half in (apart[:middle], apart[middle:]) for scenario in pack(half)]
        async with self._changed:
            self._played -= 1
            self._scenarios[:0] = halves
            self._missed += missed
            self._tries.update(missed)
            self._changed.notify_all()

    def _repacked(self) -> list[Scenario]:
        alone = [cell for cell in self._missed if self._tries[cell] >= PACKED]
        together = [cell for cell in self._missed if self._tries[cell] < PACKED]
        return _in_order([*pack(together), *(scenario for cell in alone for scenario in pack([cell]))])


def _in_order(scenarios: Iterable[Scenario]) -> list[Scenario]:
    """Sort the scenarios: those that kill a worker together, then the longest first."""
    return sorted(scenarios, key=lambda scenario: (not scenario.kills, -len(scenario.cells)))
