"""Chooses the image, the user and the resources of our own Pods, and the fields that they copy from etcd's template.

Only kubeception needs its vendor's image, even if the settings give its StatefulSet another name. Every other product
uses a public image. Both images run as the user of the etcd pods, because that user owns etcd's files.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.pods.pod_fields import ROOT, pod_fields, resource_choices, security_contexts
from replace_etcd.kubernetes.shapes.known_shapes import KUBECEPTION, recognise
from replace_etcd.settings import PUBLIC_UTILITY_IMAGE, Settings

MOST_DRY_RUNS = 6
NOT_ADMITTED = "raise the quota, or change the policy so that it admits this Pod, then start again"


def utility_image_fields(
    stateful_set: Object, container: Object, pods: Iterable[Object], settings: Settings
) -> dict[str, Any]:
    """Return a target's fields that describe our Pods, except for their resources. etcd has run in the `pods`."""
    template, product = stateful_set["spec"]["template"]["spec"], recognise(stateful_set, container)[0].name
    of_settings = stateful_set["metadata"]["name"] == settings.stateful_set
    is_of_vendor = product == KUBECEPTION or (of_settings and not product)
    # If the template sets no user, the vendor's etcd and utility images share one, and other etcd images run as root.
    contexts = security_contexts(template.get("securityContext") or {}, container, as_root=not is_of_vendor)
    image = settings.utility_image if "utility_image" in settings.model_fields_set else PUBLIC_UTILITY_IMAGE
    statuses = [each for pod in pods for each in (pod.get("status") or {}).get("containerStatuses") or []]
    # A kubelet reports the user of a container from Kubernetes 1.33 on.
    users = [each.get("user", {}).get("linux") for each in statuses if each["name"] == container["name"]]
    return {
        "utility_image": "" if is_of_vendor else image,
        "security_contexts": contexts if any(contexts.values()) else {},
        "pod_fields": pod_fields(template),
        "image_user": next((int(user["uid"]) for user in users if user), ROOT),
    }


async def smallest_admitted(
    template: Object, container: Object, refusal_of: Callable[[Object], Awaitable[str]]
) -> tuple[Object, str]:
    """Return the smallest `resources` that a dry run admits, and ""; or else the first choice and its refusal."""
    tried, refusals = list[Object](), list[str]()
    for _ in range(MOST_DRY_RUNS):
        choices = resource_choices(template, container, " ".join(refusals))
        if (resources := next((choice for choice in choices if choice not in tried), None)) is None:
            break
        if not (refusal := await refusal_of(resources)):
            return resources, ""
        tried.append(resources)
        refusals.append(refusal)
    return tried[0], refusals[0]
