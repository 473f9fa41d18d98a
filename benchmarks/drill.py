"""A drill of one member against the replacement of that member, in local mode, with an empty database."""

import asyncio
import statistics
import tempfile
import time
from pathlib import Path

from benchmarks.replacement import START, replaced
from benchmarks.say import say
from lab.fixture.names import NAMESPACE
from tests.support.backends.real_nodes import FAILED, RealNodesBackend, real_nodes_backend
from tests.support.clients.local_mode import person

DRILL = ("drill", "-n", NAMESPACE, "--procedure", "in-place", "--replica", FAILED)


async def _drilled(backend: RealNodesBackend) -> float:
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with person(Path(name), backend.lab.kubeconfig) as user:
            began = time.monotonic()
            await (await user.begins(*DRILL)).ends(0)
            return time.monotonic() - began


async def _ratios(runs: int) -> list[float]:
    ratios = []
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with real_nodes_backend(Path(name)) as backend:
            for _ in range(runs):
                drill = await _drilled(backend)
                say(f"drill: {drill:.1f} s")
                ratios.append(drill / (await replaced(backend, "0", *START)).seconds)
    return ratios


def run(runs: int) -> None:
    """Run both in turns, and print the ratio of their times."""
    ratios = asyncio.run(_ratios(runs))
    say(f"drill / replacement: {statistics.median(ratios):.2f} ({min(ratios):.2f}-{max(ratios):.2f})")
