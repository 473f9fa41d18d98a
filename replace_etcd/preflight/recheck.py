"""Repeats the checks whose result can have changed since the preflight, before the eviction and before the removal.

All reads run concurrently, so that they describe the last moment before the change. Permanent deviations from the plan
raise `PreconditionFailed` with every reason, and the run rolls back. Deviations that may be temporary (an election, a
node that is unreachable for some seconds) raise `NotYet`, and the recheck is retried.
"""

from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import dataclass, field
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
from replace_etcd.kubernetes.edits.headless_service import must_publish_all_pods
from replace_etcd.kubernetes.edits.held_pod import is_held
from replace_etcd.kubernetes.edits.stateful_set import must_be_edited, read_stateful_set
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.kubernetes.placement.node_fit import obstacles_on
from replace_etcd.kubernetes.placement.nodes import is_planned_node, node_is_ready
from replace_etcd.kubernetes.placement.storage import claim_problem, volume_problem
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.new_pod import lasting_finalizers, new_pod, try_admission
from replace_etcd.kubernetes.pods.utility_pod import uses_data, utility_pod_name
from replace_etcd.models.plan import Member
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.preflight.stateful_set.budget import must_keep_quorum
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox


class Moment(StrEnum):
    """The change that a recheck precedes: the eviction of the failed pod, or the removal of its member."""

    EVICTION = "eviction"
    REMOVAL = "removal"


async def recheck_before_change(
    tools: Toolbox, survivors: Survivors, target: ReplacementTarget, *, moment: Moment
) -> list[Alarm]:
    """Verify that etcd and the Kubernetes objects still match the plan, and return the failed member's alarms.

    Raises `PreconditionFailed` with all permanent deviations, or else `NotYet` with all that may be temporary.
    """
    pods = pods_of_survivors(target)
    objects = _ObjectRecheck(tools, target, moment)
    health, _ = await gather(read_health(survivors, target, pods, listed_by=pods), objects.check())
    permanent = [*objects.changed, *permanent_changes(health, target)]
    if permanent:
        raise PreconditionFailed(f"before the {moment.value}: {'; '.join(permanent)}")
    temporary = [*objects.not_yet, *temporary_changes(health, target, moment)]
    if temporary:
        raise NotYet(f"before the {moment.value}: {'; '.join(temporary)}")
    return health.alarms or []


def _is_evicted(target: ReplacementTarget, moment: Moment) -> bool:
    """Whether the failed pod is gone at this moment. A pod without a claim stays until after the removal."""
    return moment is Moment.REMOVAL and (target.data_volume.follows_replica or target.in_place)


def permanent_changes(health: ClusterHealth, target: ReplacementTarget) -> list[str]:
    """Return the permanent deviations from the plan that the survivors report."""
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
    if health.difference:  # the new member could copy a corrupt survivor's data
        changes.append(health.difference)
    return changes


def is_planned_new_member(member: Member, target: ReplacementTarget) -> bool:
    """Whether this is the new member that, according to the plan, was already added and has never started."""
    return member.id == target.added_member_id and not member.started


def _changes_of_members(members: list[Member], target: ReplacementTarget) -> list[str]:
    planned = {survivor.member_id for survivor in target.survivors}
    failed = {each.member_id for each in target.other_members}
    members = [each for each in members if each.id not in failed and not is_planned_new_member(each, target)]
    listed = {member.id for member in members if member.id != target.member_id}
    wrong = []
    if listed != planned:
        found, expected = (", ".join(sorted(ids)) or "none" for ids in (listed, planned))
        wrong.append(f"the members other than {target.member_id} are {found}, not {expected}")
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


