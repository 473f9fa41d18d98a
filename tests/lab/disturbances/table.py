"""Runs cells on labs, keeps each verdict in a file, and prints the table."""

import asyncio
import json
import tempfile
import time
import traceback
from collections import deque
from contextlib import asynccontextmanager
from dataclasses import asdict
from pathlib import Path

from lab.options import LabOptions
from tests.lab.disturbances.cells import CELLS, PROCEDURES, Cell, Moment, name_of
from tests.lab.disturbances.director import Director, Verdict
from tests.lab.disturbances.disturbances import DISTURBANCES
from tests.support.backends.lab import proxied_lab_backend
from tests.support.faults.workers import instrumented_worker
from tests.support.product import running_product

CELL_WITHIN = 480
SIGNS = {"recovered": "+", "replaced": "+", "refused": "r", "declined": "r", "rolled_back": "b"}
LEGEND = """\
Each cell has three signs: before the plan, during the approval, in mid-run; after the vote, before three steps.
Clean: + succeeded, w succeeded once the disturbance had ended, r refused, b rolled back, i left incomplete.
Otherwise: X harm, ? not judged, . not run, - does not apply."""


@asynccontextmanager
async def product_for_cells(directory):
    """Start a lab, and a worker whose requests name their step."""
    backend = proxied_lab_backend(LabOptions(kubernetes="real"), directory)
    async with running_product(backend, directory) as product:
        worker = instrumented_worker(
            directory,
            "worker",
            product.proxy,
            product.temporal,
            hurry=True,
            snapshot_dir=directory,
            failure_probe_seconds=0,
            janitor_interval_seconds=0,
            command_timeout_seconds=3,
        )
        await worker.start()
        try:
            yield product
        finally:
            await worker.kill()


class Table:
    """The verdicts by the names of their cells. The file has a line for each, and a later line counts."""

    def __init__(self, file):
        self._file = file
        lines = file.read_text().splitlines() if file.exists() else []
        self.verdicts = {name: Verdict(**fields) for name, fields in map(json.loads, lines)}

    def keep(self, cell, verdict):
        self.verdicts[cell.name] = verdict
        with self._file.open("a") as file:
            file.write(json.dumps([cell.name, asdict(verdict)]) + "\n")

    async def run(self, cells, labs=1):
        """Run the cells that apply. A lab serves one cell after the other, until a cell is not clean."""
        left = deque(cell for cell in cells if not cell.why_not)
        async with asyncio.TaskGroup() as group:
            for _ in range(min(labs, len(left))):
                group.create_task(self._work_off(left))

    async def _work_off(self, left):
        while left:
            with tempfile.TemporaryDirectory(prefix="disturbances-") as directory:
                async with product_for_cells(Path(directory)) as product:
                    is_usable = True
                    while left and is_usable:
                        is_usable = (await self._run(product, left.popleft())).is_clean

    async def _run(self, product, cell):
        director, began = Director(product, cell), time.monotonic()
        try:
            await asyncio.wait_for(director.run(), CELL_WITHIN)
        except Exception as error:
            frames = traceback.extract_tb(error.__traceback__)
            own = [frame.name for frame in frames if Path(frame.filename).parent == Path(__file__).parent]
            director.verdict.error = f"{error!r} in {' > '.join(own)}"
        director.verdict.seconds = round(time.monotonic() - began)
        self.keep(cell, director.verdict)
        return director.verdict

    def problems(self, cells):
        """Return a line for each of these cells that applies and is not clean."""
        verdicts = {
            cell: self.verdicts.get(cell.name, Verdict(error="not run")) for cell in cells if not cell.why_not
        }
        return [
            f"{cell.name}: {'; '.join(verdict.harm) or verdict.error} ({verdict.reason})"
            for cell, verdict in verdicts.items()
            if not verdict.is_clean
        ]

    @property
    def summary(self):
        applying = sum(not cell.why_not for cell in CELLS)
        clean = sum(verdict.is_clean for verdict in self.verdicts.values())
        return f"{applying} of {len(CELLS)} cells apply, {len(self.verdicts)} have run, {clean} are clean"

    def __str__(self):
        rows = [["", *(disturbance.name for disturbance in DISTURBANCES)]]
        for procedure in PROCEDURES:
            signs = [
                " ".join(self._sign(Cell(procedure, disturbance, moment)) for moment in Moment)
                for disturbance in DISTURBANCES
            ]
            rows.append([name_of(procedure), *signs])
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines = ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]
        reasons = [f"- {cell.name.rpartition('/')[0]}: {cell.why_not}" for cell in CELLS if cell.why_not]
        problems = self.problems([cell for cell in CELLS if cell.name in self.verdicts])
        return "\n".join([*lines, "", LEGEND, *dict.fromkeys(reasons), "", *problems, self.summary])

    def _sign(self, cell):
        verdict = self.verdicts.get(cell.name)
        if verdict is None:
            return "-" if cell.why_not else "."
        if not verdict.is_clean:
            return "X" if verdict.harm else "?"
        sign = SIGNS.get(verdict.outcome, "i")
        return "w" if sign == "+" and verdict.waited_in else sign
