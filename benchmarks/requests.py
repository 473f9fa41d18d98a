"""Counts the requests that each step of a replacement sends to the API server. The counts do not depend on load.

The replacement runs on the harness of the fault matrix, where each request carries the name of its activity.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from benchmarks.models import Model, save
from benchmarks.say import say
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.temporal import replacements
from tests.support.faults.etcdctl import Answer
from tests.support.faults.nodes import ModelCluster
from tests.support.faults.proxy import Call, command_of
from tests.support.faults.user_cluster import FAILED
from tests.support.faults.workers import matrix_worker
from tests.support.product import product_on_model

QUEUE = "requests"
LIMIT = "--command-timeout="
WORKER = "worker"
"""Requests that the worker sends at its start belong to no step."""


class Silent(ModelCluster):
    """A model of etcd in which a request to the failed member takes the whole time limit, as with real etcd."""

    async def ctl(self, name: str, arguments: Sequence[str]) -> Answer:
        """Run an etcdctl command, and wait for its time limit if it addresses the failed member."""
        answer = await super().ctl(name, arguments)
        if answer.exit_code and not self.runs(FAILED) and any(f"//{FAILED}" in word for word in arguments):
            (limit,) = (word.removeprefix(LIMIT) for word in arguments if word.startswith(LIMIT))
            await asyncio.sleep(float(limit.removesuffix("s")))
        return answer


class StepRequests(Model):
    """The number of requests of one step, by kind, such as `exec etcdctl endpoint status` or `get pods`."""

    step: str
    requests: dict[str, int]

    @property
    def total(self) -> int:
        """The number of all requests."""
        return sum(self.requests.values())

    @property
    def etcdctl(self) -> int:
        """The number of requests that run etcdctl in a pod."""
        return sum(number for what, number in self.requests.items() if what.startswith("exec etcdctl"))


class Requests(Model):
    """The requests of one replacement with the default settings."""

    outcome: str
    steps: list[StepRequests]


def what(call: Call) -> str:
    """Return the kind of a request."""
    if call.is_exec and command_of(call)[0] == "sh":
        return f"exec etcdctl with {len(command_of(call)) - 4} questions"
    if call.is_exec:
        words = [word for word in command_of(call) if not word.startswith("-")]
        start = words.index("etcdctl") if "etcdctl" in words else 0
        return f"exec {' '.join(words[start : start + 3])}" if "etcdctl" in words else f"exec {words[0]}"
    parts = call.path.partition("?")[0].split("/")[3 if call.path.startswith("/api/") else 4 :]
    if parts[:1] == ["namespaces"] and len(parts) > 2:
        parts = parts[2:]
    verb = "watch" if call.is_watch else call.method.lower()
    return " ".join([verb, *parts[:1], *parts[2:]])


async def measure(settings: dict[str, object]) -> Requests:
    """Replace one member, and count the requests."""
    found: dict[str, Counter[str]] = {}
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with product_on_model(Path(name), Silent) as product:
            cluster = await product.backend.make("OrderedReady")
            await product.backend.fail(cluster)
            product.proxy.watchers.append(partial(_count, found))
            process = matrix_worker(
                Path(name), QUEUE, product.proxy, product.temporal, hurry=False, **settings
            )
            await process.start()
            try:
                request = ReplacementRequest(user_cluster=cluster.namespace)
                run = await replacements.start(product.client, request, QUEUE)
                ending = await replacements.ending(run)
            finally:
                await process.stop(grace=5)
    steps = [StepRequests(step=step, requests=dict(counted.most_common())) for step, counted in found.items()]
    return Requests(outcome=str(ending.outcome), steps=steps)


def _count(found: dict[str, Counter[str]], call: Call) -> None:
    if call.activity != WORKER:
        found.setdefault(call.activity, Counter()).update([what(call)])


def run() -> None:
    """Count the requests, print the counts, and save them."""
    result = asyncio.run(measure({"failure_probe_seconds": 10}))
    for step in result.steps:
        said = ", ".join(f"{number} {sort}" for sort, number in step.requests.items())
        say(f"{step.step}: {step.total}, {step.etcdctl} of etcdctl ({said})")
    total, etcdctl = (
        sum(numbers) for numbers in zip(*((s.total, s.etcdctl) for s in result.steps), strict=True)
    )
    say(
        f"{result.outcome}: {total} requests, {etcdctl} of them run etcdctl; written: {save('requests', result)}"
    )
