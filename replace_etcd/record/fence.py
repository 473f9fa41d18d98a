"""Fencing: an attempt that is late, or that belongs to another run, must not change anything.

The record (a ConfigMap in the user cluster's namespace) says which run acts, in which phase and generation, and until
when its newest attempt may send changes. An attempt takes the record by compare-and-swap, and reads it again right
before each change. The next attempt (a retry, a compensation) waits until that time has passed, unless the workflow
has seen the end of the order that the record names (docs/contract.md, Fencing, 1 to 3).

If no earlier attempt can be alive, a step may defer taking the record to its first change. The compare-and-swap is the
check of that change then, and a worker that is lost before it leaves no lease to wait for.
"""

import asyncio
import uuid
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta

from temporalio import activity

from replace_etcd.cluster import CONFIG_MAP, Object
from replace_etcd.errors import (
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
from replace_etcd.models.phase import BEFORE_THE_REMOVAL, PAST_THE_REMOVAL, Phase, further
from replace_etcd.models.record import Record
from replace_etcd.models.steps import StepInput
from replace_etcd.record.config_map import new_record, pinned_fields, record_data
from replace_etcd.record.events import is_news, send_event
from replace_etcd.record.ownership import (
    must_know_earlier_changes,
    must_not_be_taken_by_hand,
    wait_for_lease_end,
)
from replace_etcd.temporal.runs import Chain
from replace_etcd.toolbox import Toolbox

LEASE = timedelta(seconds=30)
# A change is sent only with this much of the lease left: more than the time limit of any request.
LEFT_FOR_A_CHANGE = timedelta(seconds=18)
GONE = "somebody deleted the record (ConfigMap {namespace}/{name})"


class Attempt:
    """The right of one attempt to change things."""

    def __init__(self, tools: Toolbox, input: StepInput, *, changes: bool = True) -> None:
        """Without `changes` it has no lease: nothing that it does late can harm, so the next attempt need not wait."""
        self._tools = tools
        self._input = input
        self._lease = LEASE if changes else timedelta()
        self.token = uuid.uuid4().hex
        self._until = datetime.now(UTC)
        self.namespace_is_gone = False
        self._written: tuple[Object, Record] | None = None
        self._lock = asyncio.Lock()
        self._unanswered = 0
        self.is_deferred = False
        """Whether it has yet to take the record, which only the first attempt in an undisturbed run may."""

    async def check_before_change(self, phase: Phase | None = None) -> None:
        """Read the record right before a change, or write it; `LockLost` if another attempt has it.

        The change counts as under way until `settled` says that it was answered.

        With `phase`, write that phase first. So the record says `removing` before the command is sent, and no longer
        if the command certainly never started.
        """
        if self.namespace_is_gone:
            return
        self._unanswered += 1
        async with self._lock:
            if phase is not None:
                await self._update({"phase": phase, "furthest": phase})
            elif self.is_deferred:
                await self.begin()
            elif self._lease and self._until - datetime.now(UTC) < LEFT_FOR_A_CHANGE:
                await self._update({})
            else:
                self._must_be_ours((await self.read())[1])

    async def write_down(self, **fields: object) -> None:
        """Write fields that a later run needs to continue, or to restore things."""
        if self.namespace_is_gone:
            return
        async with self._lock:
            await self._update(fields)

    @property
    def record(self) -> Record:
        """The record as this attempt has written it last; `LockLost` before it has taken it."""
        if self._written is None:
            raise LockLost("this attempt has not taken the record")
        return self._written[1]

    @property
    def furthest(self) -> Phase:
        """How far the replacement has come; the order of an undisturbed run tells as much as the record."""
        fence = self._input.fence
        return further(fence.furthest, fence.phase) if self.is_deferred else self.record.furthest

    def settled(self) -> None:
        """Say that a change was answered, in steps that wait for long between changes and may be stopped there."""
        self._unanswered -= 1

    @property
    def nothing_under_way(self) -> bool:
        """Whether no change of this attempt can still take effect."""
        return not self._unanswered

    async def begin_or_defer(self) -> Record | None:
        """As `begin` if an earlier attempt may be alive; else None, and the first change takes the record."""
        self.is_deferred = self._input.fence.is_undisturbed and activity.info().attempt == 1
        return None if self.is_deferred else await self.begin()

    async def take_if_deferred(self) -> None:
        """Take the record without a change: it says the phase, and a late attempt must not end with a result."""
        async with self._lock:
            if self.is_deferred:
                await self.begin()

    async def begin(
        self, *, keep_phase: bool = False, fields: Mapping[str, object] | None = None
    ) -> Record | None:
        """Take the record after the lease of its last holder, and write `fields`; return it as it was found.

        None if the namespace is gone and the record with it: nobody can hold it, or change anything there.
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
            with suppress(Conflict, RecordGone):
                await self._write(config_map, record.model_copy(update=claim))
                self.is_deferred = False
                return record

    async def wait_for_turn(self) -> tuple[Object, Record]:
        """Return the record, once no earlier attempt can change anything; `LockLost` if this one is late."""
        config_map, record = self._as_left() or await self._read_or_create()
        await self._must_not_be_late(record)
        has_ended = self._input.fence.has_seen_the_end_of(record.run_id, record.generation)
        if not has_ended and record.attempt != self.token:  # its own, if only the answer was lost
            await wait_for_lease_end(record)
        return config_map, record

    def _as_left(self) -> tuple[Object, Record] | None:
        """Return the record as an earlier order of this run has left it, if this worker has carried that out.

        Whoever has written it since has changed its version: then it is not taken, but read.
        """
        fence = self._input.fence
        left = self._tools.records.pop(self._input.target.user_cluster, None)
        if left is None or left[1].run_id != fence.run_id or left[1].generation >= fence.generation:
            return None
        return left

    async def end(self) -> None:
        """Release the record: no change of this attempt is under way any more.

        Without its token the rest of this attempt cannot use it again.
        """
        self.is_deferred = False
        if self._written is None:
            return
        with suppress(ClusterError, Unreachable, LockLost, PreconditionFailed):
            await self._update({"attempt": ""}, until=datetime.now(UTC))
            self._tools.records[self._input.target.user_cluster] = self._written

    async def end_with_result(self) -> None:
        """Leave the record to the next order, which tells that this one has ended; the rest of this attempt loses it.

        For a workflow of an earlier release, which does not tell, it is released.
        """
        self.is_deferred = False
        if self._input.fence.unsettled is None:
            await self.end()
        elif self._written is not None:
            self._tools.records[self._input.target.user_cluster] = self._written
            self.token, self._until = "", datetime.now(UTC)

    async def _update(self, fields: Mapping[str, object], until: datetime | None = None) -> None:
        """Write fields; the record is read again only if somebody has written it since this attempt did."""
        if self.is_deferred:
            await self.begin(fields=fields)
            return
        written = self._written or await self.read()
        while True:
            config_map, record = written
            self._must_be_ours(record)
            try:
                await self._write(config_map, record.model_copy(update=fields), until)
            except Conflict:
                written = await self.read()
            else:
                return

    async def read(self) -> tuple[Object, Record]:
        """Read the record; `RecordGone` if there is none."""
        namespace = self._input.target.user_cluster
        name = self._tools.settings.record
        config_map = await self._tools.cluster.get(CONFIG_MAP, name, namespace)
        if config_map is None:
            raise RecordGone(GONE.format(namespace=namespace, name=name))
        return config_map, Record.from_data(config_map["data"])

    async def look(self) -> Record | None:
        """Read the record without taking it; None if there is none, `LockLost` if somebody else has it."""
        try:
            _, record = await self.read()
        except RecordGone:
            return None
        must_not_be_taken_by_hand(record)
        self._must_be_of_this_workflow(record)
        return record

    def _claim(self, record: Record) -> dict[str, object]:
        """Return what this attempt writes; a phase after the removal is never set back to one before it."""
        fence = self._input.fence
        kept = record.furthest in PAST_THE_REMOVAL and fence.phase in BEFORE_THE_REMOVAL
        return {
            "attempt": self.token,
            "attempt_number": activity.info().attempt,
            "generation": fence.generation,
            "run_id": fence.run_id,
            "outcome": None,  # the run that was reset may have had one
            "phase": record.phase if kept else fence.phase,
            "furthest": further(record.furthest, fence.phase),
            **pinned_fields(self._input.target),
        }

    def _must_be_ours(self, record: Record) -> None:
        must_not_be_taken_by_hand(record)
        if record.attempt != self.token:
            raise LockLost(
                f"another attempt has the record now: order {record.generation} of {record.workflow_id}"
            )

    async def _must_not_be_late(self, record: Record) -> None:
        must_not_be_taken_by_hand(record)
        self._must_be_of_this_workflow(record)
        fence, info = self._input.fence, activity.info()
        if record.run_id == fence.run_id:
            late = (record.generation, record.attempt_number) > (fence.generation, info.attempt)
        else:  # one of the two runs is a reset of the other: the newer one counts
            newest = await self._tools.runs.is_newest(fence.workflow_id, fence.run_id)
            late = info.scheduled_time < record.updated_at if newest is None else not newest
        if late:
            raise LockLost(
                f"this attempt is late: it belongs to order {fence.generation},"
                f" and the record is at order {record.generation} ({record.phase.value})"
            )
        undoes = fence.phase in (*BEFORE_THE_REMOVAL, Phase.ROLLING_BACK)
        if record.run_id != fence.run_id and undoes and record.furthest in PAST_THE_REMOVAL:
            raise RemovalForgotten(
                f"this run was reset to a point before the removal, but the record is at {record.phase.value}"
            )

    def _must_be_of_this_workflow(self, record: Record) -> None:
        identity, fence = self._tools.temporal, self._input.fence
        if not record.belongs_to(
            identity.cluster_id, identity.namespace, fence.workflow_id, fence.first_run_id
        ):
            raise LockLost(f"the record belongs to {record.workflow_id} (first run {record.first_run_id})")

    async def _read_or_create(self) -> tuple[Object, Record]:
        """Read the record; if somebody deleted it, create it again, unless there is nothing to restore yet.

        An attempt that has read the cluster already leaves that to the next one: only the record could tell that no
        later step has changed what it read.
        """
        try:
            return await self.read()
        except PreconditionFailed:
            if self._input.fence.phase in BEFORE_THE_REMOVAL or self.is_deferred:
                raise
        await self._must_still_run()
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
        """`LockLost` if this run has ended: the record is missing because the run deleted it at its end.

        So a worker that was suspended finds out that another one has long done its step, and all later ones.
        """
        run = Record.from_data(new_record(self._tools, self._input)["data"])
        chain = await self._tools.runs.state_of(run)
        if chain is Chain.UNKNOWN:
            raise NotYet("the record is missing, and Temporal does not say whether this run has ended")
        if chain is not Chain.RUNNING:
            raise LockLost("this run has ended, and its record was deleted")

    async def _write(self, config_map: Object, record: Record, until: datetime | None = None) -> None:
        now = datetime.now(UTC)
        until = until or now + self._lease
        written = record.model_copy(update={"until": until, "updated_at": now})
        manifest = config_map | {"data": record_data(self._tools, written)}
        try:
            replaced = await self._tools.cluster.replace(CONFIG_MAP, manifest)
        except ClusterError as error:
            if error.status != 404:
                raise
            raise RecordGone(GONE.format(**config_map["metadata"])) from error
        self._written, self._until = (
            (replaced, written),
            until,
        )  # only now: until the answer it may be another's
        before = Record.from_data(config_map["data"])
        if is_news(before, written):
            send_event(self._tools, written)


class _NamespaceIsGone(Exception):
    """The namespace is terminating, or gone."""


@asynccontextmanager
async def fenced(
    tools: Toolbox, input: StepInput, *, changes: bool = True, defer: bool = False, writes_phase: bool = True
) -> AsyncIterator[Attempt]:
    """Hold the record for one attempt; `changes` says whether it may change anything in the cluster.

    With `defer` it may be taken only at the first change: for steps that do not read it, nor wait in a new phase.
    A step without a change takes it at its end then, if it `writes_phase`.
    After an error it is released, unless a change may still be under way: then its lease has to run out.
    """
    attempt = Attempt(tools, input, changes=changes)
    await (attempt.begin_or_defer() if defer else attempt.begin())
    try:
        yield attempt
        if writes_phase:
            await attempt.take_if_deferred()
    except asyncio.CancelledError:
        if attempt.nothing_under_way:
            await attempt.end()
        raise
    except (OutcomeUnknown, Unreachable, TimeoutError):
        raise
    except Exception:
        await attempt.end()
        raise
    await attempt.end_with_result()
