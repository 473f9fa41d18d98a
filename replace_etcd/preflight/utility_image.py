"""Preflight: the image of the utility Pod, and the user that it runs as.

Only kubeception needs its vendor's image, also where its StatefulSet has another name, which the settings then say. For
every other product there is a public one, which runs as the user of the etcd pods, because their files belong to that
user.
"""

from typing import Any

from replace_etcd.cluster import POD, AdminCluster, Object
from replace_etcd.errors import ReplacementError
from replace_etcd.kubernetes.known_shapes import KUBECEPTION, recognise
from replace_etcd.kubernetes.trial_pod import NOT_PULLED, TOOLS, is_trial, result_of, trial_pod, why_failed
from replace_etcd.kubernetes.utility_pod import where_to_copy
from replace_etcd.models.plan import Pins
from replace_etcd.preflight.state import PreflightState
from replace_etcd.settings import PUBLIC_UTILITY_IMAGE
from replace_etcd.step import report_progress

ROOT = 0
NAME = "image of the utility Pod"
TRIAL_SECONDS = 40.0
"""A container runtime waits 30 s for a registry that does not answer."""
ANOTHER_IMAGE = f"set REPLACE_ETCD_UTILITY_IMAGE to an image with {', '.join(TOOLS)} that runs as etcd's user"


def utility_image_pins(state: PreflightState) -> dict[str, Any]:
    """Return what the pins say of the utility Pod's container; nothing where the vendor's image runs as it is."""
    container, settings = state.etcd_container, state.tools.settings
    product = recognise(state.stateful_set, container)[0].name
    of_settings = state.stateful_set["metadata"]["name"] == settings.stateful_set
    if product == KUBECEPTION or (of_settings and not product):
        return {}
    image = settings.utility_image if "utility_image" in settings.model_fields_set else PUBLIC_UTILITY_IMAGE
    of_pod = state.stateful_set["spec"]["template"]["spec"].get("securityContext") or {}
    return {"utility_image": image, "security_contexts": security_contexts(of_pod, container)}


def security_contexts(of_pod: Object, container: Object) -> dict[str, Object]:
    """Return the contexts with which etcd runs; where they name no user, etcd's images run as root."""
    own = container.get("securityContext") or {}
    both = of_pod | own
    if "runAsUser" not in both and not both.get("runAsNonRoot"):
        own = own | {"runAsUser": ROOT}
    return {"pod": of_pod, "container": own}


async def check_utility_image(state: PreflightState, pins: Pins) -> None:
    """Try the image on the utility Pod's node; not for a plan, which creates nothing, nor once steps have run."""
    if not pins.utility_image:
        return
    has_node = pins.node_ready or pins.utility_node
    if has_node and not (state.request.dry_run or state.record or pins.is_removed):
        await _try_image(state, pins)
    elif pins.utility_image == PUBLIC_UTILITY_IMAGE:
        _look_for_image(state, pins.utility_image)


def _look_for_image(state: PreflightState, image: str) -> None:
    node, images = state.node["metadata"]["name"], (state.node.get("status") or {}).get("images") or []
    if any(image in (each.get("names") or []) for each in images):
        state.findings.ok(NAME, f"{image} is on {node}")
    else:
        then = "a start tries it" if state.request.dry_run else "it is pulled when the Pod starts"
        state.findings.warn(NAME, f"{node} does not list {image}; {then}", where_to_copy(image))


async def _try_image(state: PreflightState, pins: Pins) -> None:
    """A trial without a result refuses nothing: the utility Pod itself starts while there is a way back."""
    image = pins.utility_image
    tried = f"{image} on {pins.utility_node or pins.node}"
    try:
        result = await _run_trial(state.tools.cluster, trial_pod(pins, state.tools.settings))
    except ReplacementError as error:
        state.findings.warn(NAME, f"the trial of {tried} has no result: {error}", where_to_copy(image))
        return
    if result.get("exitCode") == 0:
        state.findings.ok(NAME, f"{tried} starts, and has the tools")
    else:
        way_out = where_to_copy(image) if result.get("reason") in NOT_PULLED else ANOTHER_IMAGE
        state.findings.refuse(NAME, f"{tried}: {why_failed(result)}", way_out)


async def _run_trial(cluster: AdminCluster, manifest: Object) -> Object:
    """Return the result of the Pod, and delete it; one that a killed worker has left is deleted first."""
    name, namespace = manifest["metadata"]["name"], manifest["metadata"]["namespace"]
    left = await cluster.get(POD, name, namespace)
    if left is not None and is_trial(left):
        await cluster.delete(POD, name, namespace, uid=left["metadata"]["uid"], grace=0)
    pod = await cluster.create(POD, manifest, namespace)
    try:
        report_progress(f"trying the image of the utility Pod in pod {name}")
        ended = await cluster.wait_for(
            POD, name, namespace, lambda found: bool(result_of(found)), seconds=TRIAL_SECONDS, after=pod
        )
    finally:
        await cluster.delete(POD, name, namespace, uid=pod["metadata"]["uid"], grace=0)
    return result_of(ended)
