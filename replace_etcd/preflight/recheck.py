"""Asks again for everything that can have changed since the preflight: before the eviction, and before the removal.

All of it is asked at once, so that the answers are of one moment, the last one before the change. What will not pass by
itself is `PreconditionFailed`, with every reason, and means roll back; what may pass (an election, a node that is away
for some seconds) is `NotYet`, and is asked again.
"""

from collections.abc import Coroutine
from enum import StrEnum
from typing import Any

from replace_etcd.cluster import CLAIM, NODE, POD, VOLUME, Object
from replace_etcd.errors import Forbidden, Invalid, NotYet, PreconditionFailed, ReplacementError
from replace_etcd.etcd.command_results import CommandOutcome, OutcomeKind
from replace_etcd.etcd.etcdctl import Alarm, MemberStatus, same_member
from replace_etcd.etcd.health import CLOSE_RAFT_INDEXES, ClusterHealth, read_health, unplanned_members
from replace_etcd.etcd.quorum import tolerance_while_replacing
from replace_etcd.etcd.survivors import Survivors, pods_of_survivors
from replace_etcd.kubernetes.edits.cordon import must_be_cordoned, must_be_unscheduled
from replace_etcd.kubernetes.edits.headless_service import must_name_all_pods
from replace_etcd.kubernetes.edits.stateful_set import must_be_edited
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.kubernetes.placement.nodes import is_planned_node, node_is_ready
from replace_etcd.kubernetes.shapes.pod_template import uses_claim
from replace_etcd.models.plan import Member, ReplacementTarget
from replace_etcd.preflight.recheck_new_pod import NewPodObjects, recheck_new_pod
from replace_etcd.preflight.stateful_set.budget import must_keep_quorum
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox


class Moment(StrEnum):
    """Before which change everything has to be as in the plan."""

    EVICTION = "eviction"
    REMOVAL = "removal"


async def recheck_before_change(
    tools: Toolbox, survivors: Survivors, target: ReplacementTarget, *, moment: Moment
) -> list[Alarm]:
    """Everything is as in the plan: `PreconditionFailed` names all that is not, `NotYet` what may pass by itself.

    Returns the alarms, which only the failed member has raised.
    """
    pods = pods_of_survivors(target)
    objects = _Objects(tools, target, moment)
    health, _ = await gather(read_health(survivors, target, pods, listed_by=pods), objects.check())
    final = [*objects.changed, *changes_for_good(health, target)]
    if final:
        raise PreconditionFailed(f"before the {moment.value}: {'; '.join(final)}")
    passing = [*objects.not_yet, *changes_that_may_pass(health, target, moment)]
    if passing:
        raise NotYet(f"before the {moment.value}: {'; '.join(passing)}")
    return health.alarms or []


def changes_for_good(health: ClusterHealth, target: ReplacementTarget) -> list[str]:
    """What the survivors say against the plan that will not pass by itself."""
    changes = unplanned_members(health, target)
    if len(health.clusters) > 1:
        changes.append(f"the survivors belong to different clusters: {', '.join(health.clusters)}")
    if health.members is not None:
        changes += _changes_of_members(health.members, target)
    survivors = {survivor.member_id for survivor in target.survivors}
    alarms = [
        str(alarm)
        for alarm in health.alarms or []
        if not alarm.goes_with_failed_member(survivors, is_proved_wrong=target.is_proved_wrong)
    ]
    if alarms:  # writes would be refused, or a survivor is corrupt
        changes.append(f"alarms: {', '.join(alarms)}")
    if health.difference:  # a survivor that is corrupt would become the truth
        changes.append(health.difference)
    return changes


def is_known(member: Member, target: ReplacementTarget) -> bool:
    """Whether the plan has this member beside the survivors: the successor that was added and never started."""
    return member.id == target.added_member_id and not member.started


def _changes_of_members(members: list[Member], target: ReplacementTarget) -> list[str]:
    planned = {survivor.member_id for survivor in target.survivors}
    members = [member for member in members if not is_known(member, target)]
    listed = {member.id for member in members if member.id != target.member_id}
    wrong = []
    if listed != planned:
        wrong.append(f"the members beside {target.member_id} are {sorted(listed)}, not {sorted(planned)}")
    wrong += [
        f"member {member.id} is a learner"
        for member in members
        if member.learner and member.id != target.member_id
    ]
    wrong += [
        f"member {member.id} has the name or a peer URL of {target.member_id}"
        for member in members
        if member.id != target.member_id and same_member(member, target.member_name, target.peer_urls)
    ]
    return wrong


def changes_that_may_pass(
    health: ClusterHealth, target: ReplacementTarget, moment: Moment = Moment.REMOVAL
) -> list[str]:
    """What the survivors say against the plan, or do not say, that may pass by itself."""
    changes = [_without_status(pod, answer) for pod, answer in health.silent.items()]
    # A member that runs with the wrong data may lead until its eviction, at which it hands the leadership over.
    may_lead = target.is_proved_wrong and moment is Moment.EVICTION and health.followed == target.member_id
    if health.statuses and health.leader is None and not may_lead:
        changes.append(f"the survivors have no leader among themselves: they follow {health.followed}")
    if health.raft_distance > CLOSE_RAFT_INDEXES:
        changes.append(f"the survivors' raft indexes are {health.raft_distance} apart")
    answering = len(health.statuses)
    not_asked = sum(answer.kind is not OutcomeKind.NOT_REACHABLE for answer in health.silent.values())
    if tolerance_while_replacing(target.voters, answering + not_asked, learner=target.join_as_learner) < 0:
        changes.append(f"{answering} of {target.voters} voters answer: the replacement would lose the quorum")
    return [*changes, *health.unanswered]


