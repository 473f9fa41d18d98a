"""Fencing: an activity attempt that is stale, or that belongs to another run, must not change anything.

Temporal may start a retry or a compensation while an earlier attempt is still alive, for example on a suspended worker.
So the record names the one attempt that may change the cluster, with its run, its step (`generation`) and the end of
its lease (`until`). The rules (docs/contributors/fencing.md, rules 1 to 3):

- An attempt takes the record by compare-and-swap. It is stale, and fails with `LockLost`, if the record names a later
  attempt, a later step or a newer run.
- Before taking the record, it waits for the whole length of the previous holder's lease, unless the workflow has
  received the result of the holder's step. Holder and successor each count on their own clock. If the record is
  written meanwhile, as by a holder that releases it, the attempt begins again with that version.
- Right before each change, it checks that it still has the record, and renews a lease that is running out.
- If no earlier attempt can be alive, it may defer taking the record until its first change. The compare-and-swap then
  serves as the check for that change, and a worker that dies earlier leaves no lease to wait for.

Steps use `fenced`, at the end of this file, and call `Attempt.check_before_change` before each change.
"""

import asyncio
import time
import uuid
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta

from temporalio import activity

from replace_etcd.kubernetes.cluster import CONFIG_MAP, now_of
from replace_etcd.kubernetes.objects import ConfigMap
from replace_etcd.kubernetes.record.config_map import new_record, record_data, target_fields
from replace_etcd.kubernetes.record.events import deserves_event, send_event
from replace_etcd.kubernetes.record.ownership import (
    LONGEST_LEASE,
    must_know_earlier_changes,
    must_not_be_taken_by_hand,
    wait_for_lease_end,
)
from replace_etcd.models.errors import (
    ClusterError,
    Conflict,
    LockLost,
    NotYet,
    OutcomeUnknown,
    PreconditionFailed,
    RecordGone,
    RemovalForgotten,
    Unreachable,
)
from replace_etcd.models.phase import IRREVERSIBLE, REVERSIBLE, Phase, further
from replace_etcd.models.record import Record
from replace_etcd.models.recovery_steps import FencedInput
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.gather import uninterrupted
from replace_etcd.stored import record_from
from replace_etcd.temporal.runs import Chain

LEASE = LONGEST_LEASE
# A change is sent only if this much of the lease remains, which is more than the timeout of any request.
LEFT_FOR_A_CHANGE = timedelta(seconds=18)
GONE = "somebody deleted the record (ConfigMap {namespace}/{name})"


