"""Asks the members for their status during a recovery, and decides which of them have a quorum.

The steps use these fresh reads, because etcd may have changed since the plan was made. A member on a lost node is not
asked.
"""

from collections.abc import Mapping
from dataclasses import replace

from replace_etcd.diagnosis.evidence.member_state import States, states_of
from replace_etcd.diagnosis.observation.replica import RECENT_SECONDS, current_log, recent_log
from replace_etcd.diagnosis.observation.value import Logs, MemberEvidence
from replace_etcd.etcd import first_ids
from replace_etcd.etcd.etcdctl import NOBODY, CommandOutcome, MemberStatus
from replace_etcd.etcd.health import ClusterHealth, largest_group_with_leader, read_statuses
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import STATEFUL_SET, now_of
from replace_etcd.kubernetes.edits.stateful_set import pods_of
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.models import changed
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.gather import gather

ANSWER_SECONDS = 3.0


async def read_stateful_set(tools: Toolbox, target: RecoveryTarget) -> StatefulSet:
    """Return etcd's StatefulSet; `PreconditionFailed` if it is not the planned one."""
    stateful_set = await tools.cluster.get(STATEFUL_SET, target.stateful_set, target.user_cluster)
    if stateful_set is None or stateful_set.uid != target.stateful_set_uid:
        raise PreconditionFailed(
            f"somebody has deleted StatefulSet {target.stateful_set}, or created it again"
        )
    return stateful_set


async def ask_running_members(tools: Toolbox, target: RecoveryTarget) -> dict[str, MemberStatus]:
    """Return the status of each member that answers, by pod. This can prove a quorum, but never its loss."""
    pods = await pods_of(tools, await read_stateful_set(tools, target))
    lost = {member.pod for member in target.members if member.lost_node}
    running = {pod.name for pod in pods if pod.container(target.container).is_running} - lost
    # `Survivors` is the client that runs `etcdctl` for the members' pods.
    health = await read_statuses(Survivors(tools), target, sorted(running), seconds=ANSWER_SECONDS)
    return without_outside_leader(target, health.statuses)


async def read_states(
    tools: Toolbox, target: RecoveryTarget, pods: Mapping[str, Pod], health: ClusterHealth
) -> States:
    """Return each member's state. If a running member gave no status, its logs are read to tell whether it serves."""
    cluster, namespace = tools.cluster, target.user_cluster
    answers = {pod: CommandOutcome(value=status) for pod, status in health.statuses.items()} | health.silent

    async def evidence_of(name: str) -> MemberEvidence:
        member = MemberEvidence(name, target.container, pods.get(name), answers.get(name))
        if member.status or member.denies_status or not member.is_running:
            return member
        current, recent = await gather(
            current_log(cluster, namespace, member), recent_log(cluster, namespace, member, RECENT_SECONDS)
        )
        return replace(member, logs=Logs(current, recent=recent.current))

    return states_of(await gather(*map(evidence_of, target.member_pods)), now_of(cluster))


def without_outside_leader(
    target: RecoveryTarget, statuses: dict[str, MemberStatus]
) -> dict[str, MemberStatus]:
    """Return the statuses, with the leader cleared where that leader may run outside this StatefulSet.

    This applies only while a restore changes the peer URLs. A member that is not restored yet may follow the leader
    of the original cluster at the old URLs, which proves no quorum of these pods.
    """
    # `renaming` has the new peer URLs. With `quorum_of`, these pods have their own quorum, and nothing is restored.
    if not target.renaming or target.renaming.quorum_of:
        return statuses
    restored = first_ids.cluster_id(target)
    return {
        pod: status if status.cluster_id == restored else changed(status, leader_id=NOBODY)
        for pod, status in statuses.items()
    }


def with_quorum(statuses: Mapping[str, MemberStatus]) -> dict[str, MemberStatus]:
    """Return the largest group of members that follow one leader. A leader steps down when it loses its quorum."""
    return dict(largest_group_with_leader(statuses))
