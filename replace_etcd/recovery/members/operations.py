"""Shared operations of the steps that add departed members to an etcd that still has a quorum.

They read the member list from the remaining voters, remove members whose join did not finish, and keep a departed
member's pod stopped while a learner Pod uses its volume. Here a *leftover* is a listed member that is still a
learner, or has never started.
"""

from dataclasses import dataclass

from replace_etcd.cluster import CLAIM, POD, STATEFUL_SET, Patch
from replace_etcd.errors import NotYet, PreconditionFailed
from replace_etcd.etcd.client import EtcdClient, output_of
from replace_etcd.etcd.etcdctl import NOBODY, MemberStatus, belongs_to, same_member
from replace_etcd.etcd.joining import NewMember
from replace_etcd.etcd.serving import learner_pods_of
from replace_etcd.kubernetes.edits import held_pod
from replace_etcd.kubernetes.edits.patches import added, guarded_patch
from replace_etcd.kubernetes.edits.stateful_set import on_delete_stays, pods_of, would_restart
from replace_etcd.kubernetes.kubectl_commands import set_strategy
from replace_etcd.kubernetes.objects import Pod, PodTemplate, StatefulSet, UpdateStrategy
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.waits import until_observed
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.answers import ask_running_members, read_stateful_set
from replace_etcd.recovery.members.plan import addition_of
from replace_etcd.recovery.replicas import new_claim
from replace_etcd.toolbox import Toolbox

OBSERVED_SECONDS = 60.0
Learners = dict[str, str] | None
"""By pod, the ID of the learner that this recovery has added (empty until known); None if the record cannot say."""


@dataclass(frozen=True)
class Voters:
    """The cluster as its leader sees it."""

    target: RecoveryTarget
    leader: str
    """The leader's pod. With authentication, only the leader accepts a promotion."""
    status: MemberStatus
    members: list[Member]

    def member_of(self, pod: str) -> Member | None:
        """Return the listed member that belongs to a pod."""
        replica = self.target.member(pod)
        urls = replica.peer_url.split(",")
        matching = (
            member
            for member in self.members
            if belongs_to(member, pod) or same_member(member, replica.name, urls)
        )
        return next(matching, None)

    def votes(self, pod: str) -> bool:
        """Whether the pod's member is a voter that has started, so that nothing may stop it."""
        member = self.member_of(pod)
        return member is not None and member.started and not member.learner

    def leftover_of(self, pod: str, learners: Learners = None) -> Member | None:
        """Return the pod's member unless it votes; with `learners`, only if this recovery has added the member."""
        member = self.member_of(pod)
        return member if member and not self.votes(pod) and is_own(member, pod, learners) else None


def learners_of(attempt: Attempt) -> Learners:
    """Return the learners that the record names."""
    return None if attempt.namespace_is_gone else attempt.record.learners


def is_own(member: Member, pod: str, learners: Learners) -> bool:
    """Whether this recovery has added the pod's member, or may have: the answer to `member add` can be lost."""
    if learners is None:
        return True
    return learners.get(pod) == member.id or (learners.get(pod) == "" and member.learner)


async def ask_voters(tools: Toolbox, target: RecoveryTarget) -> Voters:
    """Return the status and the member list from the leader of the remaining voters, or else from a follower.

    Raise `NotYet` without a leader, and `PreconditionFailed` if etcd has another cluster ID or a lower revision than
    in the plan.
    """
    addition = addition_of(target)
    statuses = await ask_running_members(tools, target)
    voter_statuses = [statuses[pod] for pod in addition.voters if pod in statuses]
    followed = {(status.cluster_id, status.leader_id) for status in voter_statuses}
    leaders = (pod for pod, status in statuses.items() if (status.cluster_id, status.member_id) in followed)
    leader = next(leaders, None)
    if leader is None and followed:
        # The leader may run in a learner Pod, and a follower forwards changes to the leader.
        following = (pod for pod in addition.voters if pod in statuses and statuses[pod].leader_id != NOBODY)
        leader = next(following, None)
    if leader is None:
        raise NotYet(f"no member in {', '.join(addition.voters)} follows a leader that answers")
    status = statuses[leader]
    if status.cluster_id != addition.cluster_id or status.revision < target.serving_revision:
        raise PreconditionFailed(
            f"{leader} has other data than the plan knew: cluster {status.cluster_id}, revision {status.revision}"
        )
    return Voters(target, leader, status, await EtcdClient(tools).members_by(target, leader))


async def new_member(tools: Toolbox, attempt: Attempt, target: RecoveryTarget, pod: str) -> NewMember:
    """Return the `NewMember` that joins the pod's member through the present voters, asking the leader first."""
    voters = await ask_voters(tools, target)
    replica = target.member(pod)
    voting = sorted(filter(voters.votes, target.member_pods), key=lambda voter: voter != voters.leader)
    voter_ids = {voter: member.id for voter in voting if voter != pod and (member := voters.member_of(voter))}
    etcd = EtcdClient(tools, learner_pods=await learner_pods_of(tools, target))
    listed = voters.member_of(pod)
    urls = replica.peer_url.split(",")
    return NewMember(
        etcd,
        attempt,
        target,
        voter_ids or {voters.leader: ""},
        pod,
        replica.name,
        urls,
        listed.id if listed else "",
    )