def _without_status(pod: str, answer: CommandOutcome[MemberStatus]) -> str:
    """A refused exec says nothing about the member: only one that was asked can fail to answer."""
    asked = answer.kind is OutcomeKind.NOT_REACHABLE
    return f"survivor {pod} {'does not answer' if asked else 'could not be asked'}: {answer.words}"


class _Objects:
    """The objects of the plan; each part says what it found changed."""

    def __init__(self, tools: Toolbox, target: ReplacementTarget, moment: Moment) -> None:
        self._tools = tools
        self._target = target
        self._moment = moment
        self.changed: list[str] = []
        self.not_yet: list[str] = []
        self._read = NewPodObjects()

    async def check(self) -> None:
        """Ask for all of them at once."""
        parts = (
            *(must_be_edited(self._tools, self._target), must_name_all_pods(self._tools, self._target)),
            *(must_keep_quorum(self._tools, self._target), self._no_stop()),
            *(self._claim(), self._node(), self._pods()),
        )
        await gather(*(self._asked(part) for part in parts))
        if not (self.changed or self.not_yet):
            is_evicted = self._moment is Moment.REMOVAL
            await self._asked(recheck_new_pod(self._tools, self._target, self._read, is_evicted=is_evicted))

    async def _asked(self, part: Coroutine[Any, Any, None]) -> None:
        """Ask for one part: what cannot be asked now may be later, but for a right that is missing."""
        try:
            await part
        except (PreconditionFailed, Forbidden, Invalid) as error:
            self.changed.append(str(error))
        except ReplacementError as error:
            self.not_yet.append(str(error))

    async def _no_stop(self) -> None:
        """Nobody has stopped the fleet; what is past the removal already is finished all the same."""
        if not self._target.is_removed and (reason := await stop_reason(self._tools)):
            raise PreconditionFailed(reason)

    async def _claim(self) -> None:
        """The volume is that of the plan, and nobody deletes it."""
        target = self._target
        claim = await self._tools.cluster.get(CLAIM, target.claim, target.user_cluster)
        if claim is None or claim["metadata"]["uid"] != target.claim_uid:
            raise PreconditionFailed(f"claim {target.claim} is not the one of the plan")
        if claim["metadata"].get("deletionTimestamp"):
            raise PreconditionFailed(f"claim {target.claim} is being deleted")
        self._read.claim = claim
        volume = (claim.get("spec") or {}).get("volumeName")
        if volume and self._moment is Moment.REMOVAL:
            self._read.volume = await self._tools.cluster.get(VOLUME, volume)

    async def _node(self) -> None:
        """The node is that of the plan, and Ready if it was so; before the removal it is cordoned as well."""
        target = self._target
        node = await self._tools.cluster.get(NODE, target.node)
        if not is_planned_node(node, target):
            raise PreconditionFailed(f"node {target.node} is not the one of the plan")
        if node is None:
            return
        self._read.node = node
        if self._moment is Moment.REMOVAL:
            must_be_cordoned(node, target)
        if target.node_ready and not node_is_ready(node):
            raise NotYet(f"node {target.node} is not Ready any more")

    async def _pods(self) -> None:
        """No survivor was re-created or is being deleted, and no other pod is on the volume.

        Before the removal the successor of the evicted pod has no node.
        """
        pods = self._read.pods = await self._tools.cluster.find(POD, self._target.user_cluster)
        if self._moment is Moment.REMOVAL:
            replica = self._target.replica
            must_be_unscheduled(
                next((pod for pod in pods if pod["metadata"]["name"] == replica), None), self._target
            )
        if wrong := [*_changed_survivors(pods, self._target), *self._strangers(pods)]:
            raise PreconditionFailed("; ".join(wrong))

    def _strangers(self, pods: list[Object]) -> list[str]:
        target = self._target
        known = (target.replica, f"{self._tools.settings.utility_name_prefix}-{target.ordinal}")
        names = [pod["metadata"]["name"] for pod in pods if uses_claim(pod, target.claim)]
        return [f"pod {name} uses {target.claim}" for name in names if name not in known]


def _changed_survivors(pods: list[Object], target: ReplacementTarget) -> list[str]:
    found = {pod["metadata"]["name"]: pod["metadata"] for pod in pods}
    wrong = []
    for survivor in target.survivors:
        metadata = found.get(survivor.pod)
        if metadata is None or metadata["uid"] != survivor.pod_uid:
            wrong.append(f"survivor {survivor.pod} was restarted")
        elif metadata.get("deletionTimestamp"):
            wrong.append(f"survivor {survivor.pod} is being deleted")
    return wrong
