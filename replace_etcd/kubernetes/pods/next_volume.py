"""Moves a member's next volume from the trial's claim to the member's own claim, or frees the volume again.

A `claimRef` without a UID reserves a PersistentVolume for the next claim of that name, and Kubernetes prefers such a
volume to any other, and to provisioning. The reference is changed while the trial's claim still exists. So the volume
is never released, and its reclaim policy never applies.
"""

import asyncio
from dataclasses import dataclass

from replace_etcd.kubernetes.cluster import CLAIM, POD, VOLUME, Kind, Patch
from replace_etcd.kubernetes.edits.kept_volume import POLICY
from replace_etcd.kubernetes.edits.patches import ChangePermit, added, guarded_delete, guarded_patch, replaced
from replace_etcd.kubernetes.objects import Claim, PersistentVolume, Pod, Resource
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.pods.volume_trial import is_of_volume_trial, volume_trial_name
from replace_etcd.kubernetes.waits import until_gone
from replace_etcd.models.errors import NotYet, PreconditionFailed
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.steps.toolbox import Toolbox

WAS_RESERVED = "replace-etcd/reserved-for"
"""Marks a volume that was reserved for the member's claim before the trial. A rollback restores that reservation."""
GONE_SECONDS = 60.0
POLL_SECONDS = 0.1


@dataclass(frozen=True)
class NextVolume:
    """The volume that replaces a replica's old volume. Every method is idempotent."""

    tools: Toolbox
    permit: ChangePermit
    target: ReplacementTarget

    async def pod(self) -> Pod | None:
        """Read the trial's Pod."""
        return await self._own(POD, volume_trial_name(self.target, self.tools.settings))

    async def claim(self) -> Claim | None:
        """Read the trial's claim."""
        return await self._own(CLAIM, self.target.trial_claim)

    async def create[R: Resource](self, kind: Kind[R], manifest: R) -> R:
        """Create the trial's claim or Pod; `PreconditionFailed` if somebody else's object has the name."""
        name = manifest.name
        found = await self.tools.cluster.get(kind, name, self.target.user_cluster)
        if found is not None and not is_of_volume_trial(found):
            raise PreconditionFailed(f"there is a {kind.kind} {name} that this replacement did not create")
        if found is None and kind is POD:
            pod = await lifecycle.create(self.tools, self.permit, Pod(manifest), waits_for_quota=False)
            return kind.view(pod)
        if found is None:
            await self.permit.check_before_change()
            found = await self.tools.cluster.create(kind, manifest, self.target.user_cluster)
            self.permit.settled()
        return found

    async def borrow_reserved(self) -> None:
        """Move the reservation of each volume that waits for the member's next claim to the trial's claim."""
        for volume in await self._referring_to(self.target.claim):
            if not volume.claim.uid:
                noted = volume.annotations | {WAS_RESERVED: self.target.claim}
                await self._refer(volume, self.target.trial_claim, noted)

    async def pass_on(self) -> None:
        """Reserve the trial's volume for the member's next claim, and begin to delete the trial."""
        for volume in await self._referring_to(self.target.trial_claim):
            if volume.claim.uid:
                await self._refer(volume, self.target.claim, _without_note(volume))
        await self._delete(POD, await self.pod())
        await self._delete(CLAIM, await self.claim())

    async def discard(self) -> list[str]:
        """Delete the trial and a volume that was provisioned for it; return the other volumes, which are free again."""
        if pod := await self.pod():
            await self._delete(POD, pod)
        await self._keep_from_reclaim()
        await self._delete(CLAIM, await self.claim())
        await self.until_deleted()
        await self._keep_from_reclaim()  # a volume may have been bound in between
        volumes = [
            each for each in await self._referring_to(self.target.trial_claim) if not _is_provisioned(each)
        ]
        for volume in volumes:
            await self._refer(volume, volume.annotations.get(WAS_RESERVED, ""), _without_note(volume))
        return [volume.name for volume in volumes]

    async def delete_pod(self) -> None:
        """Delete the trial's Pod, and wait until it is gone."""
        if pod := await self.pod():
            await self._delete(POD, pod)
            await until_gone(self.tools, POD, pod.name, pod.namespace, pod.uid, seconds=GONE_SECONDS)

    async def until_deleted(self) -> None:
        """Wait until the trial's Pod and claim are gone. The claim is polled, which needs no permission to watch."""
        await self.delete_pod()
        try:
            async with asyncio.timeout(GONE_SECONDS):
                while await self.claim():  # noqa: ASYNC110
                    await asyncio.sleep(POLL_SECONDS)
        except TimeoutError:
            raise NotYet(f"claim {self.target.trial_claim} is deleted, but still exists") from None

    async def _keep_from_reclaim(self) -> None:
        """Let only a volume that was provisioned for the trial be deleted with the trial's claim."""
        for volume in await self._referring_to(self.target.trial_claim):
            if not _is_provisioned(volume):
                await self._refer(volume, self.target.trial_claim, volume.annotations)
            elif volume.reclaim_policy != "Delete":
                await self._patch(volume, [replaced(f"/spec/{POLICY}", "Delete")])

    async def _referring_to(self, claim: str) -> list[PersistentVolume]:
        wanted = (self.target.user_cluster, claim)
        volumes = await self.tools.cluster.find(VOLUME)
        return [volume for volume in volumes if (volume.claim.namespace, volume.claim.name) == wanted]

    async def _refer(self, volume: PersistentVolume, claim: str, annotations: dict[str, str]) -> None:
        """Reserve the volume for the next claim of this name; with an empty name, remove the reservation."""
        reference = {"namespace": self.target.user_cluster, "name": claim}
        if volume.claim.json == reference:
            return
        change = (
            replaced("/spec/claimRef", reference) if claim else {"op": "remove", "path": "/spec/claimRef"}
        )
        await self._patch(volume, [change, added("/metadata/annotations", annotations)])

    async def _patch(self, volume: PersistentVolume, operations: Patch) -> None:
        def decide(found: PersistentVolume | None) -> Patch:
            if found is not None and (found.claim, found.annotations) != (volume.claim, volume.annotations):
                raise NotYet(f"PersistentVolume {found.name} has just changed")
            return operations

        await guarded_patch(self.tools, self.permit, VOLUME, volume.name, None, change=decide, found=volume)

    async def _own[R: Resource](self, kind: Kind[R], name: str) -> R | None:
        found = await self.tools.cluster.get(kind, name, self.target.user_cluster)
        return found if found is not None and is_of_volume_trial(found) else None

    async def _delete(self, kind: Kind[Resource], found: Resource | None) -> None:
        if found is not None and not found.is_terminating:
            await guarded_delete(self.tools, self.permit, kind, found)


def _is_provisioned(volume: PersistentVolume) -> bool:
    """Whether the volume was created for its claim. A provisioner names such a volume after the claim's UID."""
    uid = volume.claim.uid
    return bool(uid) and uid in volume.name


def _without_note(volume: PersistentVolume) -> dict[str, str]:
    return {key: value for key, value in volume.annotations.items() if key != WAS_RESERVED}
