"""The manifest of the client Pod; no I/O.

The Pod is needed if etcd has authentication enabled and its own pods have neither a certificate nor the password of
root. The record owns the Pod, so that Kubernetes deletes both together: at the end of a replacement, a rollback or a
manual clean-up.
"""

from replace_etcd.kubernetes.cluster import CONFIG_MAP
from replace_etcd.kubernetes.objects import Pod, Resource
from replace_etcd.kubernetes.pods import utility_pod
from replace_etcd.kubernetes.shapes.pod_template import owner_reference
from replace_etcd.models.recovery import Target
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.settings import Settings

CONTAINER = "etcdctl"


def client_pod_name(settings: Settings) -> str:
    """Return the client Pod's name. It cannot collide with a utility Pod's name, which ends with a number."""
    return f"{settings.utility_name_prefix}-client"


def access_in_client_pod(target: Target, settings: Settings) -> EtcdctlAccess:
    """Return the `etcdctl` options for the client Pod, which mounts the same files as the utility Pod."""
    return utility_pod.access_in_utility_pod(target, settings)


def client_pod(target: Target, settings: Settings, record: Resource) -> Pod:
    """Return the manifest of the client Pod, which may run on any node that accepts etcd's pods."""
    owner = owner_reference(CONFIG_MAP, record.name, record.uid)
    owner["controller"] = True  # so that `kubectl drain` evicts it: it is created again when it is needed
    container = {
        "name": CONTAINER,
        **utility_pod.common_container_fields(target, settings),
        "env": [variable.json for variable in utility_pod.credentials_of_client(target)],
        "volumeMounts": utility_pod.certificate_mounts(target, settings),
    }
    spec = {
        "containers": [container],
        "volumes": utility_pod.certificate_sources(target),
        "tolerations": target.tolerations,
        **utility_pod.common_pod_fields(target),
    }
    return utility_pod.pod_manifest(
        client_pod_name(settings), target, settings, spec, ownerReferences=[owner]
    )


def is_owned_by_record(pod: Pod, settings: Settings) -> bool:
    """Whether a replacement has created the Pod."""
    return any((owner.kind, owner.name) == ("ConfigMap", settings.record) for owner in pod.owners)


def can_be_used(pod: Pod, target: Target) -> bool:
    """Whether an existing client Pod is Ready or starting, and mounts the Secret named in the plan.

    A Pod that is Running but has not started has a container that has exited.
    """
    secrets = [volume.secret.name for volume in pod.volumes if volume.name == utility_pod.CLIENT_VOLUME]
    is_pending = pod.phase in ("", "Pending")
    starts = is_pending and not pod.is_terminating
    return secrets == [target.client_secret] and (utility_pod.has_started(pod) or starts)
