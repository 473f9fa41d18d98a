"""The compensations: the steps that revert a replacement's changes, in the order that is safe.

That order is not the reverse order of the steps. Restoring the PodDisruptionBudget is always safe, so it comes first,
and the node is uncordoned last (docs/contract.md, Stop and resume, 2). Each compensation reads the current state first,
and reverts only a change that it finds.
"""

from datetime import timedelta
from typing import Any

from temporalio import workflow

from workflows.engine.activities import Activity
from workflows.engine.errors import StepFailed
from workflows.engine.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.in_place import InPlaceActivities as InPlace
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.record import RecordActivities as Record
    from activities.restart import RestartActivities as Restart
    from activities.stateful_set import StatefulSetActivities as Template
    from activities.utility_pod import UtilityPodActivities as Utility
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.plan import Backup
    from replace_etcd.models.target import UNSEEN
    from replace_etcd.step import options_of

IN_ORDER: dict[str, Activity[Any, Any]] = {
    activity.__name__: activity
    for activity in (
        Budget.restore_pod_disruption_budget,
        Template.restore_flag_and_strategy,
        Restart.replace_pod_with_wrong_flag,
        Utility.delete_utility_pod,
        InPlace.release_failed_pod,
        Node.uncordon_node,
        Record.delete_replacement_record,
    )
}
OF_THE_RUNBOOK = ("restore_pod_disruption_budget", "restore_flag_and_strategy", "replace_pod_with_wrong_flag")
UTILITY_POD_DELETION_TIMEOUT = timedelta(seconds=300)
"""Before a hold, a utility Pod that does not terminate must not keep the run from asking people."""


class Compensations:
    """The compensations of one run. Each becomes due when the step that it reverts is scheduled."""

    def __init__(self, steps: Steps) -> None:
        self._steps = steps
        self.backup = Backup()
        """The original PodDisruptionBudget. If this backup is empty, the steps use the backup in the record."""

    def keep(self, backup: Backup) -> None:
        """Keep the backup of the PodDisruptionBudget, and make its restoration due."""
        self.backup = backup
        self._steps.to_undo.add(Budget.restore_pod_disruption_budget.__name__)

    def expect_everything(self, backup: Backup) -> None:
        """Make every compensation due, because this run continues an earlier run and cannot know its changes."""
        self.backup = backup
        self._steps.to_undo.update(IN_ORDER)
        self._steps.covers_earlier_runs = True

    async def roll_back(self) -> None:
        """Run all compensations that are due."""
        self._steps.enter(Phase.ROLLING_BACK)
        await self._undo(*IN_ORDER)

    async def rest_safely(self, *, removed: bool) -> str:
        """Leave the cluster in a safe state after the removal, when a rollback is no longer possible.

        This restores the PodDisruptionBudget, deletes the utility Pod and uncordons the node; `existing` and `OnDelete`
        stay. The node stays cordoned if the member may still be listed: with an empty directory and `existing`, the
        member could rejoin under its old ID and forget its votes. The node also stays cordoned if the utility Pod does
        not terminate, as on a dead node; the result then says so, and is otherwise empty. In place, the pod stays held,
        unless its hand-over was interrupted: that would leave a voter without a pod.
        """
        await self._undo("restore_pod_disruption_budget")
        try:
            await self._undo("delete_utility_pod", within=UTILITY_POD_DELETION_TIMEOUT)
        except StepFailed as error:
            if error.lost_lock:
                raise
            cordon = "" if self._steps.target.in_place else ", and the node stays cordoned"
            return f"the utility Pod is not gone{cordon}: {error.why}"
        if removed:
            await self._undo("uncordon_node")
        return await self._finish_hand_over() if removed and self._steps.target.in_place else ""

    async def _finish_hand_over(self) -> str:
        try:
            words, within = "checking that no voter is without its pod", UTILITY_POD_DELETION_TIMEOUT
            await self._steps.run_compensation(
                InPlace.hand_over_member, words, within=within, only_if_begun=True
            )
        except StepFailed as error:
            if error.lost_lock:
                raise
            return f"the new member may be without a pod: {error.why}"
        return ""

    def _applies(self, name: str) -> bool:
        """In place, a node has something to restore only if somebody has asked for the out-of-service taint."""
        target = self._steps.target
        if not target.in_place:
            return name != "release_failed_pod"
        return name not in OF_THE_RUNBOOK and not (name == "uncordon_node" and target.node_uid == UNSEEN)

    async def _undo(self, *names: str, within: timedelta | None = None) -> None:
        for name in names:
            if name not in self._steps.to_undo or not self._applies(name):
                continue
            activity = IN_ORDER[name]
            takes_backup = "backup" in options_of(activity).input.model_fields
            fields: dict[str, Any] = {"backup": self.backup} if takes_backup else {}
            await self._steps.run_compensation(activity, within=within, **fields)
