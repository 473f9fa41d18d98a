"""Verifies at the end what a replacement promises, asked of the admin cluster and of etcd itself."""

from temporalio import activity

from replace_etcd.cluster import NODE, POD
from replace_etcd.errors import NewMemberDiffers, NotYet
from replace_etcd.etcd.etcdctl import known_to_corrupt
from replace_etcd.etcd.health import ClusterHealth, read_health
from replace_etcd.etcd.keyspace import hash_difference
from replace_etcd.etcd.survivors import Survivors, pods_of_survivors
from replace_etcd.kubernetes.edits.cordon import HOLDER_PREFIX, cordon_holders
from replace_etcd.kubernetes.edits.stateful_set import (
    flag_in_pod,
    flag_of,
    owned_pods,
    read_stateful_set,
)
from replace_etcd.kubernetes.pods.utility_pod import utility_pod_name
from replace_etcd.models.plan import Member, ReplacementTarget
from replace_etcd.models.steps import MembersSeen, NewMemberInput
from replace_etcd.record.fence import fenced
from replace_etcd.runtime.gather import gather
from replace_etcd.step import step
from replace_etcd.toolbox import Toolbox

HASH_ATTEMPTS = 4
"""Hashes can differ for a moment, while a member compacts."""


class VerificationActivities:
    """The step that verifies; read-only."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    @step(attempt=90, total=900)
    async def verify_replacement(self, input: NewMemberInput) -> MembersSeen:
        """`NotYet`, with everything that does not hold, until all of it holds.

        It changes nothing, and takes the record all the same, whose instructions for people are those of the phase.
        `NewMemberDiffers` if only the new member has another hash: clients read from it, so people are told at once.
        """
        target = input.target
        survivors = pods_of_survivors(target)
        async with fenced(self._tools, input, changes=False):
            health, objects = await gather(
                read_health(self._survivors, target, [target.replica, *survivors], listed_by=survivors),
                self._objects(target),
            )
        if activity.info().attempt >= HASH_ATTEMPTS:
            await must_have_data_of_survivors(self._survivors, target, health)
        if wrong := [*what_is_not_healthy(health, target, input.new_member_id), *objects]:
            raise NotYet("; ".join(wrong))
        return MembersSeen(
            members=health.members or [],
            note=f"{target.voters} started voters, equal hashkv, nothing left behind",
        )

    async def _objects(self, target: ReplacementTarget) -> list[str]:
        wrong = []
        stateful_set = await read_stateful_set(self._tools, target)
        if flag_of(stateful_set, target) != target.flag.original:
            wrong.append(f"the flag of the template is {flag_of(stateful_set, target)!r}")
        pods = await self._tools.cluster.find(POD, target.user_cluster)
        for pod in owned_pods(pods, stateful_set):
            if flag_in_pod(pod, target) != flag_of(stateful_set, target):
                wrong.append(f"pod {pod['metadata']['name']} carries {flag_in_pod(pod, target)!r}")
        utility = utility_pod_name(target, self._tools.settings)
        if any(pod["metadata"]["name"] == utility for pod in pods):
            wrong.append("the utility Pod is still there")
        node = await self._tools.cluster.get(NODE, target.node)
        if node is not None and HOLDER_PREFIX + target.user_cluster in cordon_holders(node):
            wrong.append(f"node {target.node} is still cordoned for {target.user_cluster}")
        return wrong


async def must_have_data_of_survivors(
    etcd: Survivors, target: ReplacementTarget, health: ClusterHealth
) -> None:
    """`NewMemberDiffers`, with the way to replace it once more, if the survivors agree and the new member does not."""
    survivors = pods_of_survivors(target)
    if not health.difference or len(survivors) < 2 or await hash_difference(etcd, target, survivors):
        return
    new = health.statuses[target.replica]
    known = (
        f"; etcd {new.version} is known to corrupt data when killed" if known_to_corrupt(new.version) else ""
    )
    removal = etcd.by_hand(target, survivors[0], ["member", "remove", new.member_id])
    raise NewMemberDiffers(
        f"{target.replica} serves other data than the survivors, which agree; {health.difference}{known};"
        " while the survivors are healthy, remove it, so that it can be replaced once more"
        f" (etcd refuses for 5 s after the start of a member): {removal}"
    )


def what_is_not_healthy(health: ClusterHealth, target: ReplacementTarget, new_id: str) -> list[str]:
    """Everything that the members say, or do not say, against a finished replacement."""
    wrong = [f"{pod} does not answer: {answer.words}" for pod, answer in health.silent.items()]
    wrong += [f"{pod} reports {', '.join(s.errors)}" for pod, s in health.statuses.items() if s.errors]
    if health.statuses and health.leader is None:
        wrong.append(f"the members do not agree on a leader: they follow {health.followed}")
    if health.alarms:
        wrong.append(f"alarms: {', '.join(str(alarm) for alarm in health.alarms)}")
    if health.difference:
        wrong.append(health.difference)
    if health.members is not None:
        wrong += _what_is_not_listed(health.members, target, new_id)
    return [*wrong, *health.unanswered]


def _what_is_not_listed(members: list[Member], target: ReplacementTarget, new_id: str) -> list[str]:
    voters = [member for member in members if member.started and not member.learner]
    wrong = []
    if len(voters) != target.voters or len(members) != target.voters:
        wrong.append(f"{len(voters)} started voters of {len(members)} members, not {target.voters}")
    if any(member.id == target.member_id for member in members):
        wrong.append(f"the removed member {target.member_id} is listed")
    if not any(member.id == new_id for member in members):
        wrong.append(f"the new member {new_id} is not listed")
    return wrong
