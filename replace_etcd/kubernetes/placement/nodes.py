"""Recognises a deleted node and the node of a plan, and finds the node of a local volume."""

from replace_etcd.kubernetes.objects import Claim, Node, NodeSelector, PersistentVolume
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME
from replace_etcd.models.target import ReplacementTarget

NODE_LEASES = "kube-node-lease"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""The annotation of a claim that names the node for which its volume was provisioned."""


def deleted_node(name: str) -> Node:
    """Return a placeholder for a deleted Node; a cloud controller deletes the Node once its machine is gone."""
    return Node({"metadata": {"name": name, "uid": ""}, "spec": {}})


def is_deleted(node: Node) -> bool:
    """Whether this is the placeholder for a deleted Node."""
    return node == deleted_node(node.name)


def is_planned_node(node: Node | None, target: ReplacementTarget) -> bool:
    """Whether this is the node named in the plan. A deleted node matches if it was not Ready at planning time."""
    if node is None:
        return not target.node_ready
    return node.uid == target.node_uid


def node_of_volume(volume: PersistentVolume, claim: Claim) -> str:
    """Return the name of the only node that can use the volume; empty if several nodes can.

    If the claim has no selected-node annotation, the host name in the volume's node affinity is used as the node's
    name.
    """
    required = volume.required_nodes or NodeSelector()
    selected = claim.annotations.get(SELECTED_NODE, "")
    for term in required.terms:
        for expression in term.expressions:
            values = expression.operands
            if values == [selected] or (expression.key == HOSTNAME and len(values) == 1):
                return selected or values[0]
    return ""
