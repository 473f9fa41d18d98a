"""Observes the objects around one replica, which decide whether its pod can be deleted and can start again."""

from dataclasses import dataclass, field

from replace_etcd.cluster import CLAIM, LEASE, NODE, POD, Object
from replace_etcd.errors import Forbidden, ReplacementError
from replace_etcd.kubernetes.edits.drain import pods_on
from replace_etcd.kubernetes.placement.nodes import NODE_LEASES
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.kubernetes.shapes.hosted_etcd import is_etcd_pod
from replace_etcd.observation.replica import STORAGE, node_name_of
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


async def observe_surroundings(
    tools: Toolbox, stateful_set: Object, member: MemberEvidence, last_node: str = ""
) -> Surroundings:
    """Return the surroundings. A pod that is not scheduled belongs to `last_node`, or else to its volume's node."""
    cluster, namespace = tools.cluster, stateful_set["metadata"]["namespace"]
    if why := next((fact.why for fact in member.unread if fact.what == STORAGE), ""):
        raise ReplacementError(why)
    nodes, pods = await gather(cluster.find(NODE), cluster.find(POD, namespace))
    claims = {claim["metadata"]["name"]: claim for claim in member.claims}
    for name in set(claims_of(stateful_set["spec"]["template"])) - set(claims):
        claims |= {name: claim} if (claim := await cluster.get(CLAIM, name, namespace)) else {}
    volumes = {volume["metadata"]["name"]: volume for volume in member.volumes.values()}
    if not (node := node_name_of(member, nodes, last_node)):
        return Surroundings(nodes, pods, claims, volumes)
    lease, on_node = await gather(cluster.get(LEASE, node, NODE_LEASES), _pods_on(tools, node))
    etcds = [] if isinstance(on_node, Unread) else _etcd_pods(tools, on_node)
    others = sorted({pod["metadata"]["namespace"] for pod in etcds} - {namespace})
    listed = await gather(*(cluster.find(POD, each) for each in others))
    neighbours = {each: _etcd_pods(tools, found) for each, found in zip(others, listed, strict=True)}
    return Surroundings(nodes, pods, claims, volumes, node, lease, on_node, neighbours)


async def _pods_on(tools: Toolbox, node: str) -> list[Object] | Unread:
    try:
        return await pods_on(tools, node)
    except Forbidden as error:
        return Unread(f"the pods on {node}", str(error))


def _etcd_pods(tools: Toolbox, pods: list[Object]) -> list[Object]:
    return [pod for pod in pods if is_etcd_pod(pod, tools.settings.stateful_set)]
