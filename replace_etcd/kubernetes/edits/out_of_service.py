"""Sets and removes the taint with which Kubernetes detaches the volumes of a dead node at once.

Without the taint a volume stays attached for six minutes after its pod is gone
(https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#non-graceful-node-shutdown). Kubernetes looks
only at the taint's key, so the effect is NoSchedule, which evicts no pod. But while the node is not Ready, Kubernetes
force-deletes every pod on it that is terminating, and detaches those pods' volumes, too. So the taint needs the
confirmation that the machine is off.

Each replacement that needs the taint has an annotation with the reason, and the last one removes the taint.
"""

from replace_etcd.kubernetes.cluster import Patch
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.objects import Node, Object, Taint
from replace_etcd.models.remedy import Remedy

KEY = "node.kubernetes.io/out-of-service"
OUR_TAINT = Taint({"key": KEY, "value": "replace-etcd", "effect": "NoSchedule"})
TAINT_PREFIX = "replace-etcd/off."


def is_out_of_service(node: Node) -> bool:
    """Whether the node has the taint, whoever has set it."""
    return any(taint.key == KEY for taint in node.taints)


def taint_holders(node: Node) -> set[str]:
    """Return the user clusters whose replacements need the taint."""
    return {key.removeprefix(TAINT_PREFIX) for key in node.annotations if key.startswith(TAINT_PREFIX)}


def taint(node: Node, user_cluster: str, reason: str) -> Patch:
    """Return the patch that sets the taint for this user cluster; empty if it is set, also by somebody else."""
    if is_out_of_service(node) and (OUR_TAINT not in node.taints or user_cluster in taint_holders(node)):
        return []
    return [
        added("/metadata/annotations", {**node.annotations, TAINT_PREFIX + user_cluster: reason}),
        added("/spec/taints", [*_other_taints(node), OUR_TAINT.json]),
    ]


def untaint(node: Node, user_cluster: str) -> Patch:
    """Return the patch that removes this user cluster's annotation, and with the last annotation the taint."""
    if user_cluster not in taint_holders(node):
        return []
    kept = {key: value for key, value in node.annotations.items() if key != TAINT_PREFIX + user_cluster}
    return [added("/metadata/annotations", kept), *taint_removal(node, user_cluster)]


def taint_removal(node: Node, user_cluster: str) -> Patch:
    """Return the patch that removes the taint, if it is ours and only this user cluster needs it."""
    if taint_holders(node) == {user_cluster} and OUR_TAINT in node.taints:
        return [added("/spec/taints", _other_taints(node))]
    return []


def remedy_to_detach(node: str) -> Remedy:
    """Return the remedy for a volume that is still attached to a machine that is confirmed to be off."""
    return (
        Remedy.of(
            f"taint {node}, if you do not want to wait",
            kubectl("", "taint", "node", node, f"{KEY}=nodeshutdown:NoSchedule"),
        )
        .because(
            f"a network volume leaves {node} only after six minutes, or at once with a taint",
            "the taint also frees the volumes of the node's other terminating pods",
        )
        .then("remove the taint before the machine is turned on again")
    )


def _other_taints(node: Node) -> list[Object]:
    return [taint.json for taint in node.taints if taint != OUR_TAINT]
