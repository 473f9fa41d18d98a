"""Observes what the member's own pod depends on, right before that pod takes the place of the pod that runs."""

from dataclasses import dataclass

from replace_etcd.cluster import CLAIM, NODE, POD, STATEFUL_SET, VOLUME, Object
from replace_etcd.errors import Forbidden, PreconditionFailed
from replace_etcd.etcd.serving import container_runs, learner_pod_of
from replace_etcd.kubernetes.edits.held_pod import is_held
from replace_etcd.kubernetes.held_back_pods import next_pod
from replace_etcd.kubernetes.placement.resources import demands
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.recovery import Target
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.observation.namespace import References, observe_references
from replace_etcd.observation.reading import if_permitted
from replace_etcd.toolbox import Toolbox


@dataclass(frozen=True)
class HandOver:
    """A member that runs, and the pod that the StatefulSet would create for that member now."""

    target: Target
    held: Object
    """The pod that has the replica's name."""
    running: Object
    """The pod in which the member runs: the learner Pod, or `held` itself before a restart."""
    stateful_set: Object
    own: Object
    claims: dict[str, Object | None]
    references: References
    others: list[Object]
    """The known pods that stay."""
    nodes: list[Object] | None
    """None if nodes may not be read."""
    volumes: list[Object]
    """The PersistentVolumes of all claims, if the data is on a claim; empty if one of them is not known."""

    @property
    def replica(self) -> str:
        """The name of the member's own pod."""
        return str(self.held["metadata"]["name"])

    @property
    def node(self) -> str:
        """The node on which the member runs."""
        return str(self.running["spec"]["nodeName"])

    @property
    def leaving(self) -> list[Object]:
        """The pods that make room for the own pod."""
        return [self.held] if self.held is self.running else [self.running, self.held]

    @property
    def shares_claims(self) -> bool:
        """Whether the data is on a claim, and a second pod may name all claims."""
        modes = [each["spec"]["accessModes"] for each in self.claims.values() if each]
        return _is_on_claim(self.target) and not any("ReadWriteOncePod" in each for each in modes)

    @property
    def has_planned_template(self) -> bool:
        """Whether etcd's options are those that the plan has seen."""
        target = self.target
        if isinstance(target, ReplacementTarget):
            return template_digest(self.stateful_set, target.flag) == target.template_digest
        revision = self.stateful_set["status"].get("updateRevision")
        # A repair checks the revision itself, and takes its change back if the first member does not start.
        return bool(target.repair or (target.addition and target.addition.revision == revision))


async def observe_hand_over(tools: Toolbox, target: Target, replica: str) -> HandOver | None:
    """None if no member runs. `PreconditionFailed` if there is no StatefulSet to create the pod."""
    cluster = tools.cluster
    namespace = target.user_cluster
    held = await cluster.get(POD, replica, namespace)
    running = await learner_pod_of(tools, namespace, replica, target.container) if is_held(held) else held
    if not (held and running and container_runs(running, target.container)):
        return None
    stateful_set = await cluster.get(STATEFUL_SET, target.stateful_set, namespace)
    if stateful_set is None or "deletionTimestamp" in stateful_set["metadata"]:
        raise PreconditionFailed(f"StatefulSet {target.stateful_set} is deleted")
    try:
        own = await next_pod(tools, stateful_set, replica)
    except (Forbidden, PreconditionFailed):  # the older revision of a partition cannot be read
        own = new_pod(stateful_set, replica)
    pods = await cluster.find(POD, namespace)
    room = demands(running)
    if any(amount > room.get(resource, 0) for resource, amount in demands(own).items()):
        pods += (
            await if_permitted(cluster.find(POD, fields=f"spec.nodeName={running['spec']['nodeName']}")) or []
        )
    leaving = (held["metadata"]["uid"], running["metadata"]["uid"])
    others = {pod["metadata"]["uid"]: pod for pod in pods if pod["metadata"]["uid"] not in leaving}
    claims = {name: await cluster.get(CLAIM, name, namespace) for name in claims_of(own)}
    is_unseen = isinstance(target, ReplacementTarget) and target.node_uid == UNSEEN
    nodes = None if is_unseen else await if_permitted(cluster.find(NODE))
    bound = [(each or {}).get("spec", {}).get("volumeName") for each in claims.values()]
    is_known = nodes and all(bound) and _is_on_claim(target)
    volumes = [await if_permitted(cluster.get(VOLUME, name)) for name in bound] if is_known else []
    return HandOver(
        target,
        held,
        running,
        stateful_set,
        own,
        claims,
        references=await observe_references(tools, namespace, own, ConfigMaps()),
        others=[*others.values()],
        nodes=nodes,
        volumes=[*filter(None, volumes)] if all(volumes) else [],
    )


def _is_on_claim(target: Target) -> bool:
    volume = target.data_volume if isinstance(target, ReplacementTarget) else target.members[0].volume
    return volume.follows_replica
