"""Reads the pods that matter to a replacement under way: the members, the run's own Pods and the users of the data."""

from replace_etcd.kubernetes.nearby import pods_around
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.utility_pod import utility_pod_name
from replace_etcd.kubernetes.pods.volume_trial import volume_trial_name
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.steps.toolbox import Toolbox


async def pods_of_replacement(tools: Toolbox, target: ReplacementTarget) -> list[Pod]:
    """Return at least these pods. A replica that gets a new volume may start on any node, so every node counts."""
    own = [learner_pod_name(target.replica), utility_pod_name(target, tools.settings)]
    own += [volume_trial_name(target, tools.settings)] if target.trial_claim else []
    return await pods_around(
        tools.cluster,
        target.user_cluster,
        target.node,
        names=[*target.member_pods, *own],
        claims=[target.claim] if target.claim else [],
        everywhere=bool(target.volume_to_leave) or not target.node_ready,
    )
