"""Writes to the user cluster's etcd continuously, and records which writes were acknowledged.

Every write has its own key, so a lost write is a missing key. A write is acknowledged, failed (never sent) or unknown;
only the loss of an acknowledged write counts against an operation. The writers rotate over the members as etcd's own
client does: a member that does not answer is skipped, and probed in the background until it serves again
(https://etcd.io/docs/v3.5/learning/design-client/#client-balancer-architecture).

While the writers run, a session through each member renews a lease and watches the writes.
"""

import asyncio
import datetime
import itertools
import os
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from lab.etcd_gateway import EtcdGateway, NotSent, Refused, Unreachable, encode
from lab.judge import Sighting, lost_leases, missed_events
from lab.models import ClientHarm, TrafficReport
from lab.nodes.tasks import cancelled
from lab.sessions import Session

PREFIX = "lab/write/"
PERIOD = float(os.environ.get("LAB_WRITE_SECONDS", "0.03"))
"""Seconds between a writer's writes, and so the resolution of the gaps. The tests write less often."""
TIMEOUT = 0.5
TRY_AGAIN = PERIOD * 5 / 3
PATIENT_PERIOD = 0.2
PATIENT_TIMEOUT = 30.0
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
    revisions: dict[str, int] = field(default_factory=dict)
    """The revision of each write that the watches have to deliver."""
    write_seconds: list[float] = field(default_factory=list)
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
        self.write_seconds = []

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
        self._open_sessions: dict[str, Session] = {}
        self._sessions: list[Session] = []
        self._numbers = itertools.count()
        self.ledger = Ledger()

    @property
    def running(self) -> bool:
        """Whether the writers are running."""
        return bool(self._writers)

    async def start(self, writers: int = 1, through: Sequence[str] = ()) -> None:
        """Start the sessions and the writers; earlier acknowledgements stay in the ledger.

        With `through`, each of those members has one writer instead, which waits for every answer and measures it.
        """
        if self._open_sessions:
            return
        self._open_sessions = {
            member: Session(self._gateway, member, PREFIX, self._clock)
            for member in through or self._replicas
        }
        self._sessions += self._open_sessions.values()
        await asyncio.gather(*(session.open() for session in self._open_sessions.values()))
        self.ledger.begin(self._clock())
        loops = map(self._write_through, through) if through else map(self._write_on, range(writers))
        self._writers = [asyncio.create_task(loop) for loop in loops]

    async def stop(self) -> TrafficReport:
        """Wait for the writes in flight, and return the statistics."""
        writers, self._writers = self._writers, []
        if writers:
            await cancelled(*writers, *self._left_out.values())
            self.ledger.wait_until(self._clock())
        self._left_out = {}
        await self._close_sessions()
        return self.report()

    async def _close_sessions(self) -> None:
        """Also revoke the leases, whose expiry would otherwise add log entries to an etcd that should be idle."""
        sessions = self._open_sessions
        last_write = max(self.ledger.revisions.values(), default=0)
        await asyncio.gather(*(session.close(last_write) for session in sessions.values()))
        serving = [member for member, session in sessions.items() if session.is_served]
        if serving:
            with suppress(NotSent, Unreachable):
                for lease in filter(None, (session.lease.id for session in sessions.values())):
                    with suppress(Refused):  # the lease has expired
                        await self._gateway.revoke(serving[0], lease)
            # A log that ends with a revocation is a special case for the comparison of histories.
            self.ledger.last = self._clock()
            await self._write(serving[0], TIMEOUT)
        self._open_sessions = {}

    def harm(
        self, read: Mapping[str, Collection[str]], sightings: Iterable[Sighting], failed: str | None
    ) -> ClientHarm:
        """Judge the sessions so far; `read` has the keys of each member."""
        expiries = [expiry for session in self._sessions for expiry in session.lease.expiries]
        spans = [span for session in self._sessions for span in session.watch.spans]
        return ClientHarm(
            lost_leases=lost_leases(expiries, sightings, failed),
            missed_events=missed_events(self.ledger.revisions, spans, read, failed),
        )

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
            lease_renewals=sum(session.lease.renewals for session in self._sessions),
            expired_leases=[expiry.member for session in self._sessions for expiry in session.lease.expiries],
            watched_events=sum(len(span.keys) for session in self._sessions for span in session.watch.spans),
            write_seconds=ledger.write_seconds,
        )

    async def _write_through(self, member: str) -> None:
        while self.running:
            began = self._clock()
            try:
                while not await self._write(member, PATIENT_TIMEOUT) and self.running:  # noqa: ASYNC110 - a retry
                    await asyncio.sleep(PATIENT_PERIOD)
            finally:  # a write that still waits at the end may be the slowest
                self.ledger.write_seconds.append(self._clock() - began)
            await asyncio.sleep(PATIENT_PERIOD)

    async def _write_on(self, number: int) -> None:
        first = number % len(self._replicas)
        members = itertools.cycle(self._replicas[first:] + self._replicas[:first])
        while self.running:  # a request that fails while it is being cancelled hides the cancellation
            began = self._clock()
            await self._write(self._next_member(members), TIMEOUT)
            await asyncio.sleep(max(0.0, PERIOD - (self._clock() - began)))

    def _next_member(self, members: Iterator[str]) -> str:
        """Return the member for the next write; if all members are being skipped, rotate over all of them anyway."""
        for _ in self._replicas:
            if (member := next(members)) not in self._left_out:
                return member
        return next(members)

    async def _write(self, member: str, timeout: float) -> bool:
        """Write a new key, and return whether etcd has acknowledged it."""
        known_revision = self._newest_revision()
        key = f"{PREFIX}{next(self._numbers):08d}"
        try:
            revision = await self._gateway.put(member, key, key, timeout=timeout)
        except NotSent:
            self.ledger.failed += 1
            self._leave_out(member)
            await self._open_sessions[member].watch.disconnect()
        except asyncio.CancelledError:
            self.ledger.unknown += 1
            raise
        except Unreachable, Refused:
            self.ledger.unknown += 1
            self._leave_out(member)
        else:
            self.ledger.acknowledge(key, revision, self._clock())
            # After a restore, etcd may use a revision again, and the plan tells watchers to restart.
            if revision > known_revision:
                self.ledger.revisions[key] = revision
            return True
        return False

    def _newest_revision(self) -> int:
        watched = (span.through for session in self._sessions for span in session.watch.spans)
        return max([self.ledger.revision, *watched])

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
