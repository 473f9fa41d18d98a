"""Finds the nodes on which a member's next pod could start with a new volume; no I/O."""

from replace_etcd.kubernetes.edits.cordon import cordon_holders
from replace_etcd.kubernetes.objects import Node, Pod
from replace_etcd.kubernetes.placement.node_fit import obstacles_in_cluster, obstacles_on
from replace_etcd.kubernetes.pods.volume_trial import is_of_volume_trial


def has_foreign_cordon(node: Node) -> bool:
    """Whether the node is cordoned, and not by a replacement, whose cordon ends by itself."""
    return node.is_cordoned and not cordon_holders(node)


def places_for(pod: Pod, nodes: list[Node], pods: list[Pod]) -> list[Node]:
    """Return the nodes that can run the pod, ignoring its predecessor and the volume's trial among the `pods`."""
    others = [other for other in pods if other.name != pod.name and not is_of_volume_trial(other)]
    return [
        node
        for node in nodes
        if node.is_ready
        and not has_foreign_cordon(node)
        and not obstacles_on(node, pod, others=others, nodes=nodes)
        and not obstacles_in_cluster(node, pod, others=others, nodes=nodes)
    ]