def temporary_changes(
    health: ClusterHealth, target: ReplacementTarget, moment: Moment = Moment.REMOVAL
) -> list[str]:
    """Return the deviations from the plan that may be temporary, such as an election or a missing answer."""
    changes = [_without_status(pod, answer) for pod, answer in health.silent.items()]
    # A running member with wrong data may be the leader until its eviction, when it transfers the leadership.
    may_lead = (
        target.is_proved_wrong and not _is_evicted(target, moment) and health.followed == target.member_id
    )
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
    """Describe a survivor without a status. A refused exec is not reported as a member that does not answer."""
    asked = answer.kind is OutcomeKind.NOT_REACHABLE
    return f"survivor {pod} {'does not answer' if asked else 'could not be asked'}: {answer.words}"


class _ObjectRecheck:
    """Compares the Kubernetes objects with the plan, and collects permanent and temporary deviations."""

    def __init__(self, tools: Toolbox, target: ReplacementTarget, moment: Moment) -> None:
        self._tools = tools
        self._target = target
        self._moment = moment
        self.changed: list[str] = []
        self.not_yet: list[str] = []
        self._read = NewPodObjects()

    async def check(self) -> None:
        """Check all objects concurrently; if all match the plan, check that the new pod can still start."""
        parts = (
            *(must_be_edited(self._tools, self._target), must_publish_all_pods(self._tools, self._target)),
            *(must_keep_quorum(self._tools, self._target), self._no_stop()),
            *(self._claim(), self._node(), self._pods()),
        )
        await gather(*(self._run_check(part) for part in parts))
        if not (self.changed or self.not_yet):
            is_evicted = _is_evicted(self._target, self._moment)
            await self._run_check(
                recheck_new_pod(self._tools, self._target, self._read, is_evicted=is_evicted)
            )

    async def _run_check(self, part: Coroutine[Any, Any, None]) -> None:
        """Run one check and record its error. A failed request is temporary, unless it is forbidden or invalid."""
        try:
            await part
        except (PreconditionFailed, Forbidden, Invalid) as error:
            self.changed.append(str(error))
        except ReplacementError as error:
            self.not_yet.append(str(error))

    async def _no_stop(self) -> None:
        """Check that no fleet stop is set. A replacement whose member is already removed continues despite a stop."""
        if not self._target.is_removed and (reason := await stop_reason(self._tools)):
            raise PreconditionFailed(reason)

    async def _claim(self) -> None:
        """Check that the claim has the planned UID, and is not being deleted."""
        target = self._target
        if not target.claim:
            return
        claim = await self._tools.cluster.get(CLAIM, target.claim, target.user_cluster)
        if claim is None or claim["metadata"]["uid"] != target.claim_uid:
            raise PreconditionFailed(f"claim {target.claim} was deleted or re-created since the plan")
        if claim["metadata"].get("deletionTimestamp"):
            raise PreconditionFailed(f"claim {target.claim} is being deleted")
        self._read.claim = claim
        volume = (claim.get("spec") or {}).get("volumeName")
        if volume and self._moment is Moment.REMOVAL:
            with suppress(*([Forbidden] if target.in_place else [])):
                self._read.volume = await self._tools.cluster.get(VOLUME, volume)
                self._read.volume_problem = volume_problem(volume, self._read.volume)

    async def _node(self) -> None:
        """Check that the node has the planned UID, is still Ready if it was, and is cordoned before the removal."""
        target = self._target
        if target.node_uid == UNSEEN:
            return
        node = await self._tools.cluster.get(NODE, target.node)
        if not is_planned_node(node, target):
            raise PreconditionFailed(f"node {target.node} was deleted or re-created since the plan")
        if node is None:
            return
        self._read.node = node
        if self._moment is Moment.REMOVAL and not target.in_place:
            must_be_cordoned(node, target)
        if target.in_place and target.node_ready and node["spec"].get("unschedulable"):
            raise NotYet(f"somebody has cordoned {target.node}, where the new member has to start")
        if target.node_ready and not node_is_ready(node):
            raise NotYet(f"node {target.node} is not Ready any more")

    async def _pods(self) -> None:
        """Check that no survivor was recreated or is being deleted, and that no other pod uses the data.

        Before the removal, also check that the pod that replaces the evicted pod is not scheduled, or that a pod
        without a claim is still the pod of the plan.
        """
        target = self._target
        pods = self._read.pods = await self._tools.cluster.find(POD, target.user_cluster)
        pod = next((each for each in pods if each["metadata"]["name"] == target.replica), None)
        if _is_evicted(target, self._moment) and target.in_place and not target.volume_to_leave:
            if not is_held(pod):
                raise PreconditionFailed(f"somebody has let pod {target.replica} start again")
        elif _is_evicted(target, self._moment):
            must_be_unscheduled(pod, target)
        elif not target.data_volume.follows_replica and (
            pod is None or pod["metadata"]["uid"] != target.pod_uid
        ):
            raise PreconditionFailed(f"pod {target.replica} was deleted or re-created since the plan")
        if wrong := [*_changed_survivors(pods, target), *self._other_users_of_data(pods)]:
            raise PreconditionFailed("; ".join(wrong))

    def _other_users_of_data(self, pods: list[Object]) -> list[str]:
        target = self._target
        known = (
            target.replica,
            learner_pod_name(target.replica),
            f"{self._tools.settings.utility_name_prefix}-{target.ordinal}",
        )
        names = [pod["metadata"]["name"] for pod in pods if uses_data(pod, target)]
        return [f"pod {name} uses {target.data_volume}" for name in names if name not in known]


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


