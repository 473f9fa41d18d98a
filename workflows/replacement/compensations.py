"""Runs the compensations: the steps that revert a replacement's changes. Each procedure lists its own.

Each compensation reads the current state first, and reverts only a change that it finds.
"""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any, Protocol

from temporalio import workflow

from workflows.engine import versions
from workflows.engine.activities import Activity
from workflows.engine.errors import StepFailed
from workflows.replacement.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.new_volume import NewVolumeActivities as NewVolume
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.utility_pod import UtilityPodActivities as Utility
    from replace_etcd.models.failure import Failure
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.plan import Backup
    from replace_etcd.models.request import Procedure
    from replace_etcd.models.target import ReplacementTarget
    from replace_etcd.step import options_of

UTILITY_POD_DELETION_TIMEOUT = timedelta(seconds=300)
"""Before a hold, a utility Pod that does not terminate must not keep the run from asking people."""


class ProcedureRollback(Protocol):
    """How a procedure takes its changes back. `runbook.py` and `in_place.py` each have these names."""

    @property
    def COMPENSATIONS(self) -> Sequence[Activity[Any, Any]]:  # noqa: N802 - a module's constant
        """Every compensation of the procedure, in the order that is safe."""

    def compensations_of(self, target: ReplacementTarget, /) -> Sequence[Activity[Any, Any]]:
        """Return the compensations that can have something to undo for this target."""

    def describe_stuck_utility_pod(self) -> str:
        """Say what stays if the utility Pod does not terminate."""

    async def rest_after_removal(self, steps: Steps, /) -> Failure | str:
        """Do what else a safe state needs once the member is removed; return what has failed, if anything."""


class Compensations:
    """The compensations of one run. Each becomes due when the step that it reverts is scheduled."""

    def __init__(self, steps: Steps, procedures: Mapping[Procedure, ProcedureRollback]) -> None:
        self._steps = steps
        self._procedures = procedures
        self.backup = Backup()
        """The original PodDisruptionBudget. If this backup is empty, the steps use the backup in the record."""

    def keep(self, backup: Backup) -> None:
        """Keep the backup of the PodDisruptionBudget, and make its restoration due."""
        self.backup = backup
        self._steps.to_undo.add(Budget.restore_pod_disruption_budget.__name__)

    def expect_everything(self, backup: Backup) -> None:
        """Make every compensation due, because this run continues an earlier run and cannot know its changes."""
        self.backup = backup
        for procedure in self._procedures.values():
            self._steps.to_undo.update(activity.__name__ for activity in procedure.COMPENSATIONS)
        self._steps.covers_earlier_runs = True

    async def roll_back(self) -> None:
        """Run all compensations that are due."""
        self._steps.enter(Phase.ROLLING_BACK)
        for activity in self._procedure.COMPENSATIONS:
            await self._undo(activity)

    async def leave_safe_state(self, *, removed: bool) -> Failure | str:
        """Leave the cluster in a safe state after the removal, when a rollback is no longer possible.

        This restores the PodDisruptionBudget, deletes the utility Pod and uncordons the node; `existing` and `OnDelete`
        stay. The node stays cordoned if the member may still be listed: with an empty directory and `existing`, the
        member could rejoin under its old ID and forget its votes. The node also stays cordoned if the utility Pod does
        not terminate, as on a dead node; the result then says so, and is otherwise empty.
        """
        await self._undo(Budget.restore_pod_disruption_budget)
        try:
            await self._undo(Utility.delete_utility_pod, within=UTILITY_POD_DELETION_TIMEOUT)
        except StepFailed as error:
            if error.lost_lock:
                raise
            return error.explaining(self._procedure.describe_stuck_utility_pod())
        if not removed:
            return ""
        await self._undo(Node.uncordon_node)
        return await self._procedure.rest_after_removal(self._steps)

    @property
    def _procedure(self) -> ProcedureRollback:
        return self._procedures[self._steps.target.procedure.name]

    async def _undo(self, activity: Activity[Any, Any], *, within: timedelta | None = None) -> None:
        """Run a compensation if it is due, and if the procedure has it."""
        is_due = activity.__name__ in self._steps.to_undo
        if activity is NewVolume.discard_new_volume:
            is_due = is_due and bool(self._steps.target.trial_claim) and versions.new_volume_is_tried()
        if is_due and activity in self._procedure.compensations_of(self._steps.target):
            takes_backup = "backup" in options_of(activity).input.model_fields
            fields: dict[str, Any] = {"backup": self.backup} if takes_backup else {}
            await self._steps.run_compensation(activity, within=within, **fields)
