"""Reads the state of a machine from its Node and Lease, and finds the node of a local volume."""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME
from replace_etcd.models.target import ReplacementTarget

NODE_LEASES = "kube-node-lease"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""The annotation of a claim that names the node for which its volume was provisioned."""


def node_is_ready(node: Object) -> bool:
    """Whether the node's Ready condition is true."""
    conditions = node.get("status", {}).get("conditions") or []
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


def lease_renewed_at(lease: Object | None) -> str:
    """Return the `renewTime` of a node's Lease as the API server wrote it; empty if the Lease was never renewed."""
    return str(lease["spec"].get("renewTime", "")) if lease else ""


def deleted_node(name: str) -> Object:
    """Return a placeholder for a deleted Node; a cloud controller deletes the Node once its machine is gone."""
    return {"metadata": {"name": name, "uid": ""}, "spec": {}}


def is_deleted(node: Object) -> bool:
    """Whether this is the placeholder for a deleted Node."""
    return not node["metadata"].get("uid", "unknown")


def is_planned_node(node: Object | None, target: ReplacementTarget) -> bool:
    """Whether this is the node named in the plan. A deleted node matches if it was not Ready at planning time."""
    if node is None:
        return not target.node_ready
    return bool(node["metadata"]["uid"] == target.node_uid)


def node_of_volume(volume: Object, claim: Object) -> str:
    """Return the name of the only node that can use the volume; empty if several nodes can.

    If the claim has no selected-node annotation, the host name in the volume's node affinity is used as the node's
    name.
    """
    required = (volume["spec"].get("nodeAffinity") or {}).get("required") or {}
    selected = (claim["metadata"].get("annotations") or {}).get(SELECTED_NODE, "")
    for term in required.get("nodeSelectorTerms") or []:
        for expression in term.get("matchExpressions") or []:
            values = expression.get("values")
            if values == [selected] or (expression["key"] == HOSTNAME and values and len(values) == 1):
                return str(selected or values[0])
    return ""
