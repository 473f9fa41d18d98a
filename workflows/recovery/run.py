"""One run of `RecoverEtcd`: its plan, its target so far, and the engine that runs the steps."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any

from temporalio import workflow

from workflows.engine import versions
from workflows.engine.activities import Activity, InputT, ResultT
from workflows.engine.errors import GIVES_UP, StepFailed, Stopped
from workflows.engine.run import BaseRun

with workflow.unsafe.imports_passed_through():
    from activities.record import RecoveryRecordActivities as Record
    from activities.recovery_cluster import RecoveryMemberActivities as Members
    from replace_etcd.errors import ALWAYS_FINAL, FINAL, NoProgress, PreconditionFailed
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.recovery import Action, RecoveryRequest, RecoveryTarget
    from replace_etcd.models.recovery_steps import MembersObserved, TargetUpdated
    from replace_etcd.models.request import Choice, Resolution
    from replace_etcd.models.result import EtcdNow, Outcome
    from replace_etcd.models.situation import Situation
    from replace_etcd.models.steps import StepResult
    from replace_etcd.models.way_out import WayOut
    from replace_etcd.runs.situations import as_reason, held

STAYS = "the clients stay stopped, and the old data is kept on each volume; do not scale etcd yourself"
OR_NEW_VOLUME = ("a member that has lost its node or its claim gets a new volume after retry",)
OR_UNDO = (
    "if a majority serves, retry finishes without the other members",
    "to return to the old data instead, resolve abandon, and then recover with --undo",
)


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
        self.observed: MembersObserved | None = None
        """What was found after the last hold or interruption."""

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

    def note_verified(self, failed: Sequence[str] = ()) -> None:
        """Take etcd's health from the verification: every member is a healthy voter, except in these pods."""
        voters, states = len(self.target.members), dict.fromkeys(failed, "does not serve")
        self.steps.etcd = EtcdNow(voters=voters, healthy=voters - len(failed), failed=states)

    def forget_lost_nodes(self) -> None:
        """Once a volume is switched, a lost node may return, so only the nodes that still have a member count."""
        members = self.observed.members if self.observed else []
        self.target = self.target.without_lost_nodes().with_members(members)

    async def wait_until_nodes_are_off(self) -> None:
        """Ask people to confirm that no member runs on a node that is not Ready."""
        nodes = ", ".join(node.name for node in self.target.lost_nodes)
        if not nodes:
            return
        confirm = WayOut(sentence="if you know that each machine is off, confirm it")
        abort = WayOut(sentence="if a node can come back, abort, because its data may be newer")
        why = Situation(cause=f"not Ready: {nodes}. A member may still run there", remedy=[confirm, abort])
        self.steps.enter(Phase.HELD)
        if await self.questions.wait_for_node_down(self.request.limits.hold, why) is None:
            unanswered = Ended(Outcome.DECLINED, f"nobody confirmed that {nodes} is off")
            raise Stopped if self.steps.stop_requested else unanswered

    async def with_holds(self, steps: Callable[["Run"], Awaitable[str]]) -> str:
        """Run these steps. If one fails past the point of no return, hold, and after `retry` run them again."""
        is_continued = self.plan.resume is not None
        while True:
            try:
                if is_continued and versions.recovery_observes_members():
                    await self._observe_members()
                return await steps(self)
            except StepFailed as error:
                if self.steps.can_roll_back:
                    raise
                await self._hold(error)
            is_continued = True

    async def _observe_members(self) -> None:
        """Bring the target up to date. A member leaves a node only once somebody has confirmed that the node is off.

        After the switch the members keep their volumes: a member may have voted, and must not start again without its
        data.
        """
        while True:
            self.steps.enter(Phase.STARTING if self.is_switched else Phase.SWITCHING)
            self.observed = found = await self.step(Members.observe_members)
            uid = found.stateful_set_uid or self.target.stateful_set_uid
            self.target = self.target.model_copy(update={"stateful_set_uid": uid})
            if self.is_switched:
                return
            now = self.target.with_members(found.members)
            nodes = ", ".join(node.name for node in now.lost_nodes if node not in self.target.lost_nodes)
            if not nodes or await self._hold_for_nodes(nodes, ", ".join(found.lost)):
                break
        # A member can leave a claim or a hostPath only while it has no pod.
        if any(each.needs_volume and each.volume.outlives_pod for each in found.members):
            now = now.model_copy(update={"keeps_pods": False})
        self.target = now

    async def _hold_for_nodes(self, nodes: str, pods: str) -> bool:
        """Return True if somebody confirms that the machines are off, and False after `retry`."""
        retry = WayOut(sentence="bring each node back and resolve retry")
        confirm = WayOut(
            sentence="or, if you know that each machine is off, confirm it, and the recovery continues without the"
            f" volume of {pods}, which is kept"
        )
        why = Situation(cause=f"not Ready: {nodes}", remedy=[retry, confirm])
        self.steps.enter(Phase.HELD)
        await self._write_into_record(as_reason(why))
        resolution, is_off = await self.questions.hold_for_node(self.request.limits.hold, why, may_move=True)
        if is_off is None:
            await self._end_unless_retried(resolution, f"not Ready: {nodes}")
        return is_off is not None

    async def _hold(self, error: StepFailed) -> None:
        """Ask people how to go on; returns only if somebody answers `retry`."""
        if error.lost_lock:
            self.report.fail(Outcome.LEFT_INCOMPLETE, str(error), GIVES_UP)
        otherwise = OR_UNDO if self.is_switched else OR_NEW_VOLUME
        question = held(str(error), [], STAYS, otherwise if self.target.action is Action.RESTORE else ())
        self.steps.enter(Phase.HELD)
        await self._write_into_record(as_reason(question))
        resolution, _ = await self.questions.hold(self.request.limits.hold, question)
        await self._end_unless_retried(resolution, str(error))

    async def _end_unless_retried(self, resolution: Resolution | None, why: str) -> None:
        if resolution is None or resolution.choice is Choice.ABANDON:
            stays = f"{STAYS}; the next recovery continues here"
            await self._write_into_record(f"{why}; {stays}", Outcome.LEFT_INCOMPLETE)
            self.report.fail(Outcome.LEFT_INCOMPLETE, why, stays)

    async def _write_into_record(self, reason: str, outcome: Outcome | None = None) -> None:
        try:
            await self.compensate(Record.note_recovery_reason, reason=reason, outcome=outcome)
        except StepFailed as lost:
            self.report.fail(Outcome.LEFT_INCOMPLETE, reason, str(lost))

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