async def change_members(tools: Toolbox, attempt: Attempt, voters: Voters, *words: str) -> None:
    """Run `etcdctl member` at the leader; `CommandFailed` with etcd's words."""
    await attempt.check_before_change()
    answer = await EtcdClient(tools).run(voters.target, voters.leader, ["member", *words])
    attempt.settled()
    output_of(f"etcdctl member {words[0]}", answer)


async def without_leftovers(
    tools: Toolbox, attempt: Attempt, target: RecoveryTarget, pods: list[str], only: Learners = None
) -> list[str]:
    """Remove the learners and the unstarted members of these pods, and return the pods that then have no member.

    A pod may be stopped only after this: had its learner been promoted just now, the stop could end the quorum.
    With `only`, a member that somebody else has added stays.
    """
    voters = await ask_voters(tools, target)
    for pod in pods:
        if member := voters.leftover_of(pod, only):
            await change_members(tools, attempt, voters, "remove", member.id)
            voters = await ask_voters(tools, target)
    if listed := [pod for pod in pods if voters.leftover_of(pod, only)]:
        raise NotYet(f"something adds members for {', '.join(listed)}")
    return [pod for pod in pods if voters.member_of(pod) is None]


async def has_claim(tools: Toolbox, target: RecoveryTarget, pod: str) -> bool:
    """Whether the pod's claim exists. The StatefulSet creates a missing claim only together with the pod."""
    return await tools.cluster.get(CLAIM, str(target.member(pod).volume), target.user_cluster) is not None


async def keep_stopped(tools: Toolbox, attempt: Attempt, target: RecoveryTarget, name: str) -> None:
    """Keep a pod that has no member stopped, so that no start script adds a voter or forms a cluster.

    With `OrderedReady` the pod may not exist yet. A placeholder that no scheduler takes is then created under the
    pod's name, together with the claim if that is missing.
    """
    cluster, namespace = tools.cluster, target.user_cluster
    if (pod := await cluster.get(POD, name, namespace)) is None:
        stateful_set = await read_stateful_set(tools, target)
        pod = new_pod(stateful_set, name).with_metadata({"finalizers": [held_pod.FINALIZER]})
        pod = pod.with_spec({"schedulerName": "replace-etcd"})
        pod = await lifecycle.create(tools, attempt, pod)
        if not await has_claim(tools, target, name):
            await attempt.check_before_change()
            await cluster.create(CLAIM, new_claim(stateful_set, target.member(name)), namespace)
            attempt.settled()
    await held_pod.hold(tools, attempt, pod)


async def undo_edits_of_release_0_3(
    tools: Toolbox, attempt: Attempt, target: RecoveryTarget
) -> list[Failure]:
    """Restore etcd's command and the update strategy, which a run of release 0.3 edited to add members.

    If the original strategy would restart pods, OnDelete stays, and the returned failure says how to go on.
    """
    addition = addition_of(target)
    place = (STATEFUL_SET, target.stateful_set, target.user_cluster)

    def is_edited(pod: PodTemplate) -> bool:
        command = pod.container_spec(target.container).command
        return "replace-etcd-learner" in " ".join(command)

    def with_command(stateful_set: StatefulSet | None) -> Patch:
        if stateful_set is None or not is_edited(template := stateful_set.template):
            return []
        path = f"/spec/template/spec/containers/{template.container_index(target.container)}/command"
        return [added(path, addition.command) if addition.command else {"op": "remove", "path": path}]

    def with_revision(pod: Pod | None) -> Patch:
        is_due = pod is not None and is_edited(pod) and pod.revision != addition.revision
        return [added("/metadata/labels/controller-revision-hash", addition.revision)] if is_due else []

    stateful_set = await read_stateful_set(tools, target)
    strategy = addition.update_strategy
    if stateful_set.update_strategy.json != ON_DELETE:
        return []
    stateful_set = (
        await guarded_patch(tools, attempt, *place, change=with_command, found=stateful_set) or stateful_set
    )
    stateful_set = await until_observed(tools, stateful_set, OBSERVED_SECONDS) or stateful_set
    outdated = []
    for pod in await pods_of(tools, stateful_set):
        name = pod.name
        patched = await guarded_patch(
            tools, attempt, POD, name, target.user_cluster, change=with_revision, found=pod
        )
        if (
            patched
            and not patched.is_terminating
            and would_restart(patched, stateful_set, UpdateStrategy(strategy))
        ):
            outdated.append(name)
    if outdated:
        remedy = Remedy.of(
            "continue the rollout only after every member is healthy",
            set_strategy(target.user_cluster, target.stateful_set, strategy),
        )
        return [Failure(cause=on_delete_stays(outdated), remedies=[remedy])]
    if strategy != ON_DELETE:
        await guarded_patch(
            tools, attempt, *place, change=lambda _: [added("/spec/updateStrategy", strategy)]
        )
    return []
