"""`ReplaceFailedReplicas` as the parent of a replacement: what people approved there, and what it tells them.

People are asked once for all replicas, and told once how all of them ended.
"""

from temporalio import workflow
from temporalio.exceptions import FailureError

from workflows.engine.deleted_node import is_deleted

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.failed_replicas import ApprovedPlan, ReplicaEvent, digest
    from replace_etcd.models.notice import WaitReason
    from replace_etcd.models.plan import ReplacementTarget
    from replace_etcd.models.request import SignedReason
    from replace_etcd.models.result import Outcome

LONGEST = 1000
"""Characters of a reason: a signal is no place for a whole log."""


class Parent:
    """The run that has started this replacement together with others."""

    def __init__(self, approved: ApprovedPlan) -> None:
        self.approval = approved.approval
        self._approved = approved
        self._node_down = approved.node_down

    def has_approved(self, target: ReplacementTarget) -> bool:
        """Whether these are the objects of the plan that people approved."""
        return digest(target) == self._approved.digest or self._node_was_deleted(target)

    def _node_was_deleted(self, target: ReplacementTarget) -> bool:
        """Whether that is all that has changed since the approval."""
        return digest(target.without_node) == self._approved.digest_without_node and is_deleted(target)

    def take_node_down(self, target: ReplacementTarget) -> SignedReason | None:
        """Return, the first time only, who has confirmed that the node is off; None if it has been on since."""
        said, self._node_down = self._node_down, None
        still_off = target.node_lease == self._approved.lost_lease or self._node_was_deleted(target)
        return said if still_off else None

    async def tell(self, event: WaitReason | Outcome, reason: str) -> bool:
        """Tell the parent, which tells people; False if it has ended, so that this run has to tell them itself."""
        info = workflow.info()
        if info.parent is None:
            return False
        told = ReplicaEvent(run_id=info.first_execution_run_id, event=event, reason=reason[:LONGEST])
        try:
            await workflow.get_external_workflow_handle(info.parent.workflow_id).signal("replica_told", told)
        except FailureError:
            return False
        return True
