"""Dry runs of evictions, which return the real answer under the current PodDisruptionBudgets, and change nothing."""

import asyncio
from functools import partial

from replace_etcd.kubernetes.cluster import Eviction
from replace_etcd.kubernetes.edits.drain import evict_until_decided
from replace_etcd.models.plan import DrainedPod
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox

ASK_AGAIN_SECONDS = 0.3


async def try_eviction(tools: Toolbox, namespace: str, pod: str, uid: str) -> Eviction:
    """Return the answer to a dry run of the eviction. Ask again while the pod or its budget is changing."""
    return await evict_until_decided(
        partial(tools.cluster.evict, namespace, pod, uid=uid, dry_run=True),
        partial(asyncio.sleep, ASK_AGAIN_SECONDS),
    )


async def try_drain(tools: Toolbox, drained: list[DrainedPod]) -> dict[str, Eviction]:
    """Return, by UID, the answer for each pod that the drain would evict."""
    evicted = [row for row in drained if row.evict]
    answers = await gather(*(try_eviction(tools, row.namespace, row.name, row.uid) for row in evicted))
    return {row.uid: answer for row, answer in zip(evicted, answers, strict=True)}
