"""Notices that the workflow was reset, finds out what the run has forgotten, and adds that to the audit."""

from temporalio import workflow
from temporalio.exceptions import ActivityError

from workflows.engine import versions
from workflows.engine.activities import start
from workflows.engine.audit import AuditTrail
from workflows.engine.errors import failure_of

with workflow.unsafe.imports_passed_through():
    from activities.runs import RunActivities
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.request import SignedReason
    from replace_etcd.models.reset import ResetExamined, ResetQuestion
    from replace_etcd.models.result import Step

SUMMARY = "the workflow was reset"
WORDS = "examining the reset of the workflow"


class Resets:
    """The resets of one workflow.

    Temporal changes the random seed at the point of a reset. The run ID cannot show that point, because the whole
    history is replayed under the new ID.
    """

    def __init__(self, audit: AuditTrail) -> None:
        self._audit = audit
        self._known_seed: int | None = None
        self.latest: ResetExamined | None = None

    def begin(self) -> None:
        """Notice every reset to a later point than this one."""
        self._known_seed = workflow.random_seed()

    def note_planned_in(self, run_id: str) -> None:
        """A reset to the first task changes the seed before `begin`, so only the run ID in a plan shows that reset."""
        if not self.latest and run_id not in ("", workflow.info().original_execution_run_id):
            self._known_seed = None

    async def examine_new(self, phase: Phase, user_cluster: str = "") -> ResetExamined | None:
        """Examine the reset that has happened since the last call; None if there was no reset."""
        found = None
        while self._known_seed != workflow.random_seed() and versions.reset_is_examined():
            self.begin()
            self.latest = found = await _examine(user_cluster)
            times = found.model_dump(include={"started_at", "finished_at", "attempts"})
            step = Step(
                name=RunActivities.examine_reset.__name__,
                summary=SUMMARY,
                typed_words=WORDS,
                note=found.note,
                **times,
            )
            self._audit.step(step, phase, found)
            self._audit.deliver()
        return found


async def _examine(user_cluster: str) -> ResetExamined:
    """A run stops if it cannot find out whether somebody has stopped it before."""
    began = workflow.now()
    try:
        return await start(RunActivities.examine_reset, ResetQuestion(user_cluster=user_cluster), SUMMARY)
    except ActivityError as error:
        stop = SignedReason(by="replace-etcd", reason="the run before the reset cannot be examined")
        note = f"{stop.reason}: {failure_of(error).description}"
        return ResetExamined(stop=stop, note=note, started_at=began, finished_at=workflow.now())
