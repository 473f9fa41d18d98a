"""Repeats the checks whose result can have changed since the preflight, before the eviction and before the removal.

All reads run concurrently, so that they describe the last moment before the change. Permanent deviations from the plan
raise `PreconditionFailed` with every reason, and the run rolls back. Deviations that may be temporary (an election, a
node that is unreachable for some seconds) raise `NotYet`, and the recheck is retried.
"""

from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum

from replace_etcd.cluster import Object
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
from replace_etcd.kubernetes.placement.node_fit import obstacles_on
from replace_etcd.kubernetes.placement.nodes import is_planned_node, node_is_ready
from replace_etcd.kubernetes.placement.storage import claim_problem, volume_problem
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.new_pod import lasting_finalizers, new_pod, try_admission
from replace_etcd.kubernetes.pods.utility_pod import uses_data, utility_pod_name
from replace_etcd.models.plan import Member
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.observation.planned import PlannedObjects, observe_planned, read_kept_budget
from replace_etcd.observation.reading import or_unread
from replace_etcd.observation.value import FailedRead, known
from replace_etcd.preflight.stateful_set.budget import check_kept_budget
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox

LASTING = (PreconditionFailed, Forbidden, Invalid)
"""Any other failed request is temporary."""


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
    health, errors = await gather(
        read_health(survivors, target, pods, listed_by=pods), _recheck_objects(tools, target, moment)
    )
    permanent = [
        *(str(each) for each in errors if isinstance(each, LASTING)),
        *permanent_changes(health, target),
    ]
    if permanent:
        raise PreconditionFailed(f"before the {moment.value}: {'; '.join(permanent)}")
    temporary = [*map(str, errors), *temporary_changes(health, target, moment)]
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


async def must_keep_quorum(tools: Toolbox, target: ReplacementTarget) -> None:
    """Raise `NotYet` if the PDB cannot be edited and does not protect the quorum, unless the member is removed."""
    check_kept_budget(target, await read_kept_budget(tools, target))


async def _recheck_objects(tools: Toolbox, target: ReplacementTarget, moment: Moment) -> list[Exception]:
    """Return the objects' deviations from the plan; if there are none, why the new pod could not start."""
    seen, *edits = await gather(
        observe_planned(tools, target, with_volume=moment is Moment.REMOVAL),
        or_unread("our edit of the StatefulSet", must_be_edited(tools, target)),
        or_unread("our edit of the Service", must_publish_all_pods(tools, target)),
    )
    utility = utility_pod_name(target, tools.settings)
    errors = [each.error for each in edits if isinstance(each, FailedRead)]
    checks: list[Callable[[], None]] = [
        lambda: check_kept_budget(target, known(seen.budget)),
        lambda: _check_stop(known(seen.stop)),
        lambda: _check_claim(target, seen),
        lambda: _check_node(target, known(seen.node), moment),
        lambda: _check_pods(target, known(seen.pods), utility, moment),
    ]
    for check in checks:
        try:
            check()
        except ReplacementError as error:
            errors.append(error)
    # After the removal, continuing is always better than stopping. With `--new-volume`, the replacement is planned
    # again on the next node.
    if errors or target.is_removed or target.volume_to_leave:
        return errors
    failed = await or_unread("the new pod", _try_new_pod(tools, target, seen, moment))
    return [failed.error] if failed else []


def _check_stop(reason: str | None) -> None:
    if reason:
        raise PreconditionFailed(reason)


def _check_claim(target: ReplacementTarget, seen: PlannedObjects) -> None:
    """Check that the claim has the planned UID, and is not being deleted. In place, its volume need not be visible."""
    claim = known(seen.claim)
    if target.claim and (claim is None or claim["metadata"]["uid"] != target.claim_uid):
        raise PreconditionFailed(f"claim {target.claim} was deleted or re-created since the plan")
    if claim and claim["metadata"].get("deletionTimestamp"):
        raise PreconditionFailed(f"claim {target.claim} is being deleted")
    with suppress(*([Forbidden] if target.in_place else [])):
        known(seen.volume)


