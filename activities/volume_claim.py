"""Moves a replica to a new volume on another node, and leaves its old volume on the dead node.

This is safe only after the member is removed: a listed member would rejoin on the empty volume, and would have
forgotten its votes. Once the claim is deleted, the StatefulSet controller creates a new claim together with the pod.
The old volume is kept but never reused, since Kubernetes binds no claim to a retained volume that was released
(https://kubernetes.io/docs/concepts/storage/persistent-volumes/#retain).
"""

from replace_etcd.cluster import CLAIM, POD, Object
from replace_etcd.errors import NotYet
from replace_etcd.etcd.removal import must_leave_no_member
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.edits.cordon import release_node
from replace_etcd.kubernetes.edits.kept_volume import keep_volume
from replace_etcd.models.steps import LeftInPlace, StepInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.template_guard import guarded_edit
from replace_etcd.step import report_progress, step
from replace_etcd.toolbox import Toolbox

PLACED_SECONDS = 45.0


class VolumeClaimActivities:
    """The step that releases the PersistentVolumeClaim of a volume on a dead node."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    @step("keep {target.volume_to_leave}, and recreate {target.claim}", attempt=120, total=1800, waits=True)
    async def release_volume_claim(self, input: StepInput) -> LeftInPlace:
        """Retain the old volume, delete its claim, and wait until the new pod is scheduled.

        Idempotent: the claim is deleted by UID, so a retry keeps the new claim, and a pod that is scheduled with it.
        Raises `PreconditionFailed` if a member with this name or peer URL is still listed.
        """
        target = input.target
        async with fenced(self._tools, input) as attempt, guarded_edit(self._tools, attempt, target):
            must_leave_no_member(await self._survivors.members(target), target)
            claim = await self._tools.cluster.get(CLAIM, target.claim, target.user_cluster)
            is_old = claim is not None and claim["metadata"]["uid"] == target.claim_uid
            if is_old:
                claim_name = f"{target.user_cluster}/{target.claim}"
                await keep_volume(self._tools, attempt, target.volume_to_leave, claim_name, target.node)
                await attempt.check_before_change()
                await self._tools.cluster.delete(
                    CLAIM, target.claim, target.user_cluster, uid=target.claim_uid
                )
            await self._delete_pod(attempt, target, has_old_claim=is_old)
            await release_node(self._tools, attempt, target)
            node = await self._wait_for_node(target)
        left = f"PersistentVolume {target.volume_to_leave} is kept, with the old data: see its annotation"
        return LeftInPlace(note=f"{target.replica} is on {node} now, with a new volume", left=[left])

    async def _delete_pod(self, attempt: Attempt, target: ReplacementTarget, *, has_old_claim: bool) -> None:
        """Delete the pod if it uses the old claim or is unscheduled, so that it is re-created with a new claim.

        Older StatefulSet controllers create no claim for an existing pod.
        """
        pod = await self._tools.cluster.get(POD, target.replica, target.user_cluster)
        if pod is not None and (has_old_claim or not pod["spec"].get("nodeName")):
            await attempt.check_before_change()
            uid = pod["metadata"]["uid"]
            await self._tools.cluster.delete(POD, target.replica, target.user_cluster, uid=uid)

    async def _wait_for_node(self, target: ReplacementTarget) -> str:
        """Return the new pod's node; `NotYet`, with the scheduler's message, if the pod is not scheduled in time."""
        report_progress(f"waiting until the new pod {target.replica} has a node")
        seen: Object = {}

        def is_placed(pod: Object | None) -> bool:
            nonlocal seen
            seen = pod or {}
            return bool(seen and seen["spec"].get("nodeName") and "deletionTimestamp" not in seen["metadata"])

        try:
            await self._tools.cluster.wait_for(
                POD, target.replica, target.user_cluster, is_placed, seconds=PLACED_SECONDS
            )
        except NotYet as error:
            conditions = (seen.get("status") or {}).get("conditions") or []
            said = [each.get("message", "") for each in conditions if each["type"] == "PodScheduled"]
            raise NotYet(f"{target.replica} has no node yet: {''.join(said) or error}") from error
        return str(seen["spec"]["nodeName"])
