"""`RestoreInterruptedReplacement`: the janitor, for replacements that were ended from outside.

A terminated workflow runs no compensation. So a Schedule starts this one every minute: it looks at every record,
and has each interrupted replacement put back, or to rest safely, by a run of its own.
"""

import asyncio
from typing import Any

from temporalio import workflow
from temporalio.exceptions import ActivityError, ApplicationError, WorkflowAlreadyStartedError

from workflows.engine.activities import start
from workflows.engine.audit import of_interrupted
from workflows.engine.compensations import Compensations
from workflows.engine.delivery import hand_over
from workflows.engine.errors import StepFailed, reason_of
from workflows.engine.input import accept
from workflows.engine.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.etcd_members import EtcdMemberActivities as Members
    from activities.janitor import JanitorActivities as Janitor
    from activities.replacement_record import RecordActivities as Record
    from replace_etcd.models.janitor import (
        ID_PREFIX,
        WORKFLOW_TYPE,
        JanitorAction,
        ProtectInput,
        Restored,
        RestoreRequest,
        RestoreResult,
        Search,
        TakenOver,
        TakeOverInput,
    )
    from replace_etcd.models.phase import PAST_THE_REMOVAL, Phase
    from replace_etcd.models.request import Limits
    from replace_etcd.models.result import Outcome
    from replace_etcd.models.steps import Fence, RemovalSettled
    from replace_etcd.temporal.admin_clusters import prefix_of
    from replace_etcd.temporal.details import restored_details, what_stays
    from replace_etcd.temporal.search_attributes import (
        FAILED_REPLICA,
        OUTCOME,
        PHASE,
        REQUESTED_BY,
        USER_CLUSTER,
    )
    from replace_etcd.temporal.text_limits import keyword, show_page

# What only a person may have put back: nobody can tell whether it lives, or it has ended and waits for the next start.
ON_A_WORD = (JanitorAction.UNKNOWN, JanitorAction.STUCK, JanitorAction.CONCLUDED)


