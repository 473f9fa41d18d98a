"""What the members answer during a recovery, and whether some of them have a quorum."""

from collections.abc import Mapping

from replace_etcd.cluster import STATEFUL_SET
from replace_etcd.errors import PreconditionFailed
from replace_etcd.etcd.etcdctl import NOBODY, MemberStatus
from replace_etcd.etcd.health import largest_group_with_leader, read_statuses
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.recovery.etcd_files import identity
from replace_etcd.toolbox import Toolbox

ANSWER_SECONDS = 3.0


async def read_stateful_set(tools: Toolbox, target: RecoveryTarget) -> StatefulSet:
    """Return etcd's StatefulSet; `PreconditionFailed` if it is not the planned one."""
    found = await tools.cluster.get(STATEFUL_SET, target.stateful_set, target.user_cluster)
    if found is None or found.uid != target.stateful_set_uid:
        raise PreconditionFailed(
            f"somebody has deleted StatefulSet {target.stateful_set}, or created it again"
        )
    return found


async def ask_running_members(tools: Toolbox, target: RecoveryTarget) -> dict[str, MemberStatus]:
    """Return the status of each member that answers, by pod."""
    pods = await pods_of(tools, await read_stateful_set(tools, target))
    lost = {member.pod for member in target.members if member.lost_node}
    running = {pod.name for pod in pods if pod.container(target.container).is_running} - lost
    health = await read_statuses(Survivors(tools), target, sorted(running), seconds=ANSWER_SECONDS)
    return without_outside_leader(target, health.statuses)


def without_outside_leader(
    target: RecoveryTarget, statuses: dict[str, MemberStatus]
) -> dict[str, MemberStatus]:
    """A leader at the old peer URLs is no quorum of these pods, so its followers count as members without a leader."""
    if not target.renaming or target.renaming.quorum_of:
        return statuses
    restored = identity.cluster_id(target)
    return {
        pod: each if each.cluster_id == restored else each.model_copy(update={"leader_id": NOBODY})
        for pod, each in statuses.items()
    }


def with_quorum(statuses: Mapping[str, MemberStatus]) -> dict[str, MemberStatus]:
    """Return the members that follow a leader. A leader steps down when it loses its quorum."""
    return dict(largest_group_with_leader(statuses))
