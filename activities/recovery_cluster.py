"""The steps of a recovery on the etcd cluster as a whole: observe the members again, and verify the result.

The members are observed again after a hold or an interruption, because the target has only what the plan has seen. The
recovered cluster is verified before its clients are started.
"""

import asyncio
import time
from dataclasses import replace

from activities import RecoveryActivities
from replace_etcd.cluster import CLAIM, POD, STATEFUL_SET, VOLUME
from replace_etcd.diagnosis.evidence.etcd_log import logged_cluster_ids
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.waiting import EtcdWatch
from replace_etcd.errors import NoProgress, NotYet, PreconditionFailed
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.etcd.health import ClusterHealth, read_statuses, with_comparison
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.objects import Node, Object
from replace_etcd.kubernetes.placement.scheduling import volume_fits
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.membership.refusals import Refusals
from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import counted
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import (
    Action,
    LostNode,
    RecoveryMember,
    RecoveryTarget,
)
from replace_etcd.models.recovery_steps import MembersObserved, RecoveryInput, Verified
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.access import try_other_accesses
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.observation.reading import if_permitted
from replace_etcd.observation.replica import TAIL_LINES, visible_nodes
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery.answers import ANSWER_SECONDS, ask_running_members, read_stateful_set, with_quorum
from replace_etcd.recovery.etcd_files import identity
from replace_etcd.recovery.replicas import (
    WITHOUT_VOLUME,
    can_move,
    lost_node_of,
    on_lost_node,
)
from replace_etcd.recovery.restore.ranking import certain_revision
from replace_etcd.recovery.volumes.pod import is_over, recovery_pod_name
from replace_etcd.runs.situations import remedy_to_diagnose
from replace_etcd.runtime.gather import gather
from replace_etcd.step import MONTH, report_progress, step

START_SECONDS = 300.0
PAUSE_SECONDS = 0.5
KEY = "/replace-etcd/recovery"


