"""Limits the concurrent commands in pods behind GKE's Connect gateway, which allows ten streams for a whole fleet.

https://cloud.google.com/kubernetes-engine/enterprise/multicluster-management/gateway/quotas
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

from replace_etcd.models.errors import NotSent

HOST = "connectgateway.googleapis.com"
"""The end of the gateway's host name. A regional gateway has its region in front."""
STREAMS = 8
"""Two streams remain for other people."""
WAIT_SECONDS = 30.0
WAIT_SECONDS_OF_CHANGE = 2.0
"""A command that changes something has to start within the lease that its attempt has just checked."""
PERMISSION = (
    "through the Connect gateway, a command in a pod also needs the IAM permission gkehub.gateway.stream"
)


class Streams:
    """The commands that are open at one API server. Without a gateway, their number has no limit."""

    def __init__(self, server: str) -> None:
        self._is_gateway = (urlsplit(server).hostname or "").endswith(HOST)
        self._free = asyncio.Semaphore(STREAMS)

    @asynccontextmanager
    async def one(self, *, only_reads: bool) -> AsyncIterator[None]:
        """Wait for a free stream, and keep it during the block; `NotSent` if no stream becomes free in time."""
        if not self._is_gateway:
            yield
            return
        try:
            async with asyncio.timeout(WAIT_SECONDS if only_reads else WAIT_SECONDS_OF_CHANGE):
                await self._free.acquire()
        except TimeoutError as error:
            raise NotSent(
                f"the command was not sent: {STREAMS} streams of the Connect gateway are in use"
            ) from error
        try:
            yield
        finally:
            self._free.release()

    def explaining(self, refusal: str, status: int) -> str:
        """Return the refusal's text; after a 403 from the gateway, add the IAM permission that may be missing."""
        return f"{refusal}; {PERMISSION}" if self._is_gateway and status == 403 else refusal
