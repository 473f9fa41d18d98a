"""The manifest of the client Pod, which runs `etcdctl` as etcd's root; pure.

It is for an etcd whose authentication is on, and whose own pods have neither certificate nor password of root. The
record owns it, so that Kubernetes deletes it together with the record: at the end of a replacement, a rollback or a
clean-up by hand.
"""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.pods.utility_pod import (
    CLIENT_VOLUME,
    access_in_utility_pod,
    certificate_mounts,
    certificate_sources,
    common_container_fields,
    common_pod_fields,
    credentials_of_client,
)
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.plan import EtcdctlAccess, ReplacementTarget
from replace_etcd.settings import Settings

CONTAINER = "etcdctl"


def client_pod_name(settings: Settings) -> str:
    """Return the Pod's name, which no utility Pod has: theirs end with a number."""
    return f"{settings.utility_name_prefix}-client"


def access_in_client_pod(target: ReplacementTarget, settings: Settings) -> EtcdctlAccess:
    """Return how `etcdctl` reaches the members: as in the utility Pod, which has the same files."""
    return access_in_utility_pod(target, settings)


def client_pod(target: ReplacementTarget, settings: Settings, record: Object) -> Object:
    """Return the Pod; it may run on any node that takes etcd's pods."""
    metadata = record["metadata"]
    owner = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "name": metadata["name"],
        "uid": metadata["uid"],
        "controller": True,  # so that `kubectl drain` evicts it: it is created again when it is needed
    }
    container = {
        "name": CONTAINER,
        **common_container_fields(target, settings),
        "env": credentials_of_client(target),
        "volumeMounts": certificate_mounts(target, settings),
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": client_pod_name(settings),
            "namespace": target.user_cluster,
            "ownerReferences": [owner],
        },
        "spec": {
            "containers": [container],
            "volumes": certificate_sources(target),
            "tolerations": target.tolerations,
            **common_pod_fields(target),
        },
    }


def is_owned_by_record(pod: Object, settings: Settings) -> bool:
    """Whether a replacement has created the Pod."""
    owners = pod["metadata"].get("ownerReferences") or []
    return any((owner["kind"], owner["name"]) == ("ConfigMap", settings.record) for owner in owners)


def can_be_used(pod: Object, target: ReplacementTarget) -> bool:
    """Whether the Pod is Ready, or starts, and has the Secret of the plan.

    It has no readiness probe: if it runs and is not Ready, its node is dead or its container has ended.
    """
    secrets = [
        volume["secret"]["secretName"]
        for volume in pod["spec"].get("volumes") or []
        if volume["name"] == CLIENT_VOLUME
    ]
    starts = pod["status"].get("phase", "Pending") == "Pending" and not pod["metadata"].get(
        "deletionTimestamp"
    )
    return secrets == [target.client_secret] and (is_ready(pod) or starts)
