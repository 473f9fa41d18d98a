"""Preflight: chooses the utility Pod's image and user, and the fields that it copies from etcd's pod template.

Only kubeception needs its vendor's image, even if the settings give its StatefulSet another name. Every other product
uses a public image. Both images run as the user of the etcd pods, because that user owns etcd's files.
"""

from typing import Any

from replace_etcd.kubernetes.pods.pod_fields import ROOT, pod_fields, security_contexts
from replace_etcd.kubernetes.pods.utility_pod import where_to_copy
from replace_etcd.kubernetes.shapes.known_shapes import KUBECEPTION, recognise
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight.state import PreflightState
from replace_etcd.settings import PUBLIC_UTILITY_IMAGE

NAME = "image of the utility Pod"


def utility_image_fields(state: PreflightState) -> dict[str, Any]:
    """Return the target's fields that describe the utility Pod, except for its resources, which a dry run chooses."""
    container, settings = state.etcd_container, state.tools.settings
    template = state.stateful_set["spec"]["template"]["spec"]
    product = recognise(state.stateful_set, container)[0].name
    of_settings = state.stateful_set["metadata"]["name"] == settings.stateful_set
    is_of_vendor = product == KUBECEPTION or (of_settings and not product)
    # If the template sets no user, the vendor's etcd and utility images share one, and other etcd images run as root.
    contexts = security_contexts(template.get("securityContext") or {}, container, as_root=not is_of_vendor)
    image = settings.utility_image if "utility_image" in settings.model_fields_set else PUBLIC_UTILITY_IMAGE
    return {
        "utility_image": "" if is_of_vendor else image,
        "security_contexts": contexts if any(contexts.values()) else {},
        "pod_fields": pod_fields(template),
        "image_user": _user_of_image(state),
    }


def _user_of_image(state: PreflightState) -> int:
    """Return the user with which a survivor's etcd was started, if its kubelet reports it (from Kubernetes 1.33 on)."""
    for survivor in state.survivors:
        for status in (state.pods[survivor.pod].get("status") or {}).get("containerStatuses") or []:
            if status["name"] == state.container and "linux" in status.get("user", {}):
                return int(status["user"]["linux"]["uid"])
    return ROOT


def check_image_on_node(state: PreflightState, target: ReplacementTarget) -> None:
    """Warn unless the node's status lists the public utility image. Used when no trial Pod has tested the image."""
    image = target.utility_image
    if image != PUBLIC_UTILITY_IMAGE:
        return
    node, images = state.node["metadata"]["name"], (state.node.get("status") or {}).get("images") or []
    if any(image in (each.get("names") or []) for each in images):
        state.findings.ok(NAME, f"{image} is on {node}")
    else:
        then = (
            "the replacement tests the image before it changes anything"
            if state.request.dry_run
            else "the image is pulled when the utility Pod starts"
        )
        state.findings.warn(NAME, f"{node} does not list {image}; {then}", where_to_copy(image))
