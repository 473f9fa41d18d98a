"""Runs the workload on its own event loop, in its own thread.

On the lab's event loop the writes would wait for other work, such as a node agent's TLS handshake for an exec, and that
delay would be reported as a gap between etcd's acknowledgements.
"""

import asyncio
import sys
import threading
from collections.abc import Collection, Coroutine, Mapping, Sequence
from typing import Any, Self

from lab.etcd_gateway import EtcdGateway
from lab.judge import Sighting
from lab.models import ClientHarm, TrafficReport
from lab.workload import Ledger, Workload

SWITCH_INTERVAL = 0.0005
"""The interpreter's thread switch interval in seconds: how long a busy thread can keep the other thread waiting."""


class Writers:
    """Controls the workload's thread from the lab's main event loop."""

    def __init__(self, gateway: EtcdGateway, replicas: Sequence[str]) -> None:
        """The writers need their own gateway, because its connections belong to their event loop and close with it."""
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="writers", daemon=True)
        self._gateway = gateway
        self._workload = Workload(gateway, replicas, self._loop.time)

    async def __aenter__(self) -> Self:
        sys.setswitchinterval(SWITCH_INTERVAL)
        self._thread.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()
        await self._there(self._gateway.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        await asyncio.to_thread(self._thread.join)
        self._loop.close()

    @property
    def ledger(self) -> Ledger:
        """The record of acknowledged writes; it may grow while it is being read."""
        return self._workload.ledger

    async def fill(self, size: int) -> None:
        """Grow the database to about this size."""
        await self._there(self._workload.fill(size))

    async def start(self, writers: int = 1, through: Sequence[str] = ()) -> None:
        """Start the sessions and the writers."""
        await self._there(self._workload.start(writers, through))

    async def harm(
        self, read: Mapping[str, Collection[str]], sightings: Sequence[Sighting], failed: str | None
    ) -> ClientHarm:
        """Judge the leases and the watches, in the thread that changes their records."""

        async def harm() -> ClientHarm:
            return self._workload.harm(read, sightings, failed)

        return await self._there(harm())

    async def stop(self) -> TrafficReport:
        """Wait for the writes in flight, and return the statistics."""
        return await self._there(self._workload.stop())

    def report(self) -> TrafficReport:
        """Return the statistics of the writes so far."""
        return self._workload.report()

    async def _there[T](self, work: Coroutine[Any, Any, T]) -> T:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))
