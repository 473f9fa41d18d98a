"""One list of all nodes for the preflights that need it at the same time.

After the loss of a node there may be hundreds of them, and each list has every node of the admin cluster.
"""

import asyncio

from replace_etcd.cluster import NODE, AdminCluster, Object


class NodeList:
    """Lists the nodes, one request at a time; those who have waited for the same request share its answer."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._asked = self._answered = 0
        self._nodes: list[Object] = []

    async def read(self, cluster: AdminCluster) -> list[Object]:
        """Return the answer to a request that was sent after this call began; only for reading."""
        self._asked += 1
        mine = self._asked
        async with self._turn:
            if self._answered < mine:
                waiting = self._asked
                self._nodes = await cluster.find(NODE)
                self._answered = waiting
            return self._nodes