class RecoveryMemberActivities(RecoveryActivities):
    """The step that observes the members."""

    @step("check the members' nodes and claims", attempt=120, total=400, only_reads=True)
    async def observe_members(self, input: RecoveryInput) -> MembersObserved:
        """Find the members without their node or volume; after the switch, also those that do not serve."""
        target = input.target.model_copy(update={"stateful_set_uid": await self._uid_of_etcd(input.target)})
        nodes = await visible_nodes(self._tools.cluster)
        by_name = {node.name: node for node in nodes or [] if node.is_ready}
        ready = None if nodes is None else by_name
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
            raise PreconditionFailed(
                f"somebody has deleted StatefulSet {name}",
                remedies=[Remedy.of("create the StatefulSet again")],
            )
        for member in target.members:
            pod = new_pod(found, member.pod)
            has_claim = not isinstance(member.volume, ClaimedVolume) or member.volume.name in pod.claim_names
            if not has_claim or target.container not in pod.container_names:
                raise PreconditionFailed(
                    f"StatefulSet {name} no longer runs container {target.container} on {member.volume}",
                    remedies=[Remedy.of("create the StatefulSet again from its former manifest")],
                )
        return found.uid

    async def _changed(
        self, target: RecoveryTarget, member: RecoveryMember, ready: dict[str, Node] | None
    ) -> RecoveryMember | None:
        """Return the member as it is now; None if its volume can be used as the target says."""
        cluster, namespace = self._tools.cluster, target.user_cluster
        pod = await cluster.get(POD, member.pod, namespace)
        mounting = await cluster.get(POD, recovery_pod_name(member, self._tools.settings), namespace)
        nodes = [member.node, *(user.node_name for user in (pod, mounting) if user)]
        lost = next(
            (LostNode(name=name) for name in nodes if name and ready is not None and name not in ready), None
        )
        update = dict[str, object]()
        if isinstance(member.volume, ClaimedVolume):
            lost, update = await self._of_claim(namespace, member, lost, ready)
        elif not member.volume.outlives_pod and (not pod or is_over(pod)):
            update = WITHOUT_VOLUME
        if lost:
            return (await on_lost_node(cluster, member, lost)).model_copy(update=update)
        return member.model_copy(update=update) if update else None

    async def _of_claim(
        self, namespace: str, member: RecoveryMember, lost: LostNode | None, ready: dict[str, Node] | None
    ) -> tuple[LostNode | None, Object]:
        """Return the member's lost node, if it has one, and the fields that its claim changes."""
        claim = await self._tools.cluster.get(CLAIM, str(member.volume), namespace)
        if claim is None:
            return lost, WITHOUT_VOLUME
        if ready is None:
            return None, {}
        name = claim.volume_name
        volume = await self._tools.cluster.get(VOLUME, name) if name else None
        places = [node for node in ready if volume and volume_fits(volume, ready[node])]
        if volume and not places:
            lost = lost or lost_node_of(volume, claim)
        if lost and places and volume and can_move(volume):
            return lost, {"needs_volume": False}
        if lost or claim.is_terminating:
            return lost, WITHOUT_VOLUME | {"claim_uid": claim.uid, "volume_to_keep": name}
        return None, {"node": ""} if member.node and member.node not in places else {}

    async def _failed(self, target: RecoveryTarget, found: MembersObserved, phase: Phase) -> list[str]:
        needed, lost = quorum(len(target.members)), ", ".join(found.lost)
        if len(target.members) - len(found.lost) < needed:
            record = self._tools.settings.record
            remedy = Remedy.of("bring those volumes back").otherwise(
                f"if they cannot come back, resolve abandon, delete ConfigMap {record}, and recover again"
            )
            raise PreconditionFailed(
                f"the restored cluster has no quorum without the lost volumes of {lost}", remedies=[remedy]
            )
        if phase is not Phase.VERIFYING:
            return []
        now = target.without_lost_nodes().with_members(found.members)
        statuses = await ask_running_members(self._tools, now)
        restored = {identity.member_id(target, member) for member in target.members}
        serving = with_quorum({pod: each for pod, each in statuses.items() if each.member_id in restored})
        if len(serving) >= needed:
            return [member.pod for member in target.members if member.pod not in serving]
        if lost:
            raise NotYet(
                f"besides {lost}, only {len(serving)} of the {needed} needed members follow a leader"
            )
        return []


