"""The time without service after a lost quorum: `RecoverEtcd` against the vendor's restore as a script.

Each way gets a new lab with real etcd, in which two of three members are destroyed.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from benchmarks.models import Machine, Model, Spread, machine, save, spread
from benchmarks.processes import memory_mib
from benchmarks.say import say
from lab.options import LabOptions
from replace_etcd.snapshot.file import mebibytes
from replace_etcd.temporal.replacements import has_worker
from tests.support.product import NAMESPACE, ProductHarness, product_in_lab, until
from tests.support.recovery import recover
from tests.support.restore_script import typed

SCRIPT = Path(__file__).with_name("vendor_restore.sh")
SAVED = "/var/lib/etcd/saved.db"


class Recoveries(Model):
    """The result of the benchmark."""

    machine: Machine
    vendor_seconds: Spread
    recover_seconds: Spread
    worker_peak_mib: dict[str, float] = {}
    """By the size of the database."""


async def _by_recover(product: ProductHarness, _: Path) -> None:
    result = await recover(product, "kube-etcd")
    if result.outcome != "recovered":
        raise SystemExit(result.reason)
    for each in (step for step in result.steps if step.finished_at):
        say(f"  {each.name}: {(each.finished_at - each.started_at).total_seconds():.1f} s")


async def _by_vendor(product: ProductHarness, snapshot: Path) -> None:
    code, said = await typed(product, product.directory, SCRIPT, snapshot)
    if code:
        raise SystemExit(said)


async def _save_snapshot(product: ProductHarness, file: Path) -> None:
    await product.etcdctl("kube-etcd-2", "snapshot", "save", SAVED, seconds=300)
    with await asyncio.to_thread(file.open, "wb") as saved:
        command = ["sh", "-c", f"cat {SAVED}; rm {SAVED}"]

        async def write(chunk: bytes) -> None:
            saved.write(chunk)

        await product.cluster.stream(
            NAMESPACE, "kube-etcd-2", "kube-etcd", command, write, seconds=300, silence=60
        )


async def _timed(
    way: Callable[[ProductHarness, Path], Awaitable[None]], options: LabOptions
) -> tuple[float, float]:
    """Return the seconds without service, and the worker's peak of memory."""
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with product_in_lab(options, Path(name), REPLACE_ETCD_SNAPSHOT_DIR=name) as product:

            async def is_healthy() -> bool:
                return (
                    sum(member.healthy for member in (await product.lab.status()).members) == options.members
                )

            snapshot = Path(name) / "vendor.db"
            if way is _by_vendor:
                await _save_snapshot(product, snapshot)
            await product.lab.destroy("kube-etcd-0", "corrupt-db")
            await product.lab.destroy("kube-etcd-1", "corrupt-wal")
            await until(lambda: has_worker(product.client, "replace-etcd"))
            began = time.monotonic()
            await way(product, snapshot)
            await until(is_healthy)
            seconds = time.monotonic() - began
            peak = round(memory_mib(product.worker.pid or 0, "VmHWM"))
    say(f"{way.__name__.strip('_')}: {seconds:.1f} s, and the worker had {peak} MiB")
    return seconds, peak


def run(runs: int, options: LabOptions) -> None:
    """Run the benchmark, and save the result."""
    here = machine()
    rounds = [[asyncio.run(_timed(way, options)) for way in (_by_recover, _by_vendor)] for _ in range(runs)]
    ours, theirs = (spread([seconds for seconds, _ in each]) for each in zip(*rounds, strict=True))
    small = options.model_copy(update={"database_size": options.database_size // 4})
    peaks = {
        mebibytes(small.database_size): asyncio.run(_timed(_by_recover, small))[1],
        mebibytes(options.database_size): max(each[0][1] for each in rounds),
    }
    result = Recoveries(machine=here, vendor_seconds=theirs, recover_seconds=ours, worker_peak_mib=peaks)
    say(f"written: {save('recovery', result)}")