@dataclass
class NewPodObjects:
    """The objects that the recheck has already read. `volume` is read only before the removal."""

    claim: Object = field(default_factory=dict)
    volume: Object | None = None
    volume_problem: str = ""
    node: Object = field(default_factory=dict)
    pods: list[Object] = field(default_factory=list)


async def recheck_new_pod(
    tools: Toolbox, target: ReplacementTarget, read: NewPodObjects, *, is_evicted: bool
) -> None:
    """Raise `PreconditionFailed` with every reason why the old pod would not terminate or the new pod would not start.

    After the eviction, the new pod is Pending because of the cordon, and is checked instead of the template.

    Nothing is checked if the member is already removed, because continuing is then always better than stopping. Nothing
    is checked with `--new-volume` either, because the replacement is planned again on the next node.
    """
    if target.is_removed or target.volume_to_leave:
        return
    pods = {pod["metadata"]["name"]: pod for pod in read.pods}
    pod = pods.pop(target.replica, None)
    utility = pods.pop(utility_pod_name(target, tools.settings), None)
    problems = [claim_problem(read.claim)] if read.claim else []
    if not is_evicted:
        survivors = [pods[survivor.pod] for survivor in target.survivors]
        if pod is not None and (finalizers := lasting_finalizers(pod, survivors)):
            problems.append(
                f"pod {target.replica} would not terminate: it has the finalizer {', '.join(finalizers)}"
            )
    if is_evicted or not target.data_volume.follows_replica:  # the last moment before the removal
        problems.append(read.volume_problem)
        if pod is None or not is_evicted or target.in_place:
            ending = [each for each in (pod, utility) if each]
            pod = new_pod(await read_stateful_set(tools, target), target.replica)
            if refused := (await try_admission(tools.cluster, pod, ending)).refused:
                problems.append(f"the new pod is not admitted: {refused}")
        if node_is_ready(read.node):
            others = list(pods.values())
            found = obstacles_on(read.node, pod, others=others, nodes=[read.node], volume=read.volume)
            problems += [f"the new pod cannot be scheduled: {each.reason}" for each in found]
    if any(problems):
        raise PreconditionFailed("; ".join(filter(None, problems)))
    if is_evicted and pod is not None and (gates := pod["spec"].get("schedulingGates")):
        raise NotYet(f"the new pod still has the scheduling gate {', '.join(gate['name'] for gate in gates)}")
