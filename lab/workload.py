"""Writes to the user cluster's etcd continuously, and records which writes were acknowledged.

Every write has its own key, so a lost write is a missing key. A write is acknowledged, failed (never sent) or unknown;
only the loss of an acknowledged write counts against an operation. The writers rotate over the members as etcd's own
client does: a member that does not answer is skipped, and probed in the background until it serves again
(https://etcd.io/docs/v3.5/learning/design-client/#client-balancer-architecture).
"""

from __future__ import annotations

import asyncio
import datetime
import itertools
import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from lab.etcd_gateway import EtcdGateway, NotSent, Refused, Unreachable, encode
from lab.models import TrafficReport
from lab.nodes.tasks import cancelled

PREFIX = "lab/write/"
PERIOD = float(os.environ.get("LAB_WRITE_SECONDS", "0.03"))
"""Seconds between a writer's writes, and so the resolution of the gaps. The tests write less often."""
TIMEOUT = 0.5
TRY_AGAIN = PERIOD * 5 / 3
VALUE_BYTES = 1024
BYTES_FOR_A_KEY = 4096 // 3
"""Three such keys fit into a page of the database."""
KEYS_AT_ONCE = 120
SHARE_OF_SINGLE_PUTS = 16
MOST_SINGLE_PUTS = 50_000
"""These fill about one file of the log."""
FILL_AT_ONCE = 4
SINGLE_PUTS_AT_ONCE = 32


@dataclass
class Ledger:
    """The record of acknowledged writes and the gaps between them. It calls neither etcd nor the clock."""

    acknowledged: set[str] = field(default_factory=set)
    failed: int = 0
    unknown: int = 0
    not_acknowledged_by: Counter[str] = field(default_factory=Counter)
    revision: int = 0
    longest_gap: float = 0.0
    longest_gap_at: float = 0.0
    started: float = 0.0
    last: float = 0.0

    def begin(self, now: float) -> None:
        """Record that writing starts or resumes; the time since the previous write does not count as a gap."""
        self.started, self.last = now, now

    def acknowledge(self, key: str, revision: int, now: float) -> None:
        """Record a write that etcd has acknowledged."""
        self.wait_until(now)
        self.acknowledged.add(key)
        self.revision = max(self.revision, revision)
        self.last = now

    def wait_until(self, now: float) -> None:
        """Count the time since the last acknowledgement as a gap, even though the gap may still be open."""
        if now - self.last > self.longest_gap:
            self.longest_gap, self.longest_gap_at = now - self.last, self.last


class Workload:
    """One or more continuous writers, which can also fill the database before they start."""

    def __init__(
        self, gateway: EtcdGateway, replicas: Sequence[str], clock: Callable[[], float] | None = None
    ) -> None:
        self._gateway = gateway
        self._replicas = tuple(replicas)
        self._clock = clock or asyncio.get_running_loop().time
        self._writers: list[asyncio.Task[None]] = []
        self._left_out: dict[str, asyncio.Task[None]] = {}
        self._numbers = itertools.count()
        self.ledger = Ledger()

    @property
    def running(self) -> bool:
        """Whether the writers are running."""
        return bool(self._writers)

    def start(self, writers: int = 1) -> None:
        """Start the writers; earlier acknowledgements stay in the ledger."""
        if not self.running:
            self.ledger.begin(self._clock())
            self._writers = [asyncio.create_task(self._write_on(number)) for number in range(writers)]

    async def stop(self) -> TrafficReport:
        """Wait for the writes in flight, and return the statistics."""
        writers, self._writers = self._writers, []
        if writers:
            await cancelled(*writers, *self._left_out.values())
            self.ledger.wait_until(self._clock())
        self._left_out = {}
        return self.report()

    def report(self) -> TrafficReport:
        """Return the statistics of the writes so far."""
        ledger, now = self.ledger, self._clock()
        if self.running:
            ledger.wait_until(now)
        ago = datetime.timedelta(seconds=now - ledger.longest_gap_at)
        return TrafficReport(
            acknowledged=len(ledger.acknowledged),
            failed=ledger.failed,
            unknown=ledger.unknown,
            not_acknowledged_by=dict(ledger.not_acknowledged_by),
            longest_gap_seconds=round(ledger.longest_gap, 3),
            longest_gap_at=(datetime.datetime.now(datetime.UTC) - ago).isoformat(timespec="milliseconds"),
            seconds=round(now - ledger.started, 3),
        )

    async def _write_on(self, number: int) -> None:
        first = number % len(self._replicas)
        members = itertools.cycle(self._replicas[first:] + self._replicas[:first])
        while self.running:  # a request that fails while it is being cancelled hides the cancellation
            began = self._clock()
            await self._write(self._next_member(members))
            await asyncio.sleep(max(0.0, PERIOD - (self._clock() - began)))

    def _next_member(self, members: Iterator[str]) -> str:
        """Return the member for the next write; if all members are being skipped, rotate over all of them anyway."""
        for _ in self._replicas:
            if (member := next(members)) not in self._left_out:
                return member
        return next(members)

    async def _write(self, member: str) -> None:
        key = f"{PREFIX}{next(self._numbers):08d}"
        try:
            revision = await self._gateway.put(member, key, key, timeout=TIMEOUT)
        except NotSent:
            self.ledger.failed += 1
            self._leave_out(member)
        except asyncio.CancelledError:
            self.ledger.unknown += 1
            raise
        except (Unreachable, Refused):
            self.ledger.unknown += 1
            self._leave_out(member)
        else:
            self.ledger.acknowledge(key, revision, self._clock())

    def _leave_out(self, member: str) -> None:
        self.ledger.not_acknowledged_by[member] += 1
        if member not in self._left_out:
            self._left_out[member] = asyncio.create_task(self._until_it_serves(member))

    async def _until_it_serves(self, member: str) -> None:
        while self.running and not await self._gateway.serves(member):  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(TRY_AGAIN)
        self._left_out.pop(member, None)

    async def fill(self, size: int) -> None:
        """Grow the database to about this size with small keys, whose random values compress to about a half.

        Most keys are written in transactions. The last come one by one, so that the log ends with small entries.
        """
        count = size // BYTES_FOR_A_KEY + 1
        in_transactions = count - min(count // SHARE_OF_SINGLE_PUTS, MOST_SINGLE_PUTS)
        for numbers, step in ((range(in_transactions), KEYS_AT_ONCE), (range(in_transactions, count), 1)):
            batches = (numbers[first : first + step] for first in range(0, len(numbers), step))
            members = itertools.islice(
                itertools.cycle(self._replicas), FILL_AT_ONCE if step > 1 else SINGLE_PUTS_AT_ONCE
            )
            await asyncio.gather(*(self._fill(batches, member) for member in members))

    async def _fill(self, batches: Iterator[range], member: str) -> None:
        for batch in batches:
            puts = [
                {"key": encode(f"lab/fill/{number:08d}"), "value": encode(os.urandom(VALUE_BYTES // 2).hex())}
                for number in batch
            ]
            body = {"success": [{"request_put": put} for put in puts]}
            await self._gateway.call(member, "kv/txn", body, timeout=60.0)
