"""Preflight: checks whether the node has the utility Pod's image, if no trial Pod has run that image."""

from replace_etcd.kubernetes.pods.utility_pod import where_to_copy
from replace_etcd.models.plan import Check
from replace_etcd.preflight.facts import ReplicaNode
from replace_etcd.settings import PUBLIC_UTILITY_IMAGE

IMAGE = "image of the utility Pod"


def check_image_on_node(image: str, node: ReplicaNode, *, is_dry_run: bool) -> list[Check]:
    """Warn unless the node's status lists the public utility image."""
    if image != PUBLIC_UTILITY_IMAGE:
        return []
    if any(image in pulled.names for pulled in node.found.images):
        return [Check.ok(IMAGE, f"{image} is on {node.name}")]
    then = "the image is pulled when the utility Pod starts"
    if is_dry_run:
        then = "the replacement tests the image before it changes anything"
    return [Check.warn(IMAGE, f"{node.name} does not list {image}; {then}", where_to_copy(image))]
