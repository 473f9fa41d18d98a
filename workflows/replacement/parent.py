"""The link from a replacement to the `ReplaceFailedReplicas` workflow that has started the replacement.

The parent asks people once for all replicas, and sends one notification when all replacements have ended.

The replacement makes its own plan, so the parent passes two hashes of the approved plan. `digest` is of the whole
target. `digest_without_node` is of the plan's effects, which stay the same if the pod is created again
or the node is deleted.
"""

from temporalio import workflow
from temporalio.exceptions import FailureError

from workflows.engine.audit import AuditTrail

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.audit import EventKind
    from replace_etcd.models.failed_replicas import ApprovedPlan, ReplicaEvent, digest
    from replace_etcd.models.notice import NoticeEvent
    from replace_etcd.models.reason import truncated
    from replace_etcd.models.request import NodeDown
    from replace_etcd.models.target import ReplacementTarget
    from replace_etcd.runs.approval import digest_of_effects

MAX_REASON_LENGTH = 1000
"""A reason is cut to this many characters before it is sent in a signal."""


class Parent:
    """The parent workflow, and the approval that the parent has passed to this replacement."""

    def __init__(self, approved: ApprovedPlan) -> None:
        self.approval = approved.approval
        self.approval_sent_as = approved.approval_sent_as
        self._approved = approved
        self._node_down = approved.node_down

    def has_approved(self, target: ReplacementTarget) -> bool:
        """Whether a replacement of this target has the effects of the approved plan."""
        return digest(target) == self._approved.digest or self._has_approved_effects(target)

    def _has_approved_effects(self, target: ReplacementTarget) -> bool:
        return digest_of_effects(target) == self._approved.digest_without_node

    def _node_was_deleted(self, target: ReplacementTarget) -> bool:
        """Whether the node is deleted, and the plan is otherwise the approved plan."""
        return target.node_is_deleted and self._has_approved_effects(target)

    async def forget_unverified_node_down(self, audit: AuditTrail) -> None:
        """Drop the parent's confirmation that the node is off, unless the audit database verifies its sender.

        Any client can put a confirmation into a run's input. Without a confirmation, this run asks people itself.
        """
        if self._node_down:
            sent_as = self._approved.node_down_sent_as
            if await audit.why_not_verified(EventKind.NODE_CONFIRMED_DOWN, self._node_down, sent_as):
                self._node_down = None

    def take_node_down(self, target: ReplacementTarget) -> NodeDown | None:
        """Return the parent's confirmation that the node is off. It is valid once, and only if the node stayed off."""
        confirmation = self._node_down
        self._node_down = None
        # `lost_lease` is when the node had last renewed its Lease as the parent planned.
        still_off = target.node_lease == self._approved.lost_lease or self._node_was_deleted(target)
        return confirmation if still_off else None

    async def notify(self, event: NoticeEvent, reason: str) -> bool:
        """Report an event to the parent. Returns False if the parent has ended, so that this run must notify people."""
        info = workflow.info()
        if info.parent is None:
            return False
        signal = ReplicaEvent(
            run_id=info.first_execution_run_id, event=event, reason=truncated(reason, MAX_REASON_LENGTH)
        )
        parent = workflow.get_external_workflow_handle(info.parent.workflow_id)
        try:
            await parent.signal("replica_told", signal)
        except FailureError:
            return False
        return True
