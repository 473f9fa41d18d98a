"""A replacement in place on real kubelets: `kubectl replace-etcd start --yes` against a script without any check."""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.models import Machine, Model, Spread, machine, save, spread
from benchmarks.say import say
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from tests.support.backends.real_nodes import RealNodesBackend, real_nodes_backend
from tests.support.product import NAMESPACE, ProductHarness, running_product
from tests.support.restore_script import typed

SCRIPT = Path(__file__).with_name("in_place.sh")
COMMAND = ("kubectl", "replace-etcd", "start", "-n", NAMESPACE, "--procedure", "in-place", "--yes")
RESTARTS = 2
"""After these, Kubernetes has recorded the failure for ten seconds, as it has before any person arrives."""


class Comparison(Model):
    """The seconds from the command to three Ready voters."""

    script: Spread
    command: Spread


class InPlace(Model):
    """The result of the benchmark."""

    machine: Machine
    by_size: dict[str, Comparison]


async def _timed(product: ProductHarness[RealNodesBackend], *words: str | Path) -> float:
    await product.backend.damage()
    failed = await product.backend.until_pod(
        lambda pod: pod["status"]["containerStatuses"][0]["restartCount"] >= RESTARTS
    )
    began = time.monotonic()

    async def seconds_until_ready() -> float:
        """Both ways promote the member before its next pod starts, so that pod has the third Ready voter."""
        uid = failed["metadata"]["uid"]
        await product.backend.until_pod(lambda pod: pod["metadata"]["uid"] != uid and is_ready(pod))
        return time.monotonic() - began

    ready = asyncio.create_task(seconds_until_ready())
    code, said = await typed(product, product.directory, *words)
    if code:
        sys.exit(said)
    seconds = await ready
    say(f"{said if words == COMMAND else ''}{Path(words[0]).name}: {seconds:.1f} s")
    return seconds


async def _compare(runs: int, size: str) -> Comparison:
    """With data, the script also saves a snapshot, and leaves the file on the survivor's volume."""
    script = (SCRIPT, NAMESPACE, *(["snapshot"] if size != "0" else []))
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with running_product(real_nodes_backend(Path(name), database_size=size), Path(name)) as product:
            rounds = [[await _timed(product, *words) for words in (script, COMMAND)] for _ in range(runs)]
    theirs, ours = (spread(list(each)) for each in zip(*rounds, strict=True))
    return Comparison(script=theirs, command=ours)


def run(runs: int, sizes: list[str]) -> None:
    """Run the benchmark, and save the result."""
    result = InPlace(machine=machine(), by_size={size: asyncio.run(_compare(runs, size)) for size in sizes})
    say(f"written: {save('in-place', result)}")