def _check_node(target: ReplacementTarget, node: Object | None, moment: Moment) -> None:
    """Check that the node has the planned UID, is still Ready if it was, and is cordoned before the removal."""
    if target.node_uid != UNSEEN and not is_planned_node(node, target):
        raise PreconditionFailed(f"node {target.node} was deleted or re-created since the plan")
    if node is None:
        return
    if moment is Moment.REMOVAL and not target.in_place:
        must_be_cordoned(node, target)
    if target.in_place and target.node_ready and node["spec"].get("unschedulable"):
        raise NotYet(f"somebody has cordoned {target.node}, where the new member has to start")
    if target.node_ready and not node_is_ready(node):
        raise NotYet(f"node {target.node} is not Ready any more")


def _check_pods(target: ReplacementTarget, pods: list[Object], utility: str, moment: Moment) -> None:
    """Check that no survivor was recreated or is being deleted, and that no other pod uses the data.

    Before the removal, also check that the pod that replaces the evicted pod is not scheduled, or that a pod without a
    claim is still the pod of the plan.
    """
    pod = next((each for each in pods if each["metadata"]["name"] == target.replica), None)
    if _is_evicted(target, moment) and target.in_place and not target.volume_to_leave:
        if not is_held(pod):
            raise PreconditionFailed(f"somebody has let pod {target.replica} start again")
    elif _is_evicted(target, moment):
        must_be_unscheduled(pod, target)
    elif not target.data_volume.follows_replica and (pod is None or pod["metadata"]["uid"] != target.pod_uid):
        raise PreconditionFailed(f"pod {target.replica} was deleted or re-created since the plan")
    ours = (target.replica, learner_pod_name(target.replica), utility)
    users = [each["metadata"]["name"] for each in pods if uses_data(each, target)]
    others = [f"pod {name} uses {target.data_volume}" for name in users if name not in ours]
    if wrong := [*_changed_survivors(pods, target), *others]:
        raise PreconditionFailed("; ".join(wrong))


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


async def _try_new_pod(
    tools: Toolbox, target: ReplacementTarget, seen: PlannedObjects, moment: Moment
) -> None:
    """A trial: a dry run of the new pod. After an eviction, that pod is Pending, and is checked instead."""
    pods = {pod["metadata"]["name"]: pod for pod in known(seen.pods)}
    pod, utility = pods.pop(target.replica, None), pods.pop(utility_pod_name(target, tools.settings), None)
    is_evicted, claim = _is_evicted(target, moment), known(seen.claim)
    problems = [claim_problem(claim)] if claim else []
    survivors = [pods[survivor.pod] for survivor in target.survivors]
    if not is_evicted and pod and (finalizers := ", ".join(lasting_finalizers(pod, survivors))):
        problems.append(f"pod {target.replica} would not terminate: it has the finalizer {finalizers}")
    if is_evicted or not target.data_volume.follows_replica:  # the last moment before the removal
        refused = ""
        if pod is None or not is_evicted or target.in_place:
            ending = [each for each in (pod, utility) if each]
            pod = new_pod(await read_stateful_set(tools, target), target.replica)
            refused = (await try_admission(tools.cluster, pod, ending)).refused
        problems += _problems_of_new_pod(seen, pod, [*pods.values()], refused)
    if any(problems):
        raise PreconditionFailed("; ".join(filter(None, problems)))
    if is_evicted and pod is not None and (gates := pod["spec"].get("schedulingGates")):
        raise NotYet(f"the new pod still has the scheduling gate {', '.join(gate['name'] for gate in gates)}")


def _problems_of_new_pod(seen: PlannedObjects, pod: Object, others: list[Object], refused: str) -> list[str]:
    node, volume = known(seen.node), None if isinstance(seen.volume, FailedRead) else seen.volume
    is_read = seen.volume_name and not isinstance(seen.volume, FailedRead)
    problems = [volume_problem(seen.volume_name, volume)] if is_read else []
    problems += [f"the new pod is not admitted: {refused}"] if refused else []
    if node and node_is_ready(node):
        found = obstacles_on(node, pod, others=others, nodes=[node], volume=volume)
        problems += [f"the new pod cannot be scheduled: {each.reason}" for each in found]
    return problems
