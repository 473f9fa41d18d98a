"""Force-deletes the pod of an unresponsive node, after a person has confirmed that the machine is off.

Force-deletion removes the Pod object at once, even if the old process still writes to the volume. That is why the
confirmation is required (docs/contract.md, One node, many user clusters).
"""

from replace_etcd.cluster import LEASE, NODE, POD
from replace_etcd.errors import PreconditionFailed
from replace_etcd.kubernetes.placement.nodes import (
    NODE_LEASES,
    is_planned_node,
    lease_renewed_at,
    node_is_ready,
)
from replace_etcd.models.steps import NodeDownInput, StepResult
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.step import report_progress, step
from replace_etcd.toolbox import Toolbox

PLACED_SECONDS = 180.0


class DeadNodeActivities:
    """The step that acts on the pod of a dead node."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(attempt=240, total=600, waits=True)
    async def delete_pod_of_dead_node(self, input: NodeDownInput) -> StepResult:
        """Force-delete the failed pod, and wait until the re-created pod is scheduled.

        Idempotent: the pod is deleted by UID, so a retry never deletes the re-created pod.

        With `new_volume` the step does not wait, since the pod can only move after the member is removed. Raises
        `PreconditionFailed` if the node has renewed its Lease since the confirmation, if the node was re-created, or if
        the volume can neither move to another node nor be left behind.
        """
        target = input.target
        async with fenced(self._tools, input) as attempt:
            if not target.volume_can_move and not target.volume_to_leave:
                raise PreconditionFailed(
                    f"the volume of {target.replica} is bound to {target.node}: bring the node back"
                )
            await self._must_still_be_down(target)
            await self._delete(attempt, target)
            if target.volume_to_leave:
                return StepResult(
                    note=f"{input.by} confirmed that {target.node} is off; {target.volume_to_leave} stays there"
                )
            report_progress(f"waiting until the new pod {target.replica} has a node")
            placed = await self._tools.cluster.wait_for(
                POD,
                target.replica,
                target.user_cluster,
                lambda pod: (
                    pod is not None
                    and pod["metadata"]["uid"] != target.pod_uid
                    and bool(pod["spec"].get("nodeName"))
                ),
                seconds=PLACED_SECONDS,
            )
        where = placed["spec"]["nodeName"] if placed else "no node"
        return StepResult(
            note=f"{input.by} confirmed that {target.node} is off; {target.replica} is now on {where}"
        )

    async def _delete(self, attempt: Attempt, target: ReplacementTarget) -> None:
        """Delete the failed pod, unless it is gone already or was scheduled on another node since the plan."""
        pod = await self._tools.cluster.get(POD, target.replica, target.user_cluster)
        if pod is None or pod["metadata"]["uid"] != target.pod_uid:
            return
        if pod["spec"].get("nodeName") in (None, target.node):
            await attempt.check_before_change()
            await self._tools.cluster.delete(
                POD, target.replica, target.user_cluster, uid=target.pod_uid, grace=0
            )

    async def _must_still_be_down(self, target: ReplacementTarget) -> None:
        node = await self._tools.cluster.get(NODE, target.node)
        if not is_planned_node(node, target):
            raise PreconditionFailed(f"node {target.node} was re-created since the plan was made")
        if node is None:
            return
        lease = await self._tools.cluster.get(LEASE, target.node, NODE_LEASES)
        if node_is_ready(node) or lease_renewed_at(lease) != target.node_lease:
            raise PreconditionFailed(
                f"node {target.node} has answered since somebody confirmed that it is off: nothing was deleted"
            )
