"""Runs the cells of a recovery on one lab, many in one run, and prints the table.

Each round takes every path once, so a matrix that is stopped early has some cells of every row. A run that breaks the
promise fails all of its cells, and its lab is replaced; `--only` finds the cell.
"""

import argparse
import asyncio
import re
import sys
import tempfile
from collections import Counter
from contextlib import suppress
from pathlib import Path as File

from lab.fixture.names import REPLICAS
from lab.options import LabOptions
from tests.robustness.cells import Scenario, Way, as_json, cells
from tests.robustness.full import key_of, known, spread, table
from tests.robustness.matrix import CLEAN, STEADY
from tests.robustness.recovery.cells import FAULTS, ROWS, Path, next_scenario
from tests.robustness.recovery.cluster import LabCluster
from tests.robustness.recovery.director import ACTIONS, ADDITIONS, RecoveryRun
from tests.support.backends.lab import as_asked, proxied_lab_backend
from tests.support.faults.killer import Mortal
from tests.support.faults.workers import matrix_worker
from tests.support.product import running_product

ROUND = (
    *((Path.RESTORE, True), (Path.BACK, False), (Way.INTERRUPTED, False), (Path.HELD, False)),
    *((Path.UNDO, True), (Path.UNDO, False), (Path.RESTORE, True), (Path.RESTORE, False)),
    *((Path.LOST_NODE, False), (Path.DELETE, True), (Path.DELETE, False)),
    *((Path.ADD, True), (Path.ADD_BACK, False), (Path.ADD, True), (Path.ADD, False)),
)
"""Each path, and whether a cell ends its run. In this order, each run finds the cluster as it needs it."""
MISSES = 3
MOST_KEPT = 12
"""With more kept databases than this, the old data is deleted: the lab's disks are in memory."""


class Broken(Exception):
    """A run has broken the promise, so its lab cannot be used again."""


class RecoveryMatrix:
    """The cells that are wanted, and their verdicts."""

    def __init__(self, options):
        self._options, self._missed = options, Counter()
        self.verdicts = {key: said for key, said in known(options.resume).items() if said == CLEAN}
        wanted = spread(cells(ROWS, FAULTS), FAULTS)
        self.wanted = [cell for cell in wanted if re.search(options.only, cell.name)]

    def left(self):
        return [cell for cell in self.wanted if key_of(cell) not in self.verdicts]

    async def run(self):
        while self.left():
            with suppress(Broken), tempfile.TemporaryDirectory(prefix="faults-") as name:
                await self._on_one_lab(File(name))

    async def _on_one_lab(self, directory):
        lab = as_asked(LabOptions(etcd=self._options.etcd, spare_nodes=1))
        async with running_product(proxied_lab_backend(lab, directory), directory) as product:
            worker = matrix_worker(directory, STEADY, product.proxy, product.temporal, hurry=True)
            self._product, self._cluster, self._mortal = product, LabCluster(product), Mortal(worker)
            await worker.start()
            try:
                while self.left():
                    for path, ends in ROUND:
                        if scenario := next_scenario(path, self.left(), ends=ends):
                            await self._play(scenario)
            finally:
                await worker.kill()

    async def _play(self, scenario):
        cluster, path = self._cluster, scenario.way
        await self._prepare(path)
        verdict = await RecoveryRun(self._product, cluster, scenario, self._mortal).run()
        if verdict.wrong:
            said = f"{verdict.outcome} ({verdict.reason}): {'; '.join(verdict.wrong)}"
            if not scenario.cells:
                raise AssertionError(f"{path} without any fault: {said}")
            for cell in verdict.reached or scenario.cells:
                self._note(cell, said)
            raise Broken
        for cell in scenario.cells:
            self._missed[cell] += cell not in verdict.reached
            if cell in verdict.reached or self._missed[cell] == MISSES:
                self._note(cell, CLEAN if cell in verdict.reached else "the recovery never came by")
        cluster.serving = len((await cluster.observe()).keys)
        if path is Path.LOST_NODE:
            await cluster.reuse_lost_node()

    async def _prepare(self, path):
        """Bring the cluster into the state in which this path begins, by runs without faults."""
        cluster = self._cluster
        if path in ADDITIONS:
            if not cluster.serving:
                await self._play(Scenario(Path.RESTORE, ()))
            await cluster.lose_member()
            return
        if 0 < cluster.serving < len(REPLICAS):
            await self._play(Scenario(Path.ADD, ()))
        kept = [file for file in (await cluster.observe()).kept if file.endswith("/snap/db")]
        if path in ACTIONS:
            if not (cluster.serving and kept and (path is Path.DELETE or cluster.can_undo)):
                await self._play(Scenario(Path.RESTORE, ()))
            return
        if not cluster.serving and path is Path.LOST_NODE:
            await self._play(Scenario(Path.RESTORE, ()))
        if cluster.serving:
            if len(kept) > MOST_KEPT:
                await self._play(Scenario(Path.DELETE, ()))
            await cluster.lose_quorum(with_node=path is Path.LOST_NODE)

    def _note(self, cell, said):
        self.verdicts[key_of(cell)] = said
        if self._options.resume is not None:
            with self._options.resume.open("a") as file:
                file.write(as_json(cell, said) + "\n")
        print(f"{cell.name}: {said}", flush=True)  # noqa: T201 - the runner's output


def main():
    """0 where every wanted cell is clean; the table is printed after Ctrl-C too."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--resume", type=File, help="file of verdicts, read first and written as they come")
    parser.add_argument("--only", default="", help="a regular expression for the names of cells")
    parser.add_argument("--etcd", type=File, help="folder with etcd, etcdctl and etcdutl")
    matrix = RecoveryMatrix(parser.parse_args())
    with suppress(KeyboardInterrupt):
        asyncio.run(matrix.run())
    clean = sum(matrix.verdicts.get(key_of(cell)) == CLEAN for cell in matrix.wanted)
    summary = f"{clean} of {len(matrix.wanted)} cells clean, {len(matrix.left())} not played"
    print("\n".join([*table(ROWS, matrix.verdicts, FAULTS), summary]))  # noqa: T201
    return 0 if matrix.wanted and clean == len(matrix.wanted) else 1


if __name__ == "__main__":
    sys.exit(main())
