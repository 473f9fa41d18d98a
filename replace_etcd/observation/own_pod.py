"""Observes what the member's own pod depends on, right before that pod takes the place of the learner Pod."""

from dataclasses import dataclass

from replace_etcd.cluster import CLAIM, NODE, POD, STATEFUL_SET, VOLUME, Object
from replace_etcd.errors import Forbidden, PreconditionFailed
from replace_etcd.etcd.survivors import learner_pod_of
from replace_etcd.kubernetes.edits.held_pod import is_held
from replace_etcd.kubernetes.held_back_pods import next_pod
from replace_etcd.kubernetes.placement.resources import demands
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.observation.namespace import References, observe_references
from replace_etcd.observation.reading import if_permitted
from replace_etcd.toolbox import Toolbox


@dataclass(frozen=True)
class HandOver:
    """A member that runs in its learner Pod, and the pod that the StatefulSet would create for that member now."""

    target: ReplacementTarget
    held: Object
    learner: Object
    stateful_set: Object
    own: Object
    claims: dict[str, Object | None]
    references: References
    others: list[Object]
    """The known pods that stay."""
    nodes: list[Object] | None
    """None if nodes may not be read."""
    volume: Object | None
    """The PersistentVolume with the member's data; None if there is none, or it may not be read."""

    @property
    def node(self) -> str:
        """The node of the learner Pod."""
        return str(self.learner["spec"]["nodeName"])


async def observe_hand_over(tools: Toolbox, target: ReplacementTarget) -> HandOver | None:
    """None if a hand-over would stop no member. `PreconditionFailed` if there is no StatefulSet to hand over to."""
    cluster = tools.cluster
    namespace = target.user_cluster
    held = await cluster.get(POD, target.replica, namespace)
    learner = await learner_pod_of(tools, namespace, target.replica, target.container)
    if not (held and is_held(held) and learner):
        return None
    stateful_set = await cluster.get(STATEFUL_SET, target.stateful_set, namespace)
    if stateful_set is None or "deletionTimestamp" in stateful_set["metadata"]:
        raise PreconditionFailed(f"StatefulSet {target.stateful_set} is deleted")
    try:
        own = await next_pod(tools, stateful_set, target.replica)
    except (Forbidden, PreconditionFailed):  # the older revision of a partition cannot be read
        own = new_pod(stateful_set, target.replica)
    pods = await cluster.find(POD, namespace)
    room = demands(learner)
    if any(amount > room.get(resource, 0) for resource, amount in demands(own).items()):
        pods += (
            await if_permitted(cluster.find(POD, fields=f"spec.nodeName={learner['spec']['nodeName']}")) or []
        )
    leaving = (held["metadata"]["uid"], learner["metadata"]["uid"])
    others = {pod["metadata"]["uid"]: pod for pod in pods if pod["metadata"]["uid"] not in leaving}
    claims = {name: await cluster.get(CLAIM, name, namespace) for name in claims_of(own)}
    nodes = None if target.node_uid == UNSEEN else await if_permitted(cluster.find(NODE))
    bound = (claims.get(target.claim) or {}).get("spec", {}).get("volumeName")
    return HandOver(
        target,
        held,
        learner,
        stateful_set,
        own,
        claims,
        references=await observe_references(tools, namespace, own, ConfigMaps()),
        others=[*others.values()],
        nodes=nodes,
        volume=await if_permitted(cluster.get(VOLUME, bound)) if nodes and bound else None,
    )
