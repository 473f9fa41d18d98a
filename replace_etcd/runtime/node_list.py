"""Shares one request for the list of all nodes among concurrent preflights.

After the loss of a node, hundreds of preflights may run at once, and each list has every node of the admin cluster.
"""

import asyncio

from replace_etcd.kubernetes.cluster import NODE, AdminCluster
from replace_etcd.kubernetes.objects import Node


class NodeList:
    """Lists the nodes, one request at a time; all callers that arrive during a request share the next request."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._calls = self._served_calls = 0
        self._nodes: list[Node] = []

    async def read(self, cluster: AdminCluster) -> list[Node]:
        """Return the nodes from a request sent after this call began. The list is shared: do not modify it."""
        self._calls += 1
        this_call = self._calls
        async with self._lock:
            if self._served_calls < this_call:
                # Counted before the request: a caller that arrives during the request needs a newer list.
                waiting = self._calls
                self._nodes = await cluster.find(NODE)
                self._served_calls = waiting
            return self._nodes
