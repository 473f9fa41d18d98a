"""Lets a replica leave its volume on a dead node, and start elsewhere on a new one.

Only after its member is removed: one that is still listed would rejoin on the empty volume, without the votes that it
gave. Once the claim is deleted, the StatefulSet's controller creates it again together with the pod. The old volume is
kept, and nothing uses it again: Kubernetes binds no claim to a volume that was released and retained
(https://kubernetes.io/docs/concepts/storage/persistent-volumes/#retain).
"""

from replace_etcd.cluster import CLAIM, POD, VOLUME, Object, Patch
from replace_etcd.errors import NotYet
from replace_etcd.etcd.removal import must_leave_no_member
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.edits.cordon import release_node
from replace_etcd.kubernetes.edits.patches import added, guarded_patch, replaced, tested
from replace_etcd.kubernetes.placement.storage import KEPT_FOR, RETAIN
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.models.steps import LeftInPlace, StepInput
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.template_guard import guarded_edit
from replace_etcd.step import report_progress, step
from replace_etcd.toolbox import Toolbox

PLACED_SECONDS = 45.0
POLICY = "persistentVolumeReclaimPolicy"


class VolumeClaimActivities:
    """The step that acts on the claim of a volume that is left."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    @step(attempt=120, total=1800, waits=True)
    async def release_volume_claim(self, input: StepInput) -> LeftInPlace:
        """Keep the volume, delete its claim by uid, and wait until the new pod has a node; done if it has one.

        `PreconditionFailed` if a member with this name or peer URL is still listed.
        """
        target = input.target
        async with fenced(self._tools, input) as attempt, guarded_edit(self._tools, attempt, target):
            must_leave_no_member(await self._survivors.members(target), target)
            claim = await self._tools.cluster.get(CLAIM, target.claim, target.user_cluster)
            is_old = claim is not None and claim["metadata"]["uid"] == target.claim_uid
            if is_old:
                await self._keep_volume(attempt, target)
                await attempt.check_before_change()
                await self._tools.cluster.delete(
                    CLAIM, target.claim, target.user_cluster, uid=target.claim_uid
                )
            await self._delete_pod(attempt, target, has_old_claim=is_old)
            await release_node(self._tools, attempt, target)
            node = await self._wait_for_node(target)
        left = f"PersistentVolume {target.volume_to_leave} is kept, with the old data: see its annotation"
        return LeftInPlace(note=f"{target.replica} is on {node} now, with a new volume", left=[left])

    async def _keep_volume(self, attempt: Attempt, target: ReplacementTarget) -> None:
        """Set the reclaim policy to Retain, and note what it was; the volume must say so before its claim goes."""
        name = target.volume_to_leave

        def decide(found: Object | None) -> Patch:
            if found is None:
                return []
            policy, annotations = found["spec"][POLICY], found["metadata"].get("annotations") or {}
            why = (
                f"{target.user_cluster}/{target.claim} until {target.node} was lost; its reclaim policy was {policy}."
                " Delete this volume when nobody needs its data."
            )
            noted = {KEPT_FOR: why, **annotations}
            if policy == RETAIN and noted == annotations:
                return []
            return [
                tested(f"/spec/{POLICY}", policy),
                replaced(f"/spec/{POLICY}", RETAIN),
                added("/metadata/annotations", noted),
            ]

        await guarded_patch(self._tools, attempt, VOLUME, name, None, change=decide)
        volume = await self._tools.cluster.get(VOLUME, name)
        if volume is not None and volume["spec"][POLICY] != RETAIN:
            raise NotYet(f"somebody sets the reclaim policy of PersistentVolume {name} back: its claim stays")

    async def _delete_pod(self, attempt: Attempt, target: ReplacementTarget, *, has_old_claim: bool) -> None:
        """Delete a pod that was made for the old claim, or that waits: its successor comes with a claim.

        Older controllers create no claim for a pod that exists.
        """
        pod = await self._tools.cluster.get(POD, target.replica, target.user_cluster)
        if pod is not None and (has_old_claim or not pod["spec"].get("nodeName")):
            await attempt.check_before_change()
            uid = pod["metadata"]["uid"]
            await self._tools.cluster.delete(POD, target.replica, target.user_cluster, uid=uid)

    async def _wait_for_node(self, target: ReplacementTarget) -> str:
        """Return the new pod's node; `NotYet` says in the scheduler's words why it has none."""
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
