"""What local mode adds to a replacement: `start --local` against `start --watch` with a worker that already runs.

Each command is timed from exec to exit, and takes a snapshot. Local mode always asks for approval, so the shared run
asks, too, and gets it at once. The cluster is the tests' model, whose replacements take nearly the same time in every
run. Each local command starts with an empty state directory.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

from temporalio.client import Client

from benchmarks.models import Machine, Model, Spread, machine, save, spread
from benchmarks.say import say
from replace_etcd.models.request import Approval
from replace_etcd.temporal import replacements
from tests.support.local_mode import person
from tests.support.product import product_on_model

POLL_SECONDS = 0.2


class LocalMode(Model):
    """The result of the benchmark."""

    machine: Machine
    shared_seconds: Spread
    local_seconds: Spread
    added_seconds: Spread
    """The difference within each round."""


async def _approve(client: Client, user_cluster: str) -> None:
    run = replacements.handle(client, replacements.workflow_id_of(user_cluster), None)
    while True:
        with suppress(replacements.AnswerRejected):
            return await replacements.answer(
                run, "approve", Approval(approver="bench"), within=timedelta(minutes=1)
            )
        await asyncio.sleep(POLL_SECONDS)


async def _measure(runs: int, directory: Path) -> LocalMode:
    here, shared, local = machine(), [], []
    async with product_on_model(directory) as product, product.with_worker():

        async def failed() -> str:
            return (await product.backend.failed_cluster("Parallel")).namespace

        for number in range(runs + 1):  # the first round warms the caches, and is not counted
            namespace, began = await failed(), time.monotonic()
            command = product.run_cli("start", namespace, "--require-approval", "--watch")
            (code, output, errors), _ = await asyncio.gather(command, _approve(product.client, namespace))
            if code:
                raise SystemExit(output + errors)
            shared.append(time.monotonic() - began)
            async with person(directory, product.backend.worker_kubeconfig, f"person-{number}") as somebody:
                namespace, began = await failed(), time.monotonic()
                await somebody.runs("start", "-n", namespace, "--yes")
                local.append(time.monotonic() - began)
            say(f"{number}/{runs}: shared {shared[-1]:.2f} s, local {local[-1]:.2f} s")
    return LocalMode(
        machine=here,
        shared_seconds=spread(shared[1:]),
        local_seconds=spread(local[1:]),
        added_seconds=spread(one - other for one, other in zip(local[1:], shared[1:], strict=True)),
    )


def run(runs: int) -> None:
    """Run the benchmark, and save the result."""
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        result = asyncio.run(_measure(runs, Path(name)))
    say(f"local mode adds {result.added_seconds.median:.2f} s (median); the limit is 3 s")
    say(f"written: {save('local', result)}")
