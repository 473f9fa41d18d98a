"""Measures the replacement of many user clusters' members on one dead node, with one start and one approval.

Every etcd is real. During the run the worker is killed, and a second member fails in a user cluster that is still
queued. That cluster has lost its quorum and must be refused unchanged, like another that lost its quorum beforehand.
"""

from __future__ import annotations

import asyncio
import re
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import httpx
from temporalio.client import WorkflowFailureError, WorkflowHandle

from benchmarks.models import Machine, Model, Spread, machine, save, spread
from benchmarks.say import say
from lab.fixture.names import METRICS_PORT
from lab.fixture.user_cluster import spare_volume
from lab.options import LabOptions
from replace_etcd.cluster import VOLUME
from replace_etcd.models.failed_replicas import FailedReplica, FailedReplicasResult, Stage
from replace_etcd.models.result import Outcome
from tests.support.another_user_cluster import AnotherUserCluster
from tests.support.api import Apis
from tests.support.holds import waiting
from tests.support.product import NAMESPACE, ProductHarness, product_in_lab

NODE, FAILED, SURVIVOR, ELSEWHERE = "node-2", "kube-etcd-1", "kube-etcd-0", "node-3"
UNHURRIED = ("--heartbeat-interval=1000", "--election-timeout=10000", "--backend-batch-interval=1s")
ONE_THREAD = ({"name": "GOMAXPROCS", "value": "1"},)
CHEAP_PROBE = {"tcpSocket": {"port": METRICS_PORT}, "timeoutSeconds": 10}
"""A cheaper probe for hundreds of etcds on one machine: the vendor's probe fetches all metrics every 3 s."""
MADE_AT_ONCE = 10
FEWEST = 8
"""More user clusters than are replaced at once, plus the two that lose their quorum."""
WITHIN = 7200.0
POLL_SECONDS = 0.5
TASK_QUEUE = "replace-etcd"


class DeadNode(Model):
    """The result of the dead-node benchmark."""

    machine: Machine
    kubernetes: str
    user_clusters: int
    counts: dict[str, int]
    wall_seconds: float
    """Seconds from the approval until the last replacement has ended."""
    seconds: Spread
    """The duration of each replacement."""
    lost_writes: int
    failed_before: int | None = None
    """User clusters that the API's page lists as not healthy before the approval; `failed_after` is at the end."""
    failed_after: int | None = None


async def measure(user_clusters: int, options: LabOptions) -> DeadNode:
    """Run the scenario with this many user clusters."""
    here = machine()
    shaped = options.model_copy(update={"shapes": ("soft-anti-affinity",), "on_disk": True})
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        async with product_in_lab(shaped, Path(name)) as product:
            others = await _made(product, user_clusters - 1)
            return await _lose_node(product, others, here)


async def _made(product: ProductHarness, number: int) -> list[AnotherUserCluster]:
    """Create `number` more user clusters, and an unclaimed disk for every user cluster."""
    found = [AnotherUserCluster(product.cluster, f"user-cluster-{each}") for each in range(2, number + 2)]
    at_once = asyncio.Semaphore(MADE_AT_ONCE)

    async def make(one: AnotherUserCluster) -> None:
        async with at_once:
            await one.set_up(*UNHURRIED, env=ONE_THREAD, readinessProbe=CHEAP_PROBE)
            say(f"{one.namespace} serves")

    await asyncio.gather(*(make(one) for one in found))
    for namespace in (NAMESPACE, *(one.namespace for one in found)):
        spare = spare_volume(ELSEWHERE)
        spare["metadata"]["name"] = f"{namespace}-spare"
        spare["spec"]["local"]["path"] = f"/mnt/disks/{namespace}-spare"
        await product.cluster.create(VOLUME, spare)
    return found


