"""The readiness of a pod that the product's client has looked for."""

from replace_etcd.kubernetes.objects import Pod


def is_ready(pod: Pod | None) -> bool:
    """Whether the pod exists, is Ready, and is not being deleted."""
    return pod is not None and pod.is_ready
