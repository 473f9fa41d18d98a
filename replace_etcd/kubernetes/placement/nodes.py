"""What a Node and its Lease say about the machine."""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME
from replace_etcd.models.plan import ReplacementTarget

NODE_LEASES = "kube-node-lease"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""On a claim: the node for which the scheduler had the volume made."""


def node_is_ready(node: Object) -> bool:
    """Whether the node's Ready condition is true."""
    conditions = node.get("status", {}).get("conditions") or []
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


def lease_renewed_at(lease: Object | None) -> str:
    """Return when the node last renewed its Lease, as the API server writes it; empty if it never did."""
    return str(lease["spec"].get("renewTime", "")) if lease else ""


def deleted_node(name: str) -> Object:
    """Return what stands for a Node that was deleted, as by a cloud's controller once the machine is gone."""
    return {"metadata": {"name": name, "uid": ""}, "spec": {}}


def is_deleted(node: Object) -> bool:
    """Whether there is no such Node any more."""
    return not node["metadata"].get("uid", "unknown")


def is_planned_node(node: Object | None, target: ReplacementTarget) -> bool:
    """Whether it is the node of the plan; one that was not Ready may be deleted since, which is no sign of life."""
    if node is None:
        return not target.node_ready
    return bool(node["metadata"]["uid"] == target.node_uid)


def node_of_volume(volume: Object, claim: Object) -> str:
    """Return the name of the only node that can use the volume; empty if others can, too.

    If the scheduler has not noted the node's name, it is taken to be that of its host.
    """
    required = (volume["spec"].get("nodeAffinity") or {}).get("required") or {}
    selected = (claim["metadata"].get("annotations") or {}).get(SELECTED_NODE, "")
    for term in required.get("nodeSelectorTerms") or []:
        for expression in term.get("matchExpressions") or []:
            values = expression.get("values")
            if values == [selected] or (expression["key"] == HOSTNAME and values and len(values) == 1):
                return str(selected or values[0])
    return ""
