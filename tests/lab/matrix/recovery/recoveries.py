"""One lab on which recoveries run one after the other, each from the state in which its path begins."""

from contextlib import asynccontextmanager

from lab.fixture.names import REPLICAS
from lab.options import LabOptions
from tests.lab.matrix.cells import Scenario
from tests.lab.matrix.matrix import STEADY
from tests.lab.matrix.recovery.cells import RENAMES, STARTS, WITH_SOUND_DATA, Path
from tests.lab.matrix.recovery.cluster import LabCluster
from tests.lab.matrix.recovery.director import ACTIONS, ADDITIONS, RecoveryRun
from tests.support.backends.lab import proxied_lab_backend
from tests.support.faults.killer import Mortal
from tests.support.faults.workers import matrix_worker
from tests.support.product import running_product

MOST_KEPT = 12
"""With more kept databases than this, the old data is deleted: the lab's disks are in memory."""


class Recoveries:
    """Runs scenarios. After a verdict that is not clean, the lab cannot be used again."""

    def __init__(self, product, worker):
        self._product, self._mortal = product, Mortal(worker)
        self.cluster = LabCluster(product)

    async def run(self, scenario):
        """Run a scenario, and return its verdict."""
        await self._prepare(scenario.way)
        verdict = await RecoveryRun(self._product, self.cluster, scenario, self._mortal).run()
        if not verdict.wrong:
            self.cluster.serving = len((await self.cluster.observe()).keys)
            if scenario.way is Path.LOST_NODE:
                await self.cluster.reuse_lost_node()
        return verdict

    async def run_without_faults(self, path):
        """Run a path, assert that the judge finds nothing, and return the verdict."""
        verdict = await self.run(Scenario(path, ()))
        assert not verdict.wrong, f"{path} ended as {verdict.outcome} ({verdict.reason}): {verdict.wrong}"
        return verdict

    async def needed_before(self, path):
        """Return the path that has to run before this path can begin; None if there is none."""
        cluster = self.cluster
        if path in WITH_SOUND_DATA:  # these paths follow all others, or have a lab of their own
            return Path.START if path is Path.UPDATE and not cluster.serving else None
        if not cluster.serving:
            return Path.RESTORE if path in (*ADDITIONS, *ACTIONS, Path.LOST_NODE) else None
        if path in ADDITIONS:
            return None
        if cluster.serving < len(REPLICAS):
            return Path.ADD
        kept = [file for file in (await cluster.observe()).kept if file.endswith("/snap/db")]
        if path in ACTIONS:
            return None if kept and (path is Path.DELETE or cluster.can_undo) else Path.RESTORE
        return Path.DELETE if len(kept) > MOST_KEPT else None

    async def _prepare(self, path):
        while needed := await self.needed_before(path):
            await self.run_without_faults(needed)
        if path in STARTS:
            await self.cluster.restart_in_order()
        elif path in (Path.UPDATE, *RENAMES):
            await self.cluster.change_peer_port(of_all=path in RENAMES)
        elif path in ADDITIONS:
            await self.cluster.lose_member()
        elif path not in ACTIONS and self.cluster.serving:
            await self.cluster.lose_quorum(with_node=path is Path.LOST_NODE)


@asynccontextmanager
async def recoveries_in_lab(directory, kubernetes):
    """Start a lab and a worker behind the proxy."""
    backend = proxied_lab_backend(LabOptions(kubernetes=kubernetes, spare_nodes=1), directory)
    async with running_product(backend, directory) as product:
        worker = matrix_worker(directory, STEADY, product.proxy, product.temporal, hurry=True)
        await worker.start()
        try:
            yield Recoveries(product, worker)
        finally:
            await worker.kill()