async def _lose_node(product: ProductHarness, others: list[AnotherUserCluster], here: Machine) -> DeadNode:
    *waiting_last, without_quorum = others
    await without_quorum.destroy(SURVIVOR, for_good=True)
    await product.lab.start_traffic()
    await product.lab.power_off(NODE)
    while (await product.lab.status()).nodes[NODE]:  # noqa: ASYNC110 - polls the lab
        await asyncio.sleep(POLL_SECONDS)
    run = await _started(product)
    failed_before = await _failed_on_page(product)
    say(f"{NODE} is not Ready; the page lists {failed_before} as failed; {run.id} waits for approval")
    await run.execute_update("confirm_node_down", {"by": "benchmark", "reason": "it was turned off"})
    began = time.monotonic()
    await run.execute_update("approve", {"approver": "benchmark"})
    victim = await _still_queued(run, waiting_last)
    await victim.destroy(SURVIVOR, for_good=True)
    say(f"{victim.namespace} has lost its quorum, too; now the worker is killed")
    await product.worker.kill()
    await product.worker.start()
    result = await _end_of(run)
    wall = time.monotonic() - began
    failed_after = await _failed_on_page(product)
    say(f"{result.reason}; the page lists {failed_after} as failed")
    left = {each.user_cluster for each in result.replicas if each.outcome is not Outcome.REPLACED}
    if left != (wanted := {victim.namespace, without_quorum.namespace}):
        raise RuntimeError(
            f"expected only {sorted(wanted)} to be refused, but these were not replaced: {sorted(left)}"
        )
    report = await product.judgement()
    for one in others:
        if one not in (victim, without_quorum):
            await one.has_every_key()
    return DeadNode(
        machine=here,
        kubernetes=report.kubernetes,
        user_clusters=len(result.replicas),
        counts=result.counts,
        wall_seconds=round(wall, 1),
        seconds=spread(_seconds(each) for each in result.replicas if each.outcome is Outcome.REPLACED),
        lost_writes=report.judgement.lost_writes,
        failed_before=failed_before,
        failed_after=failed_after,
    )


async def _failed_on_page(product: ProductHarness) -> int:
    """How many user clusters the API's page lists as not healthy."""
    with tempfile.TemporaryDirectory(prefix="api-") as name:
        async with AsyncExitStack() as stack:
            apis = Apis(product.client, Path(name), TASK_QUEUE, stack)
            reader = httpx.BasicAuth("", apis.secrets["reader"])
            page = await apis.one().get("/etcd-clusters?failed=true", None, auth=reader)
    listed = re.search(r"(\d+) of \d+ etcd listed", page.text)
    if listed is None:
        raise RuntimeError(f"the page of etcd clusters returned {page.status_code}: {page.text}")
    return int(listed[1])


async def _started(product: ProductHarness) -> WorkflowHandle[Any, FailedReplicasResult]:
    run = await product.client.start_workflow(
        "ReplaceFailedReplicas",
        {"node": NODE, "new_volume": True},
        id=f"replace-failed-etcd.node.{NODE}",
        task_queue=TASK_QUEUE,
        result_type=FailedReplicasResult,
    )
    await waiting(run)
    return run


async def _still_queued(
    run: WorkflowHandle[Any, FailedReplicasResult], others: list[AnotherUserCluster]
) -> AnotherUserCluster:
    """Return a user cluster that is still queued when the first replacements have ended, or all others have begun."""
    async with asyncio.timeout(WITHIN):
        while True:
            rows = [FailedReplica.model_validate(each) for each in await run.query("replicas")]
            planned = {row.user_cluster for row in rows if row.stage is Stage.PLANNED}
            left = [one for one in others if one.namespace in planned]
            if len(left) < 2 or any(row.outcome is Outcome.REPLACED for row in rows):
                return left[-1]
            await asyncio.sleep(POLL_SECONDS)


async def _end_of(run: WorkflowHandle[Any, FailedReplicasResult]) -> FailedReplicasResult:
    """Return the workflow's result. If some replacements were refused, the result is a detail of the error."""
    try:
        async with asyncio.timeout(WITHIN):
            return await run.result()
    except WorkflowFailureError as error:
        return FailedReplicasResult.model_validate(error.cause.details[0])  # type: ignore[attr-defined]


def _seconds(row: FailedReplica) -> float:
    assert row.started_at is not None  # noqa: S101
    assert row.ended_at is not None  # noqa: S101
    return (row.ended_at - row.started_at).total_seconds()


def run(user_clusters: int, options: LabOptions) -> None:
    """Run the benchmark and save the results."""
    if user_clusters < FEWEST:
        raise SystemExit(f"at least {FEWEST} user clusters are needed")
    result = asyncio.run(measure(user_clusters, options))
    say(f"{result.user_clusters} user clusters in {result.wall_seconds} s: {result.counts}")
    save("node", result)
