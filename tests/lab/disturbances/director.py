"""Runs one cell: the trouble, a run that a person approves once, the disturbance, and the judge.

The client is judged twice: when the run comes to rest while the disturbance lasts, and when both have ended. In
between, the person ends the disturbance, and retries a run that holds. So no cell waits for the product's time limits.
"""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace

from lab.models import Probe
from lab.nodes.tasks import cancelled
from tests.lab.disturbances import judge
from tests.lab.disturbances.cells import Moment
from tests.support.faults.proxy import Rule, on
from tests.support.recoveries.recovery import start_recovery
from tests.support.waiting import until

POLL = 0.5
PATIENCE = 50.0
"""After this many seconds in one step, the run counts as resting."""
SERVES_WITHIN = 45.0
BEGINS_WITHIN = 120.0
PERSON = "ann"


@dataclass
class Verdict:
    """How the run has ended, and what was wrong. `error` says why the cell could not be judged."""

    outcome: str = ""
    reason: str = ""
    waited_in: str = ""
    """The step or the hold in which the run rested until the disturbance ended."""
    harm: list[str] = field(default_factory=list)
    error: str = ""
    seconds: int = 0

    @property
    def is_clean(self):
        return not (self.harm or self.error)


class Director:
    def __init__(self, product, cell):
        self._product, self._lab, self._cell = product, product.lab, cell
        self._trouble = trouble = cell.trouble(product)
        self._disturbance = cell.disturbance(trouble)
        before = Probe(reading=trouble.reading, accepts_writes=trouble.accepts_writes)
        self._promise = judge.Promise(frozenset(trouble.pods), before)
        self._timeline = []
        self._probing = asyncio.Lock()
        self._step_is_reached, self._is_disturbed = asyncio.Event(), asyncio.Event()
        self._is_approved = False
        self.verdict = Verdict()

    async def run(self):
        """Fill in the verdict. After harm or an error, the run may still be open."""
        early_writes = await self._begin_trouble()
        await self._lab.start_traffic()
        client = asyncio.create_task(self._keep_probing())
        try:
            await self._direct()
            assert not client.done(), client.exception()
        finally:
            await cancelled(client)
            self.verdict.harm += judge.meanwhile(self._timeline)
        await self._lab.stop_traffic()
        reading = (await self._lab.probe()).reading
        promise = replace(self._promise, cost=self._disturbance.cost)
        self.verdict.harm += judge.losses(promise, await self._lab.evidence(), reading, early_writes)

    async def _begin_trouble(self):
        """Return the writes that the healthy etcd has acknowledged."""

        async def has_written():
            return (await self._lab.status()).traffic.acknowledged

        self._product.set_proxy_rules()
        await self._trouble.install()
        await self._lab.start_traffic()
        await until(has_written)
        await self._lab.stop_traffic()
        early_writes = (await self._lab.evidence()).acknowledged
        await self._trouble.begin()
        await self._until_client_gets(self._promise.before)
        return early_writes

    async def _direct(self):
        if self._cell.begins is Moment.BEFORE_THE_PLAN:
            await self._disturb()
        elif self._cell.begins is Moment.IN_MID_RUN:
            self._product.set_proxy_rules(Rule(on(self._cell.step), self._delay, times=None))
        self._handle = await self._start()
        progress = await self._until_rest(PATIENCE)
        assert self._is_disturbed.is_set(), "the run did not reach the moment of the disturbance"
        if not progress.outcome:
            self.verdict.waited_in = "a hold" if progress.waiting_for else progress.current
        await self._judge_rest(progress.outcome)
        if self._disturbance.follows_vote:
            self.verdict.harm += judge.after_vote(progress, self._trouble.other_member)
        if self.verdict.harm:
            return
        await self._disturbance.end()
        progress = await self._until_rest()
        for choice in ("retry", "abandon"):
            if not progress.outcome:
                await self._handle.execute_update("resolve", {"choice": choice, "by": PERSON})
                progress = await self._until_rest(answered=progress.waiting_since)
        assert progress.outcome, "the run holds although it was abandoned"
        await self._judge_rest(progress.outcome, cost=frozenset())

    async def _start(self):
        if self._cell.is_replacement:
            return await self._product.start(procedure=self._cell.procedure, require_approval=True)
        return await start_recovery(self._product, **self._trouble.request)

    async def _delay(self, passage):
        self._step_is_reached.set()
        await self._is_disturbed.wait()
        return await passage.through()

    async def _disturb(self):
        """The run stands still meanwhile, so the client's probes would only show what a cure by hand costs."""
        async with self._probing:
            await self._disturbance.begin()
            self._promise = replace(self._promise, cost=self._disturbance.cost)
            if self._disturbance.follows_vote:
                self._promise = replace(self._promise, new_voters=frozenset(self._trouble.pods[-1:]))
            if self._disturbance.is_cure:
                healthy = Probe(reading=self._promise.members, accepts_writes=True)
                await self._until_client_gets(healthy)
                assert not await self._trouble.remains(), "the cure has not helped"
                is_outdated = self._disturbance.is_unseen or self._cell.begins is Moment.DURING_THE_APPROVAL
                self._promise = replace(self._promise, before=healthy, is_outdated=is_outdated)
        self._is_disturbed.set()

    async def _until_rest(self, patience=float("inf"), answered=None):
        """Return the progress once the run has ended, holds, or has spent `patience` in one step while disturbed."""
        step, since = None, time.monotonic()
        while True:
            if self._step_is_reached.is_set() and not self._is_disturbed.is_set():
                await self._disturb()
                since = time.monotonic()
            progress = await self._product.progress(self._handle)
            self.verdict.outcome = str(progress.outcome or "")
            self.verdict.reason = progress.reason or f"in {progress.current}"
            is_asking = progress.waiting_for and progress.waiting_since != answered
            if is_asking and progress.waiting_for == "approval":
                await self._answer(progress.actions)
                answered, since = progress.waiting_since, time.monotonic()
            elif progress.outcome or is_asking:
                return progress
            elif progress.current_since != step:
                step, since = progress.current_since, time.monotonic()
            elif self._is_disturbed.is_set() and time.monotonic() - since > patience:
                return progress
            await asyncio.sleep(2 * POLL)

    async def _answer(self, plan):
        """Approve the first plan, and decline any other."""
        if self._is_approved:
            await self._handle.execute_update("decline", {"approver": PERSON})
            return
        if self._cell.begins is Moment.DURING_THE_APPROVAL:
            await self._disturb()
        self._promise, self._is_approved = replace(self._promise, plan=tuple(plan)), True
        confirmation = {} if self._cell.is_replacement else {"confirm": self._trouble.stateful_set}
        if not (await self._product.progress(self._handle)).outcome:
            await self._handle.execute_update("approve", {"approver": PERSON, **confirmation})

    async def _judge_rest(self, outcome, **changes):
        promise, harm = replace(self._promise, **changes), ["the client got no answer"]
        cured = outcome and await self._claimed_cure()
        if cured is self._disturbance:  # the members of the trouble are left to the next run
            promise = replace(promise, cost=promise.cost | (promise.members - promise.before.reading))

        async def is_kept():
            found = judge.at_rest(promise, await self._lab.probe(), outcome)
            if not found and cured and await cured.remains():
                found = [f"the outcome is {outcome}, but the trouble remains"]
            harm[:] = found
            return not found

        with suppress(TimeoutError):
            await until(is_kept, SERVES_WITHIN)
        self.verdict.harm += harm

    async def _claimed_cure(self):
        """Return what the outcome calls cured, if anything. A disturbance before the plan may get a repair itself."""
        result = await self._product.result(self._handle)
        if result.outcome not in judge.SUCCESSES:
            return None
        is_own = self._cell.is_replacement or result.plan.recovery.procedure is self._cell.procedure
        assert is_own or self._cell.begins is Moment.BEFORE_THE_PLAN, (
            "the trouble calls for another procedure"
        )
        return self._trouble if is_own else self._disturbance

    async def _keep_probing(self):
        while True:
            async with self._probing:
                probe = await self._lab.probe()
                self._timeline.append((self._promise, probe))
            await asyncio.sleep(POLL)

    async def _until_client_gets(self, wanted):
        async def is_as_wanted():
            probe = await self._lab.probe()
            return (probe.reading, probe.accepts_writes) == (wanted.reading, wanted.accepts_writes)

        await until(is_as_wanted, BEGINS_WITHIN)
