"""Preflights at the same time share a list of nodes, and none gets a list that is older than its question."""

import asyncio

from replace_etcd.cluster import NODE
from replace_etcd.errors import Unreachable
from replace_etcd.preflight.read_once import read_once
from replace_etcd.runtime.node_list import NodeList


class Cluster:
    """Answers each request with its number, when it is allowed to."""

    def __init__(self, failing=()):
        self.requests = 0
        self.failing = failing
        self.asked, self.may_answer = asyncio.Event(), asyncio.Event()

    async def find(self, kind):
        self.requests += 1
        self.asked.set()
        await self.may_answer.wait()
        if self.requests in self.failing:
            raise Unreachable("no answer")
        return [self.requests]


async def answers_of(cluster, preflights):
    """The first one has sent its request when the others ask."""
    nodes = NodeList()
    asking = [asyncio.create_task(read_once(cluster, nodes).find(NODE)) for _ in range(preflights)]
    await cluster.asked.wait()
    cluster.may_answer.set()
    return await asyncio.gather(*asking, return_exceptions=True)


async def test_those_who_come_during_a_request_share_the_next_one():
    assert await answers_of(Cluster(), 50) == [[1], *[[2]] * 49]


async def test_a_request_that_fails_is_the_error_of_its_sender_alone():
    first, second, *others = await answers_of(Cluster(failing=[2]), 4)
    assert (first, str(second), others) == ([1], "no answer", [[3], [3]])
