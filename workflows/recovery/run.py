"""One run of `RecoverEtcd`: its plan, its target so far, and the engine that runs the steps."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from temporalio import workflow

from workflows.engine.activities import Activity, InputT, ResultT
from workflows.engine.errors import StepFailed, Stopped
from workflows.engine.run import BaseRun

with workflow.unsafe.imports_passed_through():
    from activities.record import RecoveryRecordActivities as Record
    from replace_etcd.errors import ALWAYS_FINAL, FINAL, NoProgress, PreconditionFailed
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.recovery import Action, RecoveryRequest, RecoveryTarget
    from replace_etcd.models.recovery_steps import TargetUpdated
    from replace_etcd.models.request import Choice
    from replace_etcd.models.result import Outcome
    from replace_etcd.models.steps import StepResult
    from replace_etcd.temporal.details import held

STAYS = "the clients stay stopped, and the old data is kept on each volume; do not scale etcd yourself"
OR_UNDO = "; to return to the old data instead, resolve abandon, and then recover with --undo"
GIVES_UP = "this run changes nothing any more"


class Ended(Exception):
    """The run ends with this outcome, once its Pods and its record are deleted."""

    def __init__(self, outcome: Outcome, reason: str = "") -> None:
        super().__init__(reason)
        self.outcome = outcome


class Run(BaseRun[RecoveryRequest]):
    """What the procedures of one recovery share."""

    def __init__(self) -> None:
        super().__init__()
        self.steps.covers_earlier_runs = True  # every compensation finds what to undo in the cluster
        # Unlike a replacement, a recovery waits for Pods and learners while it can still roll back.
        self.steps.final_errors = [*FINAL, NoProgress.type_name]
        # Nobody has service meanwhile, so a precondition that fails past the point of no return holds at once.
        self.steps.final_errors_afterwards = [*ALWAYS_FINAL, PreconditionFailed.type_name]
        self.target: RecoveryTarget
        self.fingerprints: dict[str, str] = {}
        """By pod, the write-ahead log that was checked after its member had stopped."""
        self.sets_writes_aside = False
        """Whether people were asked about writes that the rest of the switch sets aside."""

    @property
    def with_volume(self) -> list[str]:
        """The pods that keep their volumes."""
        return [member.pod for member in self.target.members if not member.needs_volume]

    @property
    def mounted(self) -> list[str]:
        """The pods that keep their volumes, and those whose new volume a step has mounted."""
        return [member.pod for member in self.target.members if member.node or not member.needs_volume]

    @property
    def lacks_a_volume(self) -> bool:
        """Whether a member starts on a new volume."""
        return any(member.needs_volume for member in self.target.members)

    @property
    def is_switched(self) -> bool:
        """Whether every volume is switched."""
        return self.steps.furthest in (Phase.STARTING, Phase.VERIFYING, Phase.RESTORING)

    async def compensate(self, activity: Activity[InputT, ResultT], /, **fields: Any) -> None:
        """Run a step that is retried until it succeeds."""
        await self.steps.run_compensation(activity, **self._fields(activity) | fields)

    def pass_point_of_no_return(self) -> None:
        """From here on no stop interrupts the run, and a failed step leads to a hold."""
        self.steps.member_removal.note_sent(is_applied=True)  # the engine's name for that point

    def return_before_the_switch(self, compensations: Iterable[str]) -> None:
        """No volume is switched after all, so a stop or a failed step rolls back again, with these compensations."""
        self.steps.member_removal.note_not_sent(follows_earlier_removal=False)
        self.steps.to_undo.update(compensations, ["delete_recovery_record"])
        self.steps.enter(Phase.STOPPING)

    def forget_lost_nodes(self) -> None:
        """Once a volume is switched, every member has left its lost node, so that node may return."""
        self.target = self.target.without_lost_nodes()

    async def wait_until_nodes_are_off(self) -> None:
        """Ask people to confirm that no member runs on a node that is not Ready."""
        nodes = ", ".join(node.name for node in self.target.lost_nodes)
        if not nodes:
            return
        why = (
            f"not Ready: {nodes}. A member may still run there. If you know that each machine is off, confirm it;"
            " if a node can come back, abort, because its data may be newer"
        )
        self.steps.enter(Phase.HELD)
        if await self.questions.wait_for_node_down(self.request.limits.hold, why) is None:
            unanswered = Ended(Outcome.DECLINED, f"nobody confirmed that {nodes} is off")
            raise Stopped if self.steps.stop_requested else unanswered

    async def with_holds(self, steps: Callable[["Run"], Awaitable[None]]) -> None:
        """Run these steps. If one fails past the point of no return, hold, and after `retry` run them again."""
        while True:
            try:
                return await steps(self)
            except StepFailed as error:
                if self.steps.can_roll_back:
                    raise
                await self._hold(error)

    async def _hold(self, error: StepFailed) -> None:
        """Ask people how to go on; returns only if somebody answers `retry`."""
        if error.lost_lock:
            self.report.fail(Outcome.LEFT_INCOMPLETE, f"{error}; {GIVES_UP}")
        can_undo = self.is_switched and self.target.action is Action.RESTORE
        reason = held(error.why, [], STAYS + (OR_UNDO if can_undo else ""))
        self.steps.enter(Phase.HELD)
        await self._write_into_record(reason)
        resolution, _ = await self.questions.hold(self.request.limits.hold, reason)
        if resolution is None or resolution.choice is Choice.ABANDON:
            reason = f"{error}; {STAYS}; the next recovery continues here"
            await self._write_into_record(reason, Outcome.LEFT_INCOMPLETE)
            self.report.fail(Outcome.LEFT_INCOMPLETE, reason)

    async def _write_into_record(self, reason: str, outcome: Outcome | None = None) -> None:
        try:
            await self.compensate(Record.note_recovery_reason, reason=reason, outcome=outcome)
        except StepFailed as lost:
            self.report.fail(Outcome.LEFT_INCOMPLETE, f"{reason}; {lost}")

    def _known_fields(self) -> dict[str, Any]:
        return {
            "target": self.target,
            "pods": [each.pod for each in self.target.members],
            "request": self.request,
            "fingerprints": self.fingerprints,
        }

    def _remember(self, result: StepResult) -> None:
        if isinstance(result, TargetUpdated):
            self.target = result.target
            self.report.plan = self.plan.with_checks(result.checks)
            self.report.snapshot = result.snapshot or self.report.snapshot