class RecoveryVerificationActivities(RecoveryActivities):
    """The step that verifies a recovery."""

    @step("verify the recovered cluster", attempt=MONTH, total=3 * START_SECONDS, waits=True, reads_data=True)
    async def verify_recovery(self, input: RecoveryInput) -> Verified:
        """Check members, cluster ID, hashes, alarms and one write. Idempotent: the key is deleted again."""
        async with fenced(self._tools, input) as attempt:
            target, health = await self._until_all_follow_one_leader(input.target)
            if health.denied:
                return await self._by_logs(target, health)
            first, pods = target.members[0].pod, list(health.statuses)
            _must_be_the_new_cluster(target, health)
            members = await self._survivors.agreed_members(target, pods)
            if {each.id for each in members} != {status.member_id for status in health.statuses.values()}:
                raise NoProgress(
                    f"the member list has other members than the pods: {', '.join(m.name or m.id for m in members)}"
                )
            note = f"{counted(len(members), 'voter')} of cluster {identity.cluster_id(target)}"
            if denial := await self._write(attempt, target, first):
                left = "hashes, alarms and a write were not verified, because etcd denies them to the pods"
                return Verified.of(Failure(cause=left, said=denial), members=members, note=note)
            health = await with_comparison(self._survivors, target, health)
            if health.difference:
                raise NoProgress(health.difference)
            if alarms := await self._survivors.alarms_by(target, first):
                raise NoProgress(
                    f"etcd has raised {', '.join(map(str, alarms))}",
                    remedies=[remedy_to_diagnose(target.user_cluster)],
                )
        return Verified(members=members, note=f"{note}, {health.comparison}, no alarm, one write")

    async def _until_all_follow_one_leader(
        self, target: RecoveryTarget
    ) -> tuple[RecoveryTarget, ClusterHealth]:
        """Return the target with the `etcdctl` options that work, which no member could confirm before."""
        refusals, watch = Refusals(), EtcdWatch(self._tools, target)
        deadline = time.monotonic() + START_SECONDS + self._tools.seconds_to_read(target.user_cluster)
        while True:
            objects = await read_objects(self._tools, await read_stateful_set(self._tools, target))
            objects = replace(objects, etcdctl=target.etcdctl)
            running = [member.name for member in objects.members if member.is_running]
            if len(running) == len(target.members):
                health = await read_statuses(self._survivors, target, running, seconds=ANSWER_SECONDS)
                asked = await try_other_accesses(self._tools, objects.with_answers(health), ANSWER_SECONDS)
                target = target.model_copy(update={"etcdctl": asked.etcdctl})
                # A member opens its client port only when it has seen a leader, so a denial proves a quorum, too.
                have_answered = len(asked.statuses) + len(asked.health.denied) == len(running)
                if have_answered and (asked.health.leader or asked.health.denied):
                    return target, asked.health
            await refusals.observe(self._tools, objects.stateful_set, objects.pods, target.member_pods)
            refusals.raise_if_lasting()
            if time.monotonic() > deadline:
                raise NoProgress(why_no_leader(diagnose(await observe(self._tools, objects))))
            report_progress(
                await watch.describe(
                    f"{len(running)} of {len(target.members)} members run; waiting until all follow one leader"
                )
            )
            await asyncio.sleep(PAUSE_SECONDS)

    async def _by_logs(self, target: RecoveryTarget, health: ClusterHealth) -> Verified:
        """Verify what can be verified of members that deny even their status, as in an image without a shell."""
        restored = identity.cluster_id(target)
        for member in target.members:
            read = self._tools.cluster.read_log(
                target.user_cluster, member.pod, target.container, lines=TAIL_LINES
            )
            if others := logged_cluster_ids(await if_permitted(read) or "") - {restored}:
                raise NoProgress(
                    f"{member.pod} logs that it is in cluster {others.pop()}, not in the restored cluster"
                )
        left = "the member list, hashes, alarms and a write were not verified, because etcd denies them to the pods"
        note = f"every member serves clients, and none logs another cluster than {restored}"
        return Verified.of(
            Failure(cause=left, said=next(iter(health.denied.values()))), members=[], note=note
        )

    async def _write(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> str:
        """Write a key and delete it; return etcd's words if it denies that."""
        for words in (["put", KEY, target.token], ["del", KEY]):
            await attempt.check_before_change()
            answer = await self._survivors.run(target, pod, words)
            attempt.settled()
            if answer.exit_code and (denial := denial_in(answer.stderr)):
                return denial
            if "database space exceeded" in answer.stderr:
                raise NoProgress(
                    "the data exceeds etcd's quota", remedies=[remedy_to_diagnose(target.user_cluster)]
                )
            output_of(f"etcdctl {words[0]}", answer)
        return ""


def why_no_leader(diagnosis: EtcdDiagnosis) -> Failure:
    """Only the members' remedies apply: the remedy for a cluster without a quorum is the recovery itself."""
    remedies = [
        member.remedy for member in diagnosis.failed if member.remedy and member.cause.cure is Cure.REPAIR
    ]
    return Failure.of(
        "the members do not all follow one leader", Failure(cause=diagnosis.summary, remedies=remedies)
    )


def _must_be_the_new_cluster(target: RecoveryTarget, health: ClusterHealth) -> None:
    for member in target.members:
        status = health.statuses[member.pod]
        restored = identity.cluster_id(target), identity.member_id(target, member)
        if (status.cluster_id, status.member_id) != restored:
            raise NoProgress(
                f"{member.pod} is member {status.member_id} of cluster {status.cluster_id}, not the restored member"
            )
        if target.source and status.revision < max(certain_revision(target.source), target.revision_bump):
            raise NoProgress(
                f"{member.pod} is at revision {status.revision}, below that of the restored data"
            )
