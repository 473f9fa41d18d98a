"""A node, and the Lease that its kubelet renews."""

from replace_etcd.kubernetes.objects.resource import Resource
from replace_etcd.kubernetes.objects.view import View, flag, many, mapping, text, texts


class Taint(View):
    """Keeps the pods without a toleration off a node."""

    key = text("key")
    value = text("value")
    effect = text("effect")


class NodeImage(View):
    """An image that the node has pulled."""

    names = texts("names")


class Node(Resource):
    """A machine of the admin cluster."""

    is_cordoned = flag("spec.unschedulable")
    taints = many(Taint, "spec.taints")
    allocatable = mapping("status.allocatable")
    images = many(NodeImage, "status.images")
    operating_system = text("status.nodeInfo.osImage")

    @property
    def is_ready(self) -> bool:
        """Whether the Ready condition is true."""
        return self.condition("Ready").is_true


class Lease(Resource):
    """`renew_time` is the text that the API server wrote; empty if the Lease was never renewed."""

    renew_time = text("spec.renewTime")
