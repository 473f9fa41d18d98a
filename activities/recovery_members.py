"""Observes a recovery's members again after a hold or an interruption: the target has only what the plan has seen."""

from activities import RecoveryActivities
from replace_etcd.cluster import CLAIM, NODE, POD, STATEFUL_SET, VOLUME, Object
from replace_etcd.errors import NotYet, PreconditionFailed
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.placement.nodes import node_is_ready, node_of_volume
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Action, RecoveryMember, RecoveryTarget
from replace_etcd.models.recovery_steps import MembersObserved, RecoveryInput
from replace_etcd.recovery import identity
from replace_etcd.recovery.answers import ask_running_members, with_quorum
from replace_etcd.recovery.members import WITHOUT_VOLUME, on_lost_node
from replace_etcd.recovery.pod import is_over, recovery_pod_name
from replace_etcd.runtime.gather import gather
from replace_etcd.step import step


class RecoveryMemberActivities(RecoveryActivities):
    """The step that observes the members."""

    @step("check the members' nodes and claims", attempt=120, total=400, only_reads=True)
    async def observe_members(self, input: RecoveryInput) -> MembersObserved:
        """Find the members without their node or volume; after the switch, also those that do not serve."""
        target = input.target.model_copy(update={"stateful_set_uid": await self._uid_of_etcd(input.target)})
        ready = {
            each["metadata"]["name"]: each
            for each in await self._tools.cluster.find(NODE)
            if node_is_ready(each)
        }
        changed = await gather(*(self._changed(target, each, ready) for each in target.members))
        found = MembersObserved(stateful_set_uid=target.stateful_set_uid, members=[*filter(None, changed)])
        if target.action is Action.RESTORE and input.fence.phase is not Phase.SWITCHING:
            found = found.model_copy(update={"failed": await self._failed(target, found, input.fence.phase)})
        return found.model_copy(update={"note": f"lost volumes: {', '.join(found.lost) or 'none'}"})

    async def _uid_of_etcd(self, target: RecoveryTarget) -> str:
        """A StatefulSet that was created again is the same etcd if its pods have the same container and claims."""
        name = target.stateful_set
        found = await self._tools.cluster.get(STATEFUL_SET, name, target.user_cluster)
        if found is None:
            raise PreconditionFailed(f"somebody has deleted StatefulSet {name}: create it again")
        for member in target.members:
            spec = new_pod(found, member.pod)["spec"]
            claims = [
                each.get("persistentVolumeClaim", {}).get("claimName") for each in spec.get("volumes") or []
            ]
            has_claim = not isinstance(member.volume, Claim) or member.volume.name in claims
            if not has_claim or all(each["name"] != target.container for each in spec["containers"]):
                raise PreconditionFailed(
                    f"StatefulSet {name} no longer runs container {target.container} on {member.volume}:"
                    " create it again from its former manifest"
                )
        return str(found["metadata"]["uid"])

    async def _changed(
        self, target: RecoveryTarget, member: RecoveryMember, ready: dict[str, Object]
    ) -> RecoveryMember | None:
        """Return the member as it is now; None if its volume can be used as the target says."""
        cluster, namespace = self._tools.cluster, target.user_cluster
        pod = await cluster.get(POD, member.pod, namespace)
        mounting = await cluster.get(POD, recovery_pod_name(member, self._tools.settings), namespace)
        nodes = [member.node, *(each["spec"].get("nodeName") for each in (pod, mounting) if each)]
        lost, update = next((name for name in nodes if name and name not in ready), ""), dict[str, object]()
        if isinstance(member.volume, Claim):
            lost, update = await self._of_claim(namespace, member, lost, ready)
        elif not member.volume.outlives_pod and (not pod or is_over(pod)):
            update = WITHOUT_VOLUME
        if lost:
            return await on_lost_node(cluster, member.model_copy(update=update), lost)
        return member.model_copy(update=update) if update else None

    async def _of_claim(
        self, namespace: str, member: RecoveryMember, lost: str, ready: dict[str, Object]
    ) -> tuple[str, Object]:
        """Return the member's lost node, if it has one, and the fields that its claim changes."""
        claim = await self._tools.cluster.get(CLAIM, str(member.volume), namespace)
        if claim is None:
            return lost, WITHOUT_VOLUME
        name = claim["spec"].get("volumeName", "")
        volume = await self._tools.cluster.get(VOLUME, name) if name else None
        places = [node for node in ready if volume and volume_fits(volume, ready[node])]
        if volume and not places:
            lost = lost or node_of_volume(volume, claim) or f"the node of {name}"
        if lost or "deletionTimestamp" in claim["metadata"]:
            return lost, WITHOUT_VOLUME | {"claim_uid": claim["metadata"]["uid"], "volume_to_keep": name}
        return "", {"node": ""} if member.node and member.node not in places else {}

    async def _failed(self, target: RecoveryTarget, found: MembersObserved, phase: Phase) -> list[str]:
        needed, lost = quorum(len(target.members)), ", ".join(found.lost)
        if len(target.members) - len(found.lost) < needed:
            raise PreconditionFailed(
                f"the restored cluster has no quorum without the lost volumes of {lost}; if they cannot come back,"
                f" resolve abandon, delete ConfigMap {self._tools.settings.record}, and recover again"
            )
        if phase is not Phase.VERIFYING:
            return []
        statuses = await ask_running_members(
            self._tools, target.without_lost_nodes().with_members(found.members)
        )
        restored = {identity.member_id(target, member) for member in target.members}
        serving = with_quorum({pod: each for pod, each in statuses.items() if each.member_id in restored})
        if len(serving) >= needed:
            return [member.pod for member in target.members if member.pod not in serving]
        if lost:
            raise NotYet(
                f"{len(serving)} of the members besides {lost} follow a leader, and {needed} are needed"
            )
        return []
