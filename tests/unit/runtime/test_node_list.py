"""Concurrent preflights share a list of nodes, and none gets a list that was requested before its own call."""

import asyncio

from replace_etcd.diagnosis.observation.reading import read_once
from replace_etcd.kubernetes.cluster import NODE
from replace_etcd.models.errors import Unreachable
from replace_etcd.runs.toolbox import NodeList


class FakeCluster:
    """Responds to each list request with the request's number, once `may_answer` is set."""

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
    """Run concurrent preflights; the first has already sent its request when the others call."""
    nodes = NodeList()
    asking = [asyncio.create_task(read_once(cluster, nodes).find(NODE)) for _ in range(preflights)]
    await cluster.asked.wait()
    cluster.may_answer.set()
    return await asyncio.gather(*asking, return_exceptions=True)


async def test_callers_that_arrive_during_a_request_share_the_next_request():
    assert await answers_of(FakeCluster(), 50) == [[1], *[[2]] * 49]


async def test_a_failed_request_raises_only_in_the_caller_that_sent_it():
    first, second, *others = await answers_of(FakeCluster(failing=[2]), 4)
    assert (first, str(second), others) == ([1], "no answer", [[3], [3]])
