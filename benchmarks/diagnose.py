"""Measures `replace-etcd diagnose` from the start of its process to its exit.

One etcd is real, in a lab. The etcd of a fleet is the model of the fault matrix, behind the simulated API server.
"""

import asyncio
import tempfile
import time
from pathlib import Path

from benchmarks.models import Machine, Model, Spread, machine, save, spread
from benchmarks.say import say
from lab.fixture.names import NAMESPACE, REPLICAS
from lab.options import LabOptions
from lab.runner import running_lab
from tests.support.backends.model import MADE_AT_ONCE, model_backend
from tests.support.faults.nodes import ModelCluster
from tests.support.product import run_cli
from tests.support.remedies.diagnosing import diagnosed_when


class Diagnoses(Model):
    """The seconds of the whole command, by case."""

    machine: Machine
    seconds: dict[str, Spread]


async def measure(runs: int, size: int) -> Diagnoses:
    """Measure one etcd, healthy and with failed members, and a fleet of `size` healthy etcd clusters."""
    here, seconds = machine(), {}
    async with running_lab(LabOptions()) as lab:
        one = ["--user-cluster", NAMESPACE]
        seconds["one healthy etcd"] = await _timed(lab.kubeconfig, one, "members are healthy", runs)
        await lab.destroy(REPLICAS[1], "corrupt-wal")
        await diagnosed_when(lab.kubeconfig, NAMESPACE, lambda etcd: "damaged" in etcd["summary"])
        seconds["one etcd with a damaged member"] = await _timed(lab.kubeconfig, one, "FAILED", runs)
    async with running_lab(LabOptions()) as lab:
        for hanging, case in (
            (REPLICAS[:1], "a member that hangs"),
            (REPLICAS[1:], "three members that hang"),
        ):
            for pod in hanging:
                await lab.destroy(pod, "hang")
            seconds[f"one etcd with {case}"] = await _timed(lab.kubeconfig, one, "FAILED", runs)
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with model_backend(Path(name), ModelCluster) as backend:
            at_once = asyncio.Semaphore(MADE_AT_ONCE)

            async def make() -> None:
                async with at_once:
                    await backend.make("Parallel")

            await asyncio.gather(*(make() for _ in range(size)))
            fleet = await _timed(backend.worker_kubeconfig, [], f"no problem in {size} etcd", runs)
            seconds[f"{size} healthy etcd clusters (model)"] = fleet
    return Diagnoses(machine=here, seconds=seconds)


async def _timed(kubeconfig: Path, words: list[str], expected: str, runs: int) -> Spread:
    seconds = []
    for _ in range(runs):
        began = time.monotonic()
        _, output, errors = await run_cli(["diagnose", *words], {"KUBECONFIG": str(kubeconfig)})
        seconds.append(time.monotonic() - began)
        assert expected in output, output + errors  # noqa: S101
    return spread(seconds)


def run(runs: int, size: int) -> None:
    """Run the benchmark and save the results."""
    result = asyncio.run(measure(runs, size))
    save("diagnose", result)
    for case, seconds in result.seconds.items():
        say(f"{case}: {seconds.median:.2f} s ({seconds.minimum:.2f} to {seconds.maximum:.2f})")
