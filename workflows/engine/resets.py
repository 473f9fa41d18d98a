"""Notices that the workflow was reset, finds out what the run has forgotten, and adds that to the audit.

A reset discards the end of the history, but the discarded steps have changed the cluster, and somebody may have stopped
the run. The activity `examine_reset` reads both from the earlier history and from the record.
"""

import asyncio

from temporalio import workflow
from temporalio.exceptions import ActivityError

from workflows.engine.activities import start
from workflows.engine.audit import AuditTrail
from workflows.engine.errors import failure_of

with workflow.unsafe.imports_passed_through():
    from activities.engine.runs import RunActivities
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.request import SignedReason
    from replace_etcd.models.reset import ResetExamined, ResetQuestion
    from replace_etcd.models.result import Step
    from replace_etcd.models.workflow_format import UPGRADE

SUMMARY = "the workflow was reset"
WORDS = "examining the reset of the workflow"
WORDS_AFTER_UPGRADE = "continuing after an upgrade"
FIRST_TASK_IS_RESET = "the-first-task-is-reset"
APPROVAL_FOLLOWS_A_RESET = "the-approval-follows-a-reset"


class Resets:
    """The resets of one workflow.

    Temporal changes the random seed at the point of a reset. The run ID cannot show that point, because the whole
    history is replayed under the new ID.
    """

    def __init__(self, audit: AuditTrail) -> None:
        self._audit = audit
        self._known_seed: int | None = None
        """The seed at the start, or at the last examined reset. None makes the next check report a reset."""
        self.latest: ResetExamined | None = None

    def begin(self) -> None:
        """Start watching for resets. A reset to the first task precedes this call, so only the run ID shows it."""
        self._known_seed = None if _was_reset_before(FIRST_TASK_IS_RESET) else workflow.random_seed()
        # Wake the event loop at a reset: the SDK checks wait conditions only if the loop has something to run.
        loop = asyncio.get_running_loop()
        workflow.register_random_seed_callback(lambda _: _wake(loop))

    def note_approval(self) -> None:
        """Detect a reset by the run ID, because the SDK delivers a repeated approval before the new seed."""
        if _was_reset_before(APPROVAL_FOLLOWS_A_RESET):
            self._known_seed = None

    def has_happened(self) -> bool:
        """Whether there is a reset that is not examined yet, after which the run starts again."""
        return self._known_seed != workflow.random_seed()

    async def examine_new(self, phase: Phase, user_cluster: str = "") -> ResetExamined | None:
        """Examine the reset that has happened since the last call; None if there was no reset."""
        examined = None
        while self.has_happened():
            self._known_seed = workflow.random_seed()
            self.latest = examined = await _examine(user_cluster)
            times = examined.model_dump(include={"started_at", "finished_at", "attempts"})
            step = Step(
                name=RunActivities.examine_reset.__name__,
                summary=UPGRADE if examined.upgraded_from else SUMMARY,
                what_was_done=WORDS_AFTER_UPGRADE if examined.upgraded_from else WORDS,
                note=examined.note,
                **times,
            )
            self._audit.note_reset(step, phase, examined)
        return examined


def _wake(loop: asyncio.AbstractEventLoop) -> None:
    loop.call_soon(lambda: None)


def _was_reset_before(marker: str) -> bool:
    """Whether the run ID had changed when the workflow first came to this point.

    A later reset replays this point under yet another ID, so the answer is stored in the history: `workflow.patched`
    writes the marker outside a replay, and in a replay returns whether the history has the marker.
    """
    info = workflow.info()
    has_new_id = info.run_id != info.original_execution_run_id
    return (has_new_id or workflow.unsafe.is_replaying()) and workflow.patched(marker)


async def _examine(user_cluster: str) -> ResetExamined:
    """Run `examine_reset`. If that fails, return a stop, because somebody may have stopped the earlier run."""
    began = workflow.now()
    question = ResetQuestion(user_cluster=user_cluster, first_run_id=workflow.info().first_execution_run_id)
    try:
        return await start(RunActivities.examine_reset, question, SUMMARY)
    except ActivityError as error:
        stop = SignedReason(by="replace-etcd", reason="the run before the reset cannot be examined")
        note = f"{stop.reason}: {failure_of(error).description}"
        return ResetExamined(
            stop=stop, is_unknown=True, note=note, started_at=began, finished_at=workflow.now()
        )