@workflow.defn(name=WORKFLOW_TYPE)
class RestoreInterruptedReplacement:
    """Puts back what a replacement that was ended from outside has left, or lets it rest where it is safe."""

    def __init__(self) -> None:
        self._steps = Steps(self._show)
        self._compensations = Compensations(self._steps)
        self._records: list[Restored] = []

    @workflow.run
    async def run(self, submitted: Any = None) -> RestoreResult:
        """Run it; the argument is the JSON of a `RestoreRequest`, or nothing: then every record is looked at.

        A cancel does not stop it: what it carries out are compensations.
        """
        request = accept(RestoreRequest, submitted or {})
        work = asyncio.create_task(self._work(request))
        while not work.done():
            try:
                await workflow.wait([work])
            except asyncio.CancelledError:
                workflow.logger.warning("a restoration cannot be cancelled")
        return work.result()

    async def _work(self, request: RestoreRequest) -> RestoreResult:
        name = request.user_cluster
        found = await start(
            Janitor.find_interrupted_replacements, Search(user_cluster=name), name or "every record"
        )
        self._records = found.records
        if name is None:
            self._records = [await self._see_to(record, found.admin_cluster) for record in found.records]
        elif found.records:
            self._label(found.records[0], request)
            self._records = [await self._restore(found.records[0], request)]
        self._show()
        for record in self._records:
            if record.outcome is Outcome.INTERRUPTED:
                await hand_over(*of_interrupted(record))
        return RestoreResult(records=self._records)

    async def _see_to(self, found: Restored, admin_cluster: str) -> Restored:
        """In a sweep: each restoration is a run of its own, under an id that keeps a second one out."""
        if found.verdict is JanitorAction.STUCK:
            return await self._protect(found)
        if found.verdict is not JanitorAction.INTERRUPTED:
            return found
        wanted = f"{prefix_of(ID_PREFIX, admin_cluster)}{found.user_cluster}"
        try:
            await workflow.start_child_workflow(
                WORKFLOW_TYPE,
                RestoreRequest(user_cluster=found.user_cluster),
                id=wanted,
                parent_close_policy=workflow.ParentClosePolicy.ABANDON,
                static_summary=f"put back what {found.workflow_id} has left",
            )
        except WorkflowAlreadyStartedError:
            return found.model_copy(update={"reason": f"{wanted} is at it already"})
        return found.model_copy(update={"reason": f"{wanted} is started"})

    async def _protect(self, found: Restored) -> Restored:
        """Nobody may take such a record; what is always safe is done, and one that fails does not stop the sweep."""
        input = ProtectInput(user_cluster=found.user_cluster, why=found.reason)
        try:
            done = await start(Janitor.protect_stuck_replacement, input, f"a budget for {found.user_cluster}")
        except ActivityError as error:
            return found.model_copy(
                update={"reason": f"{found.reason}; no budget: {reason_of(error.cause or error)}"}
            )
        return found.model_copy(update={"reason": f"{found.reason}; {done.note}"})

    async def _restore(self, found: Restored, request: RestoreRequest) -> Restored:
        """Take the record over, then undo, or rest: by the furthest phase that its run has reached."""
        by_hand = _words(request) if found.verdict in ON_A_WORD else None
        if found.verdict is not JanitorAction.INTERRUPTED and by_hand is None:
            return found
        try:
            taken = await self._take_over(found, by_hand)
            reason = await self._put_back(found, taken, by_hand)
        except StepFailed as late:
            return self._ended(found, JanitorAction.LOST, f"{late.why}; this run changes nothing any more")
        workflow.upsert_search_attributes([OUTCOME.value_set(Outcome.INTERRUPTED.value)])
        return self._ended(found, found.verdict, reason, Outcome.INTERRUPTED)

    async def _take_over(self, found: Restored, by_hand: str | None) -> TakenOver:
        info = workflow.info()
        fence = Fence(
            workflow_id=info.workflow_id,
            first_run_id=info.first_execution_run_id,
            run_id=info.run_id,
            generation=0,
            phase=found.furthest,
        )
        input = TakeOverInput(
            user_cluster=found.user_cluster, fence=fence, from_first_run=found.first_run_id, by_hand=by_hand
        )
        try:
            return await start(
                Janitor.take_over_record, input, f"take over the record of {found.workflow_id}"
            )
        except ActivityError as error:
            if isinstance(error.cause, ApplicationError) and error.cause.type == "LockLost":
                raise StepFailed("take_over_record", "LockLost", error.cause.message) from error
            raise

    async def _put_back(self, found: Restored, taken: TakenOver, by_hand: str | None) -> str:
        """The same ways back that a run takes itself; returns the reason that is written down."""
        steps = self._steps
        steps.bind(taken.target, Limits(), previous_run_ids=taken.previous_run_ids)
        steps.enter(taken.furthest)
        self._compensations.expect_everything(taken.backup)
        ended = f"{found.workflow_id} was ended from outside while {found.phase.value}"
        if by_hand:
            ended = f"{found.workflow_id} was taken over by hand while {found.phase.value}: {by_hand}"
        if found.reason:
            ended = f"{ended}; before that: {found.reason}"
        settled = await self._settled(taken)
        if not settled.may_be_sent:
            await self._compensations.roll_back()
            return f"{ended}; {steps.how_much_is_back}"
        removed = settled.is_removed
        stays = what_stays(taken.furthest, taken.target, removed=removed)
        reason = f"{ended}; {stays}; the next start continues from there"
        return await self._rest(reason, removed=removed)

    async def _settled(self, taken: TakenOver) -> RemovalSettled:
        """Whether a removal may have been sent: then there is no way back."""
        if taken.furthest not in PAST_THE_REMOVAL:
            return RemovalSettled(may_be_sent=False)
        settled = await self._steps.run_compensation(Members.settle_removal, "was a removal sent?")
        past_it = taken.furthest is not Phase.REMOVING or settled.only_an_earlier_one
        return settled.model_copy(update={"is_removed": past_it or settled.is_removed})

    async def _rest(self, reason: str, *, removed: bool) -> str:
        if more := await self._compensations.rest_safely(removed=removed):
            reason = f"{reason}; {more}"
        await self._steps.run_compensation(
            Record.close_replacement_record, "write down why", outcome=Outcome.INTERRUPTED, reason=reason
        )
        return reason

    def _ended(
        self, found: Restored, verdict: JanitorAction, reason: str, outcome: Outcome | None = None
    ) -> Restored:
        steps = self._steps
        return found.model_copy(
            update={
                "verdict": verdict,
                "outcome": outcome,
                "restored": steps.restored,
                "left": steps.left,
                "steps": steps.done,
                "reason": reason,
            }
        )

    def _label(self, found: Restored, request: RestoreRequest) -> None:
        """Found in Temporal by the same attributes as the replacement that was interrupted."""
        workflow.upsert_search_attributes(
            [
                USER_CLUSTER.value_set(found.user_cluster),
                FAILED_REPLICA.value_set(found.replica),
                PHASE.value_set(found.phase.value),
                REQUESTED_BY.value_set(keyword(request.requested_by)),
            ]
        )

    def _show(self, tells_phase: bool = True) -> None:
        """Phase and page follow what is done."""
        if tells_phase and self._steps.phase is not Phase.PREFLIGHT:
            workflow.upsert_search_attributes([PHASE.value_set(self._steps.phase.value)])
        show_page(restored_details(self._records, self._steps.done, self._steps.current))


def _words(request: RestoreRequest) -> str | None:
    """Why the record may be taken, and who says so; None where nobody does."""
    if request.take_over is None:
        return None
    return f"{request.take_over} ({request.requested_by or 'no name given'})"
