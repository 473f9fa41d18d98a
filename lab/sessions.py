"""Renews a lease and watches the writes through one member, as a client with a lock or a cache does.

A member can harm its clients without losing a write: while the member is blocked, their leases expire. A session only
records what happened; `lab.judge` decides whether that counts against an operation. No key is attached to a lease, so
a session changes neither the keys nor the revision.
"""

import asyncio
from collections.abc import Callable
from contextlib import aclosing, suppress

from lab.etcd_gateway import EtcdGateway, Json, NotSent, Refused, Unreachable, decode
from lab.judge import LEASE_SECONDS, Expiry, Watched
from lab.nodes.tasks import cancelled

RENEWAL_PERIOD = 2.0
"""Also the timeout of a renewal, so that a blocked member always has a request to answer."""
DELIVERY_SECONDS = 20.0
"""At the end, an open watch has this long to deliver the writes that its member has applied."""
POLL = 0.02
FAILURES = (NotSent, Refused, Unreachable)


class Lease:
    """A lease that is renewed through one member, and granted again after it has expired."""

    def __init__(self, gateway: EtcdGateway, member: str, clock: Callable[[], float]) -> None:
        self._gateway, self._member, self._clock = gateway, member, clock
        self._renewed_at = self._blocked_seconds = 0.0
        self.id: str | None = None
        self.renewals = 0
        self.expiries: list[Expiry] = []

    async def renew(self) -> int | None:
        """Renew or grant the lease. Return the member's revision, or None if the request has failed."""
        began = self._clock()
        try:
            if self.id is None:
                answer = await self._gateway.grant(self._member, LEASE_SECONDS, timeout=RENEWAL_PERIOD)
            else:
                answer = await self._gateway.renew(self._member, self.id, timeout=RENEWAL_PERIOD)
        except NotSent, Refused:
            return None
        except Unreachable:
            await self._count_blocked_time(began)
            return None
        if int(answer.get("TTL", 0)) > 0:
            self.renewals += self.id is not None
            self.id, self._renewed_at, self._blocked_seconds = answer["ID"], began, 0.0
        else:
            self._expire()
        return int(answer["header"]["revision"])

    def expire_if_overdue(self) -> None:
        """Record an expiry that the member cannot report, because it still does not answer."""
        if self.id is not None and self._clock() - self._renewed_at > LEASE_SECONDS:
            self._expire()

    def _expire(self) -> None:
        self.expiries.append(Expiry(self._member, self._renewed_at, self._blocked_seconds))
        self.id = None

    async def _count_blocked_time(self, began: float) -> None:
        """Count the wait within the lease's lifetime. A wait beyond the timeout is this client's own delay."""
        ended = min(self._clock(), began + RENEWAL_PERIOD, self._renewed_at + LEASE_SECONDS)
        if self.id is not None and ended > began and await self._gateway.is_running(self._member):
            self._blocked_seconds += ended - began


class Watch:
    """A watch through one member, which resumes after the last revision that it has delivered."""

    def __init__(self, gateway: EtcdGateway, member: str, prefix: str) -> None:
        self._gateway, self._member, self._prefix = gateway, member, prefix
        self._stream: asyncio.Task[None] | None = None
        self.spans: list[Watched] = []
        """A compaction ends a span: etcd reports that gap, and a client then reads the keys again."""

    @property
    def _is_open(self) -> bool:
        return self._stream is not None and not self._stream.done()

    def connect(self, revision: int) -> None:
        """Open the stream unless it is open. The first stream starts after this revision."""
        if not self.spans:
            self.spans.append(Watched(self._member, after=revision, through=revision))
        if not self._is_open:
            self._stream = asyncio.create_task(self._receive())

    async def disconnect(self) -> None:
        """Close the stream; a member that shuts down would wait several seconds for it."""
        if self._stream is not None:
            await cancelled(self._stream)

    async def catch_up(self, revision: int) -> None:
        """Wait for the events up to a revision. A stream that stays open and silent has missed those events."""
        for _ in range(
            round(DELIVERY_SECONDS / POLL)
        ):  # not by the clock, which runs on for a starved client
            if not self._is_open or self.spans[-1].through >= revision:
                return
            await asyncio.sleep(POLL)
        self.spans[-1].through = revision

    async def _receive(self) -> None:
        responses = self._gateway.watch(self._member, self._prefix, self.spans[-1].through + 1)
        with suppress(*FAILURES):
            async with aclosing(responses):
                async for response in responses:
                    self._record(response)
                    if response.get("canceled"):
                        return

    def _record(self, response: Json) -> None:
        span = self.spans[-1]
        for event in response.get("events", []):
            span.through = int(event["kv"]["mod_revision"])
            span.keys.add(decode(event["kv"]["key"]))
        if compacted := int(response.get("compact_revision", 0)):
            self.spans.append(Watched(self._member, after=compacted, through=compacted))


class Session:
    """The lease and the watch of one member, from a start of the writers until their stop."""

    def __init__(self, gateway: EtcdGateway, member: str, prefix: str, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._renewing: asyncio.Task[None] | None = None
        self.lease = Lease(gateway, member, clock)
        self.watch = Watch(gateway, member, prefix)
        self.is_served = False
        """Whether the member has answered the latest request."""

    async def open(self) -> None:
        """Try once to get the lease, and continue in the background."""
        await self._renew()
        self._renewing = asyncio.create_task(self._renew_on())

    async def close(self, last_write: int) -> None:
        """Check the lease once more, and wait until the watch has delivered the revision of the last write."""
        renewing, self._renewing = self._renewing, None
        if renewing is not None:
            await cancelled(renewing)
        if self.lease.id is not None and (revision := await self._renew()):
            await self.watch.catch_up(min(revision, last_write))
        else:
            self.lease.expire_if_overdue()
        await self.watch.disconnect()

    async def _renew_on(self) -> None:
        began = self._clock()
        while self._renewing:  # a request that fails while it is being cancelled hides the cancellation
            await asyncio.sleep(max(0.0, began + RENEWAL_PERIOD - self._clock()))
            began = self._clock()
            await self._renew()

    async def _renew(self) -> int | None:
        revision = await self.lease.renew()
        self.is_served = revision is not None
        if revision is None:
            await self.watch.disconnect()
        else:
            self.watch.connect(revision)
        return revision
