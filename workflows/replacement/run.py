"""One run of `ReplaceEtcdReplica`: its plan, the results of its steps so far, and the engine that runs the steps."""

from datetime import datetime
from typing import Any, cast

from temporalio import workflow

from workflows.engine import versions
from workflows.engine.activities import Activity, InputT, ResultT
from workflows.engine.audit import AuditTrail
from workflows.engine.compensations import Compensations
from workflows.engine.questions import Questions
from workflows.engine.report import Report
from workflows.engine.steps import Steps
from workflows.replacement.rollback import Rollback
from workflows.replacement.todo import Todo

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.plan import Plan
    from replace_etcd.models.request import DrainMode, ReplacementRequest
    from replace_etcd.models.steps import BackedUp, MemberAdded, SnapshotTaken, StepResult, UtilityPodReady
    from replace_etcd.models.target import ReplacementTarget
    from replace_etcd.step import options_of


class Run:
    """What the procedures of one replacement share."""

    def __init__(self) -> None:
        self.audit = AuditTrail(self.publish)
        self.steps = Steps(self.publish, self.audit.step)
        self.compensations = Compensations(self.steps)
        self.questions = Questions(self.steps, self.audit, self.publish)
        self.report = Report(self.steps, self.questions, self.audit)
        self.rollback = Rollback(self.steps, self.compensations, self.questions, self.report)
        self.target: ReplacementTarget
        """The target of the latest plan that was not refused."""
        self.todo = Todo()
        self.silent_since: datetime | None = None
        """Since when the failed member has not answered, according to the latest preflight."""
        self.has_left_a_volume = False
        self._utility_pod = UtilityPodReady(uid="")

    @property
    def request(self) -> ReplacementRequest:
        """The input of the workflow."""
        return cast("ReplacementRequest", self.report.request)

    @property
    def plan(self) -> Plan:
        """The result of the latest preflight."""
        assert self.report.plan is not None  # noqa: S101 - the preflight is the first step
        return self.report.plan

    @property
    def follows_a_removal(self) -> bool:
        """Whether the failed member is removed already, or this run has removed another member before."""
        if self.steps.member_removal.is_removed:
            return True
        return self.target.follows_earlier_removal and versions.second_removal_keeps_the_budget()

    @property
    def drains_node(self) -> bool:
        """Whether all pods of the node are evicted: as the request says, or with `auto` as the preflight decided."""
        requested = self.request.drain_mode
        return (self.target.drain_mode if requested is DrainMode.AUTO else requested) == DrainMode.NODE

    def enter(self, phase: Phase) -> None:
        """Begin a phase."""
        self.steps.enter(phase)

    async def step(self, activity: Activity[InputT, ResultT], summary: str = "", /, **fields: Any) -> ResultT:
        """Run a step. Fields of its input that are not given are filled from the request and from earlier results."""
        wanted = options_of(activity).input.model_fields
        known = {name: value for name, value in self._known_fields().items() if name in wanted}
        result = await self.steps.run(activity, summary, **known | fields)
        self._remember(result)
        return result

    def publish(self, upserts_phase: bool = True) -> None:
        """Update the run's page in the Web UI, and the search attribute of its phase."""
        self.report.show(upserts_phase)

    def _known_fields(self) -> dict[str, Any]:
        """The values for the inputs of steps, by the names of their fields (`replace_etcd.models.steps`)."""
        return {
            "backup": self.compensations.backup,
            "silent_since": self.silent_since,
            "delete_emptydir_data": self.request.delete_emptydir_data,
            "force": self.request.force_drain,
            "skip_uids": [self._utility_pod.uid],
            "required": self.request.require_snapshot,
            "utility_uid": self._utility_pod.uid,
            "member_inode": self._utility_pod.member_inode,
            "new_member_id": self.report.new_member_id,
            "patience_seconds": self.request.limits.rejoin.total_seconds(),
        }

    def _remember(self, result: StepResult) -> None:
        match result:
            case BackedUp():
                self.compensations.keep(result.backup)
            case UtilityPodReady():
                self._utility_pod = result
                self.report.plan = self.plan.with_checks(result.checks)
            case SnapshotTaken():
                self.report.snapshot = result.snapshot
            case MemberAdded():
                self.report.new_member_id = result.member_id
