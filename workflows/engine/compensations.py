"""What undoes the steps of a replacement, in the order that is safe.

That is not the reverse order of the steps: the PodDisruptionBudget is always safe to put back, so it comes first, and
the node is uncordoned last (docs/contract.md, Stop and resume, 2). Each compensation looks first, and undoes only
what is there.
"""

from datetime import timedelta
from typing import Any

from temporalio import workflow

from workflows.engine.activities import Activity
from workflows.engine.errors import StepFailed
from workflows.engine.steps import Steps

with workflow.unsafe.imports_passed_through():
    from activities.node import NodeActivities as Node
    from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
    from activities.replacement_record import RecordActivities as Record
    from activities.restart import RestartActivities as Restart
    from activities.stateful_set import StatefulSetActivities as Template
    from activities.utility_pod import UtilityPodActivities as Utility
    from replace_etcd.models.phase import Phase
    from replace_etcd.models.plan import Backup
    from replace_etcd.step import options_of

IN_ORDER: dict[str, tuple[Activity[Any, Any], str]] = {
    activity.__name__: (activity, summary)
    for activity, summary in (
        (Budget.restore_pod_disruption_budget, "{0.pdb} back"),
        (Template.restore_flag_and_strategy, "{0.flag.original} and update strategy back"),
        (Restart.replace_pod_with_wrong_flag, "{0.replica} back with its old flag"),
        (Utility.delete_utility_pod, "delete the utility Pod on {0.node}"),
        (Node.uncordon_node, "uncordon {0.node}"),
        (Record.delete_replacement_record, "delete the record of {0.user_cluster}"),
    )
}
BEFORE_ANYBODY_IS_ASKED = timedelta(seconds=300)
"""A hold lasts as long as people take: what keeps it from asking them is not waited for without end."""


class Compensations:
    """The compensations of one run, due from the step that they undo."""

    def __init__(self, steps: Steps) -> None:
        self._steps = steps
        self.backup = Backup()
        """The PodDisruptionBudget as it was; where it is empty, the backup in the record counts."""

    def keep(self, backup: Backup) -> None:
        """From here on the PodDisruptionBudget has to come back."""
        self.backup = backup
        self._steps.to_undo.add(Budget.restore_pod_disruption_budget.__name__)

    def expect_everything(self, backup: Backup) -> None:
        """Whatever can be undone may be due: this run goes on with what another one has begun, or was reset."""
        self.backup = backup
        self._steps.to_undo.update(IN_ORDER)
        self._steps.knows_all_that_was_begun = True

    async def roll_back(self) -> None:
        """Undo everything that was begun."""
        self._steps.enter(Phase.ROLLING_BACK)
        await self._undo(*IN_ORDER)

    async def rest_safely(self, *, removed: bool) -> str:
        """After the removal: budget back, utility Pod gone, node uncordoned; `existing` and `OnDelete` stay.

        Where the member may still be listed the node stays cordoned: a member that starts with an empty directory and
        `existing` could rejoin under its old id, with its votes forgotten. The node stays cordoned, too, where the
        utility Pod does not go, as on a dead node. Returns what else there is to say, or "".
        """
        await self._undo("restore_pod_disruption_budget")
        try:
            await self._undo("delete_utility_pod", within=BEFORE_ANYBODY_IS_ASKED)
        except StepFailed as error:
            if error.lost_lock:
                raise
            return f"the utility Pod is not gone, and the node stays cordoned: {error.why}"
        if removed:
            await self._undo("uncordon_node")
        return ""

    async def _undo(self, *names: str, within: timedelta | None = None) -> None:
        for name in names:
            if name not in self._steps.to_undo:
                continue
            activity, summary = IN_ORDER[name]
            takes_backup = "backup" in options_of(activity).input.model_fields
            fields: dict[str, Any] = {"backup": self.backup} if takes_backup else {}
            said = summary.format(self._steps.target)
            await self._steps.run_compensation(activity, said, within=within, **fields)
