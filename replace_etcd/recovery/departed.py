"""What the steps that add members share: asking the voters, and keeping a departed member's pod stopped."""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from replace_etcd.cluster import CLAIM, POD, STATEFUL_SET, Object
from replace_etcd.errors import Conflict, NotYet, PreconditionFailed
from replace_etcd.etcd.client import EtcdClient, output_of
from replace_etcd.etcd.etcdctl import MemberStatus, belongs_to, same_member
from replace_etcd.kubernetes.edits import departed_pods
from replace_etcd.kubernetes.edits.patches import Change, guarded_delete, guarded_patch
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.waits import until_observed, wait_for
from replace_etcd.models.plan import Member
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.addition import addition_of
from replace_etcd.recovery.answers import ask_running_members, read_stateful_set
from replace_etcd.toolbox import Toolbox

GRACE_SECONDS = 5
POD_SECONDS = 180.0
"""Under `OrderedReady` a pod is created only once the pod before it is Ready, and a probe may begin after a minute."""
OBSERVED_SECONDS = 60.0
Learners = dict[str, str] | None
"""As in `Record.learners`."""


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
        own = self.target.member(pod)
        return next(
            (
                each
                for each in self.members
                if belongs_to(each, pod) or same_member(each, own.name, own.peer_url.split(","))
            ),
            None,
        )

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
    """Ask the leader that the remaining members follow; `NotYet` if there is none."""
    addition, statuses = addition_of(target), await ask_running_members(tools, target)
    followed = {
        (statuses[pod].cluster_id, statuses[pod].leader_id) for pod in addition.voters if pod in statuses
    }
    leader = next(
        (pod for pod, each in statuses.items() if (each.cluster_id, each.member_id) in followed), None
    )
    if leader is None:
        raise NotYet(f"no member in {', '.join(addition.voters)} follows a leader that answers")
    status = statuses[leader]
    if status.cluster_id != addition.cluster_id or status.revision < target.serving_revision:
        raise PreconditionFailed(
            f"{leader} has other data than the plan knew: cluster {status.cluster_id}, revision {status.revision}"
        )
    return Voters(target, leader, status, await EtcdClient(tools).members_by(target, leader))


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
    """Delete a pod that has no member, if it exists, and keep the StatefulSet from creating it again."""
    namespace = target.user_cluster
    pod = await guarded_patch(tools, attempt, POD, name, namespace, change=departed_pods.with_finalizer)
    if pod is None or departed_pods.is_kept_stopped(pod):
        return
    uid = pod["metadata"]["uid"]
    with suppress(Conflict):  # the name belongs to another pod by now
        await guarded_delete(tools, attempt, POD, pod, grace=GRACE_SECONDS)

    def has_ended(now: Object | None) -> bool:
        return now is None or now["metadata"]["uid"] != uid or departed_pods.is_kept_stopped(now)

    until = f"the containers of {name} have ended"
    if not departed_pods.is_kept_stopped(
        await wait_for(tools, (POD, name, namespace), has_ended, until, POD_SECONDS)
    ):
        raise NotYet(f"pod {name} was terminating already, and its successor has to be stopped")


async def edit_stateful_set(
    tools: Toolbox, attempt: Attempt, target: RecoveryTarget, change: Change
) -> Object:
    """Patch the StatefulSet, and return it once its controller creates pods from the result."""
    place, found = (target.stateful_set, target.user_cluster), await read_stateful_set(tools, target)
    found = await guarded_patch(tools, attempt, STATEFUL_SET, *place, change=change, found=found) or found
    return await until_observed(tools, found, OBSERVED_SECONDS) or found


async def restore_command(tools: Toolbox, attempt: Attempt, target: RecoveryTarget) -> Object:
    """Put the template's command back, so that no pod counts as outdated, and return the StatefulSet."""
    addition = addition_of(target)
    change = partial(departed_pods.running_scripts, container=target.container, addition=addition)
    found = await edit_stateful_set(tools, attempt, target, change)
    for pod in await pods_of(tools, found):
        change = partial(departed_pods.as_unedited, container=target.container, addition=addition)
        await guarded_patch(
            tools, attempt, POD, pod["metadata"]["name"], target.user_cluster, change=change, found=pod
        )
    return found
