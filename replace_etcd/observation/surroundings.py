"""Observes the objects around one replica, which decide whether its pod can be deleted and can start again."""

from dataclasses import dataclass, field, replace

from replace_etcd.cluster import CLAIM, LEASE, POD, Object
from replace_etcd.errors import Forbidden, ReplacementError
from replace_etcd.kubernetes.edits.drain import pods_on
from replace_etcd.kubernetes.placement.nodes import NODE_LEASES
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.kubernetes.shapes.hosted_etcd import is_etcd_pod
from replace_etcd.observation.replica import STORAGE, VOLUMES, node_name_of, visible_nodes
from replace_etcd.observation.value import MemberEvidence, Unread
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox


@dataclass(frozen=True)
class Surroundings:
    """The nodes, pods and storage around one replica."""

    nodes: list[Object] = field(default_factory=list)
    pods: list[Object] = field(default_factory=list)
    """All pods of the namespace."""
    claims: dict[str, Object] = field(default_factory=dict)
    """By name, the existing claims of the replica's pod and of its next pod."""
    volumes: dict[str, Object] = field(default_factory=dict)
    """By name, the PersistentVolumes of the pod's claims."""
    node_name: str = ""
    lease: Object | None = None
    on_node: list[Object] | Unread = field(default_factory=list)
    """The pods of all namespaces on the node."""
    neighbours: dict[str, list[Object]] = field(default_factory=dict)
    """By namespace, all etcd pods of each other namespace that has an etcd pod on the node."""
    sees_nodes: bool = True
    sees_volumes: bool = True


async def observe_surroundings(
    tools: Toolbox, stateful_set: Object, member: MemberEvidence, last_node: str = ""
) -> Surroundings:
    """Return the surroundings. A pod that is not scheduled belongs to `last_node`, or else to its volume's node."""
    cluster, namespace = tools.cluster, stateful_set["metadata"]["namespace"]
    if why := next((fact.why for fact in member.unread if fact.what == STORAGE), ""):
        raise ReplacementError(why)
    nodes, pods = await gather(visible_nodes(cluster), cluster.find(POD, namespace))
    claims = {claim["metadata"]["name"]: claim for claim in member.claims}
    for name in set(claims_of(stateful_set["spec"]["template"])) - set(claims):
        claims |= {name: claim} if (claim := await cluster.get(CLAIM, name, namespace)) else {}
    volumes = {volume["metadata"]["name"]: volume for volume in member.volumes.values()}
    node, sees_volumes = (
        node_name_of(member, nodes or [], last_node),
        all(f.what != VOLUMES for f in member.unread),
    )
    seen = Surroundings(
        nodes or [], pods, claims, volumes, node, sees_nodes=nodes is not None, sees_volumes=sees_volumes
    )
    if nodes is None or not node:
        return replace(
            seen, on_node=[] if nodes else Unread(f"the pods on {node}", "nodes may not be listed")
        )
    lease, on_node = await gather(_lease_of(tools, node), _pods_on(tools, node))
    etcds = [] if isinstance(on_node, Unread) else _etcd_pods(tools, on_node)
    others = sorted({pod["metadata"]["namespace"] for pod in etcds} - {namespace})
    listed = await gather(*(cluster.find(POD, each) for each in others))
    neighbours = {each: _etcd_pods(tools, found) for each, found in zip(others, listed, strict=True)}
    return replace(seen, lease=lease, on_node=on_node, neighbours=neighbours)


async def _lease_of(tools: Toolbox, node: str) -> Object | None:
    """Only a node that is not Ready needs its Lease, and `check_readiness` then asks for the permission."""
    try:
        return await tools.cluster.get(LEASE, node, NODE_LEASES)
    except Forbidden:
        return None


async def _pods_on(tools: Toolbox, node: str) -> list[Object] | Unread:
    try:
        return await pods_on(tools, node)
    except Forbidden as error:
        return Unread(f"the pods on {node}", str(error))


def _etcd_pods(tools: Toolbox, pods: list[Object]) -> list[Object]:
    return [pod for pod in pods if is_etcd_pod(pod, tools.settings.stateful_set)]
