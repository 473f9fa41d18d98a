"""Gives members without a usable volume a new one, and deletes the recovery Pods."""

from contextlib import suppress

from replace_etcd.cluster import CLAIM, POD
from replace_etcd.errors import Conflict
from replace_etcd.kubernetes.edits.kept_volume import keep_volume
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget
from replace_etcd.models.recovery_steps import RecoveryInput
from replace_etcd.models.steps import LeftInPlace, StepResult
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery import for_recovery
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.members import new_claim
from replace_etcd.recovery.pod import LABEL
from replace_etcd.recovery.pods import GONE_SECONDS, delete_pod
from replace_etcd.runtime.gather import gather
from replace_etcd.step import FIRST, step
from replace_etcd.toolbox import Toolbox


class RecoveryPodActivities:
    """Steps that act on claims and on the recovery Pods."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = for_recovery(tools)

    @step("create new claims, and keep the lost volumes", attempt=240, total=600)
    async def renew_lost_volumes(self, input: RecoveryInput) -> LeftInPlace:
        """Retain each volume on a lost node, and create its claim anew.

        Idempotent: the old claim is deleted by UID, so a retry keeps the new claim.
        """
        target = input.target
        members = [each for each in target.members if each.needs_volume and isinstance(each.volume, Claim)]
        async with fenced(self._tools, input) as attempt:
            stateful_set = await read_stateful_set(self._tools, target)
            for member in members:
                await self._release_claim(attempt, target, member)
                await attempt.check_before_change()
                with suppress(Conflict):
                    await self._tools.cluster.create(
                        CLAIM, new_claim(stateful_set, member), target.user_cluster
                    )
                attempt.settled()
        kept = [each.volume_to_keep for each in members if each.volume_to_keep]
        left = [f"PersistentVolume {name} is kept, with the old data: see its annotation" for name in kept]
        return LeftInPlace(note=", ".join(str(each.volume) for each in members), left=left)

    @step("delete the recovery Pods", attempt=180, total=900, gives_back=True, priority=FIRST)
    async def delete_recovery_pods(self, input: RecoveryInput) -> StepResult:
        """Delete the Pods, so that the members can mount their volumes. Idempotent: only existing Pods are deleted.

        They are not waited for on their nodes: a node may have died, and no command of theirs is still needed.
        """
        cluster, target = self._tools.cluster, input.target
        async with fenced(self._tools, input) as attempt:
            pods = await cluster.find(POD, target.user_cluster, labels=f"{LABEL}={target.stateful_set}")
            await gather(*(delete_pod(cluster, attempt, pod, grace=0) for pod in pods))
        return StepResult(note=", ".join(pod["metadata"]["name"] for pod in pods) or "there was none")

    async def _release_claim(self, attempt: Attempt, target: RecoveryTarget, member: RecoveryMember) -> None:
        cluster, name, namespace = self._tools.cluster, str(member.volume), target.user_cluster
        claim = await cluster.get(CLAIM, name, namespace)
        if claim is None or claim["metadata"]["uid"] != member.claim_uid or member.lost_node is None:
            return
        if member.volume_to_keep:
            await keep_volume(
                self._tools, attempt, member.volume_to_keep, f"{namespace}/{name}", member.lost_node.name
            )
        await attempt.check_before_change()
        await cluster.delete(CLAIM, name, namespace, uid=member.claim_uid)
        attempt.settled()
        await cluster.wait_for(CLAIM, name, namespace, lambda found: found is None, seconds=GONE_SECONDS)
