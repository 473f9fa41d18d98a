"""Finds the nodes on which a member's next pod could start with a new volume; no I/O."""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.edits.cordon import cordon_holders
from replace_etcd.kubernetes.placement.node_fit import obstacles_in_cluster, obstacles_on
from replace_etcd.kubernetes.placement.nodes import node_is_ready
from replace_etcd.kubernetes.pods.volume_trial import is_of_volume_trial


def has_foreign_cordon(node: Object) -> bool:
    """Whether the node is cordoned, and not by a replacement, whose cordon ends by itself."""
    return bool(node["spec"].get("unschedulable")) and not cordon_holders(node)


def places_for(pod: Object, nodes: list[Object], pods: list[Object]) -> list[Object]:
    """Return the nodes that take the pod, once its predecessor and the volume's trial have left the `pods`."""
    name = pod["metadata"]["name"]
    others = [each for each in pods if each["metadata"]["name"] != name and not is_of_volume_trial(each)]
    return [
        node
        for node in nodes
        if node_is_ready(node)
        and not has_foreign_cordon(node)
        and not obstacles_on(node, pod, others=others, nodes=nodes)
        and not obstacles_in_cluster(node, pod, others=others, nodes=nodes)
    ]
