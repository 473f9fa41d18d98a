"""One run of `RecoverEtcd`: its plan, its target so far, and the engine that runs the steps."""

from typing import Any, cast

from temporalio import workflow

from workflows.engine.activities import Activity, InputT, ResultT
from workflows.engine.audit import AuditTrail
from workflows.engine.questions import Questions
from workflows.engine.report import Report
from workflows.engine.steps import Steps

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.plan import Plan
    from replace_etcd.models.recovery import RecoveryRequest, RecoveryTarget
    from replace_etcd.models.recovery_steps import TargetUpdated
    from replace_etcd.step import options_of


class Run:
    """What the procedures of one recovery share."""

    def __init__(self) -> None:
        self.audit = AuditTrail(self.publish)
        self.steps = Steps(self.publish, self.audit.step)
        self.steps.covers_earlier_runs = True  # every compensation finds what to undo in the cluster
        self.questions = Questions(self.steps, self.audit, self.publish)
        self.report = Report(self.steps, self.questions, self.audit)
        self.target: RecoveryTarget

    @property
    def request(self) -> RecoveryRequest:
        """The input of the workflow."""
        return cast("RecoveryRequest", self.report.request)

    @property
    def plan(self) -> Plan:
        """The plan, with all that the steps have added to it."""
        assert self.report.plan is not None  # noqa: S101 - the plan is the first step
        return self.report.plan

    @property
    def with_volume(self) -> list[str]:
        """The pods that keep their volumes."""
        return [member.pod for member in self.target.members if not member.needs_volume]

    async def step(self, activity: Activity[InputT, ResultT], /, **fields: Any) -> ResultT:
        """Run a step, by default for all pods, and keep what it has found."""
        result = await self.steps.run(activity, **self._fields(activity) | fields)
        if isinstance(result, TargetUpdated):
            self.target = result.target
            self.report.plan = self.plan.with_checks(result.checks)
            self.report.snapshot = result.snapshot or self.report.snapshot
        return result

    async def compensate(self, activity: Activity[InputT, ResultT], /, **fields: Any) -> None:
        """Run a step that is retried until it succeeds."""
        await self.steps.run_compensation(activity, **self._fields(activity) | fields)

    def pass_point_of_no_return(self) -> None:
        """From here on no stop interrupts the run, and a failed step leads to a hold."""
        self.steps.member_removal.note_sent(is_applied=True)  # the engine's name for that point

    def publish(self, upserts_phase: bool = True) -> None:
        """Update the run's page in the Web UI, and the search attribute of its phase."""
        self.report.show(upserts_phase)

    def _fields(self, activity: Activity[InputT, ResultT]) -> dict[str, Any]:
        known = {
            "target": self.target,
            "pods": [each.pod for each in self.target.members],
            "request": self.request,
        }
        return {
            name: value for name, value in known.items() if name in options_of(activity).input.model_fields
        }