class Attempt:
    """One activity attempt's lease of the record, which permits the attempt to change the cluster."""

    def __init__(self, tools: Toolbox, input: FencedInput, *, changes: bool = True) -> None:
        """With `changes=False` the attempt gets no lease: it is harmless when stale, so no successor waits for it."""
        self._tools = tools
        self._input = input
        self._lease = LEASE if changes else timedelta()
        self.token = uuid.uuid4().hex
        """Identifies this attempt in the record."""
        self._until = datetime.now(UTC)
        """The end of the lease on this machine's wall clock, which also counts while the machine is suspended."""
        self._sent_at = time.monotonic()
        """When the last write was sent, on a clock that nobody can set back."""
        self.namespace_is_gone = False
        self._written: tuple[ConfigMap, Record] | None = None
        self._lock = asyncio.Lock()
        self._changes_in_flight = 0
        self.is_deferred = False
        """Whether taking the record is postponed. Only a step's first attempt in an undisturbed run may defer."""

    async def check_before_change(self, phase: Phase | None = None) -> None:
        """Confirm that this attempt holds the record, and renew the lease if needed; otherwise raise `LockLost`.

        Call this right before each change. The change counts as in flight until `settled` is called.

        With `phase`, also write that phase. That is how the record says `removing` before the command is sent, and
        returns to the earlier phase if the command certainly never started.
        """
        if self.namespace_is_gone:
            return
        self._changes_in_flight += 1
        try:
            async with self._lock:
                if phase is not None:
                    await self._update({"phase": phase, "furthest": phase})
                elif self.is_deferred:
                    await self.begin()
                elif not self._is_running_out:  # otherwise the renewal below is the check
                    self._must_be_ours((await self.read())[1])
                if self._is_running_out and not self.namespace_is_gone:  # also after a slow response
                    await self._update({})
        except BaseException:
            self.settled()  # the caller sends nothing
            raise

    @property
    def _is_running_out(self) -> bool:
        """Whether too little of the lease is left by either clock: one can be set back, the other can stand still."""
        passed = timedelta(seconds=time.monotonic() - self._sent_at)
        left = min(self._until - datetime.now(UTC), self._lease - passed)
        return bool(self._lease) and left < LEFT_FOR_A_CHANGE

    async def write_down(self, **fields: object) -> None:
        """Write fields into the record that a later run needs to resume or to roll back."""
        if self.namespace_is_gone:
            return
        async with self._lock:
            await self._update(fields)

    @property
    def record(self) -> Record:
        """The record as this attempt last wrote it; `LockLost` if the attempt has not taken the record."""
        if self._written is None:
            raise LockLost("this attempt has not taken the record")
        return self._written[1]

    @property
    def furthest(self) -> Phase:
        """The furthest phase reached. While deferred, it comes from the step input, which is then equally current."""
        fence = self._input.fence
        return further(fence.furthest, fence.phase) if self.is_deferred else self.record.furthest

    def settled(self) -> None:
        """Mark a change as completed, so that a step that is cancelled or cut off later can release the record."""
        self._changes_in_flight -= 1

    @property
    def nothing_under_way(self) -> bool:
        """Whether no change of this attempt is in flight."""
        return not self._changes_in_flight

    async def begin_or_defer(self) -> Record | None:
        """Call `begin` if an earlier attempt may be alive. Otherwise defer to the first change, and return None."""
        self.is_deferred = self._input.fence.is_undisturbed and activity.info().attempt == 1
        return None if self.is_deferred else await self.begin()

    async def take_if_deferred(self) -> None:
        """Take the record now if that was deferred, to write the phase and to make a stale attempt fail."""
        async with self._lock:
            if self.is_deferred:
                await self.begin()

    async def begin(
        self, *, keep_phase: bool = False, fields: Mapping[str, object] | None = None
    ) -> Record | None:
        """Take the record by compare-and-swap, and write `fields`. Return the record as it was before.

        Waits for the previous holder's lease first. Returns None if the namespace is gone, and the record with it:
        nothing can be locked or changed there.
        """
        must_know_earlier_changes(self._input)
        while True:
            try:
                config_map, record = await self.wait_for_turn()
            except _NamespaceIsGone:
                self.namespace_is_gone = True
                return None
            claim = {**self._claim(record), **(fields or {})}
            if keep_phase:
                claim |= {"phase": record.phase, "furthest": record.furthest}
            # If somebody has changed or deleted the record since the read, the loop reads and judges it again.
            with suppress(Conflict, RecordGone):
                # A cancelled attempt has to know whether it has the record, or it could not release the record.
                await uninterrupted(self._write(config_map, record.model_copy(update=claim)))
                self.is_deferred = False
                return record

    async def wait_for_turn(self) -> tuple[ConfigMap, Record]:
        """Return the record once no earlier attempt can change anything; `LockLost` if this attempt is stale."""
        while True:
            config_map, record = self._cached_record() or await self._read_or_create()
            await self._must_not_be_stale(record)
            has_ended = self._input.fence.has_seen_the_end_of(record.run_id, record.generation)
            is_ours = record.attempt == self.token  # our write has succeeded, and only its response was lost
            if has_ended or is_ours or await wait_for_lease_end(self._tools, config_map, record):
                return config_map, record

    def _cached_record(self) -> tuple[ConfigMap, Record] | None:
        """Return this worker's cached copy of the record, if an earlier step of this run wrote it. This saves a read.

        An outdated copy is safe: its resourceVersion fails the compare-and-swap, and the record is then read.
        """
        fence = self._input.fence
        cached = self._tools.records.pop(self._input.target.user_cluster, None)
        if cached is None or cached[1].run_id != fence.run_id or cached[1].generation >= fence.generation:
            return None
        return cached

    async def end(self) -> None:
        """Release the record and end the lease. Call this only if no change of this attempt is in flight.

        The token is removed from the record, so any later check by this attempt fails.
        """
        self.is_deferred = False
        if self._written is None:
            return
        # A release that fails does no harm: the next attempt then waits for the lease to end.
        with suppress(ClusterError, Unreachable, LockLost, PreconditionFailed):
            await self._update({"attempt": ""}, lease=timedelta())
            self._tools.records[self._input.target.user_cluster] = self._written

    async def end_with_result(self) -> None:
        """Give up the record after a successful step, without a write. Any later check by this attempt fails.

        The next step's input shows that this step has returned, so the next step does not wait for the lease. If the
        fence lacks that information, the record is released with `end`.
        """
        self.is_deferred = False
        if self._input.fence.unsettled is None:
            await self.end()
        elif self._written is not None:
            self._tools.records[self._input.target.user_cluster] = self._written
            self.token, self._until = "", datetime.now(UTC)

    async def _update(self, fields: Mapping[str, object], lease: timedelta | None = None) -> None:
        """Write fields and renew the lease. After a conflict, read the record again and check that it is still ours."""
        if self.is_deferred:
            await self.begin(fields=fields)
            return
        written = self._written or await self.read()
        while True:
            config_map, record = written
            self._must_be_ours(record)
            try:
                await self._write(config_map, record.model_copy(update=fields), lease)
            except Conflict:
                written = await self.read()
            else:
                return

    async def read(self) -> tuple[ConfigMap, Record]:
        """Read the record; `RecordGone` if there is none."""
        namespace = self._input.target.user_cluster
        name = self._tools.settings.record
        config_map = await self._tools.cluster.get(CONFIG_MAP, name, namespace)
        if config_map is None:
            raise RecordGone(GONE.format(namespace=namespace, name=name))
        return config_map, record_from(config_map.data)

    async def peek(self) -> Record | None:
        """Read the record without taking it; None if missing, `LockLost` if another workflow or a person has it."""
        try:
            _, record = await self.read()
        except RecordGone:
            return None
        must_not_be_taken_by_hand(record)
        self._must_be_of_this_workflow(record)
        return record

    def _claim(self, record: Record) -> dict[str, object]:
        """Return the fields that take the record. A phase after the removal is never set back to before the removal."""
        fence = self._input.fence
        keeps_phase = record.furthest in IRREVERSIBLE and fence.phase in REVERSIBLE
        return {
            "attempt": self.token,
            "attempt_number": activity.info().attempt,
            "generation": fence.generation,
            "run_id": fence.run_id,
            "outcome": None,  # after a reset, the earlier run may have written an outcome
            "phase": record.phase if keeps_phase else fence.phase,
            "furthest": further(record.furthest, fence.phase),
            **target_fields(self._input.target),
        }

    def _must_be_ours(self, record: Record) -> None:
        must_not_be_taken_by_hand(record)
        if record.attempt != self.token:
            raise LockLost(
                f"another attempt has the record now: step {record.generation} of {record.workflow_id}"
            )

    async def _must_not_be_stale(self, record: Record) -> None:
        """Raise `LockLost` if a later attempt, step or run has taken the record.

        Raise `RemovalForgotten` if this run was reset to before a removal that the record shows.
        """
        must_not_be_taken_by_hand(record)
        self._must_be_of_this_workflow(record)
        fence, info = self._input.fence, activity.info()
        if record.run_id == fence.run_id:
            is_stale = (record.generation, record.attempt_number) > (fence.generation, info.attempt)
        else:  # the workflow was reset, and only the newest run may act
            newest = await self._tools.runs.is_newest(fence.workflow_id, fence.run_id)
            if newest is None:
                raise NotYet(
                    "the workflow was reset, and Temporal does not say which of its runs is the newest"
                )
            is_stale = not newest
        if is_stale:
            raise LockLost(
                f"stale attempt: it belongs to step {fence.generation},"
                f" but the run is at step {record.generation} ({record.phase.value})"
            )
        assumes_no_removal = fence.phase in (*REVERSIBLE, Phase.ROLLING_BACK)
        if record.run_id != fence.run_id and assumes_no_removal and record.furthest in IRREVERSIBLE:
            raise RemovalForgotten(
                f"this run was reset to a point before the removal, but the record is at {record.phase.value}"
            )

    def _must_be_of_this_workflow(self, record: Record) -> None:
        identity, fence = self._tools.temporal, self._input.fence
        if not record.belongs_to(identity.namespace, fence.workflow_id, fence.first_run_id):
            raise LockLost(f"the record belongs to {record.workflow_id} (first run {record.first_run_id})")

    async def _read_or_create(self) -> tuple[ConfigMap, Record]:
        """Read the record, and re-create it if somebody deleted it.

        In two cases a missing record raises `RecordGone` instead. Before the removal, the step is to fail, so that the
        run rolls back. And a deferred attempt has read the cluster already, and without the record it cannot know that
        no later step has changed the cluster since; so the next attempt re-creates the record.
        """
        try:
            return await self.read()
        except PreconditionFailed:
            if self._input.fence.phase in REVERSIBLE or self.is_deferred:
                raise
        await self._must_still_run()
        # A conflict means that another attempt has re-created the record first.
        with suppress(Conflict):
            manifest = new_record(self._tools, self._input)
            try:
                await self._tools.cluster.create(CONFIG_MAP, manifest, self._input.target.user_cluster)
            except ClusterError as error:
                if error.status == 404 or any(
                    c.get("reason") == "NamespaceTerminating" for c in error.causes
                ):
                    raise _NamespaceIsGone from error
                raise
        return await self.read()

    async def _must_still_run(self) -> None:
        """Raise `LockLost` if this run has ended, in which case the run itself has deleted the record.

        This stops a worker that was suspended while other workers completed its step and all later steps.
        """
        run = record_from(new_record(self._tools, self._input).data)
        chain = await self._tools.runs.state_of(run)
        if chain is Chain.UNKNOWN:
            raise NotYet("the record is missing, and Temporal does not say whether this run has ended")
        if chain is not Chain.RUNNING:
            raise LockLost("this run has ended, and its record was deleted")

    async def _write(self, config_map: ConfigMap, record: Record, lease: timedelta | None = None) -> None:
        """Compare-and-swap: `Conflict` if the record has changed since `config_map` was read."""
        lease = self._lease if lease is None else lease
        # The lease counts from before the request, so it ends here no later than a successor assumes.
        until, sent_at, now = datetime.now(UTC) + lease, time.monotonic(), now_of(self._tools.cluster)
        written = record.model_copy(update={"until": now + lease, "updated_at": now})
        manifest = config_map.with_fields({"data": record_data(self._tools, written)})
        try:
            replaced = await self._tools.cluster.replace(CONFIG_MAP, manifest)
        except ClusterError as error:
            if error.status != 404:
                raise
            raise RecordGone(GONE.format(namespace=config_map.namespace, name=config_map.name)) from error
        # Only after the response: until then, the record may belong to another attempt.
        self._written, self._until, self._sent_at = (replaced, written), until, sent_at
        before = record_from(config_map.data)
        if deserves_event(before, written):
            send_event(self._tools, written)


class _NamespaceIsGone(Exception):
    """The namespace is terminating, or gone."""


@asynccontextmanager
async def fenced(
    tools: Toolbox,
    input: FencedInput,
    *,
    changes: bool = True,
    defer: bool = False,
    writes_phase: bool = True,
) -> AsyncIterator[Attempt]:
    """Lease the record for the duration of one activity attempt.

    `changes=False` is for steps that change nothing in the cluster, and need no lease.

    `defer=True` allows taking the record only at the first change. It is for steps that neither read the record nor
    wait in a new phase. If such a step makes no change, it takes the record at its end, unless `writes_phase` is false.

    After an error the record is released, unless a change may still be in flight: then the lease has to expire.
    """
    attempt = Attempt(tools, input, changes=changes)
    try:
        await (attempt.begin_or_defer() if defer else attempt.begin())
        yield attempt
        if writes_phase:
            await attempt.take_if_deferred()
    except asyncio.CancelledError, OutcomeUnknown, Unreachable, TimeoutError:
        # After these errors, a change that was sent may still take effect.
        if attempt.nothing_under_way:
            await attempt.end()
        raise
    except Exception:
        await attempt.end()
        raise
    await attempt.end_with_result()
