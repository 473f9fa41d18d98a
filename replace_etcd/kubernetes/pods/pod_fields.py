"""The fields that our Pods copy from etcd's pod template, to be admitted and scheduled like etcd's pods; no I/O.

Labels are not copied: Services, PodDisruptionBudgets and the StatefulSet would select the Pod.
"""

import re

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.quantity import QUANTITY, quantity

ROOT = 0
OF_POD = ("serviceAccountName", "priorityClassName", "runtimeClassName", "hostUsers")
SMALL = {"cpu": "200m", "memory": "256Mi"}
"""Enough for a shell and for `etcdctl`, which writes a snapshot to a file as it arrives."""
_MINIMUM = re.compile(rf"minimum (cpu|memory) usage per (?:Container|Pod) is ({QUANTITY})")
_MAXIMUM = re.compile(rf"maximum (cpu|memory) usage per (?:Container|Pod) is ({QUANTITY})")


def pod_fields(template: Object) -> Object:
    """Return the fields of the template's spec on which admission, scheduling and the pull of an image depend."""
    return {name: template[name] for name in OF_POD if template.get(name) not in (None, "")}


def security_contexts(of_pod: Object, container: Object, *, as_root: bool = True) -> dict[str, Object]:
    """Return the security contexts of etcd's pod and container.

    With `as_root`, the container runs as root if the contexts name no user and do not forbid root.
    """
    own = container.get("securityContext") or {}
    both = of_pod | own
    if as_root and "runAsUser" not in both and not both.get("runAsNonRoot"):
        own = own | {"runAsUser": ROOT}
    return {"pod": of_pod, "container": own}


def resource_choices(template: Object, container: Object, refusals: str = "") -> list[Object]:
    """Return the `resources` to try for a Pod of ours until one is admitted: the smallest first, etcd's own last.

    A request of zero satisfies a ResourceQuota that requires requests, and fits into a full quota and onto a full node.
    The bounds of a LimitRange are parsed from the `refusals` of earlier choices, because the worker has no permission
    to list LimitRanges.
    """
    of_pod, of_container = template.get("resources") or {}, container.get("resources") or {}
    own = {
        part: {
            name: amount
            for name, amount in ((of_pod.get(part) or {}) | (of_container.get(part) or {})).items()
            if name in (*SMALL, "ephemeral-storage")
        }
        for part in ("requests", "limits")
    }
    minimum, maximum = dict(_MINIMUM.findall(refusals)), dict(_MAXIMUM.findall(refusals))
    # etcd's limit of ephemeral storage could be too low for the snapshot.
    limits = {name: amount for name, amount in own["limits"].items() if name in SMALL}
    stated = [name for name in SMALL if name in own["requests"] or name in limits]
    least = dict.fromkeys(SMALL, "0") | minimum
    small = (
        SMALL
        | maximum
        | {name: low for name, low in minimum.items() if quantity(low) > quantity(SMALL[name])}
    )
    choices = [
        {"requests": {name: least[name] for name in stated}, "limits": limits},
        {"requests": least, "limits": small},
        {"requests": small, "limits": small},
        own,
    ]
    return [{part: amounts for part, amounts in choice.items() if amounts} for choice in choices]
