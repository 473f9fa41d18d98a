"""What waits for others keeps no other step out: a dead node breaks members of many user clusters, which take turns.

The worker does one step at a time here, so that a single one that waited in its place would end all others.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from lab.kube_client import KubeClient
from replace_etcd.kubernetes.edits.cordon import EXCLUSIVE
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Outcome
from replace_etcd.temporal import replacements
from tests.support.faults.nodes import ModelCluster
from tests.support.faults.room import Room, a_room, worker
from tests.support.faults.user_cluster import FAILED, node_of

QUEUE = "one-at-a-time"
WITHIN = 480.0
POLL = 0.05


@pytest.mark.needs("minutes")
async def test_a_replacement_that_waits_for_its_node_keeps_no_other_from_its_steps(tmp_path: Path) -> None:
    async with a_room(tmp_path, Room[ModelCluster], ModelCluster) as (room, temporal):
        one_at_a_time = worker(tmp_path, QUEUE, room.proxy, temporal, hurry=True, max_concurrent_activities=1)
        await one_at_a_time.start()
        try:
            async with asyncio.timeout(WITHIN):
                second = await _failed(room)
                await _give_node(room.client, second, to="another-cluster")
                waiting = await _start(room, second)
                await _until_it_waits(waiting)

                first = await _start(room, await _failed(room))
                ended = await replacements.ending(first)
                assert ended.outcome is Outcome.REPLACED, ended.reason

                await _give_node(room.client, second, to=None)
                ended = await replacements.ending(waiting)
                assert ended.outcome is Outcome.REPLACED, ended.reason
        finally:
            await one_at_a_time.kill()


async def _failed(room: Room[ModelCluster]) -> str:
    cluster = await room.make("OrderedReady")
    await room.fail(cluster)
    return cluster.namespace


async def _start(room: Room[ModelCluster], user_cluster: str) -> replacements.Handle:
    return await replacements.start(room.temporal, ReplacementRequest(user_cluster=user_cluster), QUEUE)


async def _until_it_waits(run: replacements.Handle) -> None:
    while True:
        seen = await replacements.progress(run)
        if seen is not None and seen.phase is Phase.WAITING_FOR_NODE and seen.current == "take_node":
            return
        await asyncio.sleep(POLL)


async def _give_node(client: KubeClient, user_cluster: str, *, to: str | None) -> None:
    annotations = {"metadata": {"annotations": {EXCLUSIVE: to}}}
    await client.patch("nodes", node_of(user_cluster, FAILED), annotations)
