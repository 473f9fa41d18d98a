"""Makes a Pod of ours harmless beside a healthy member, and builds the Job that owns such Pods; no I/O.

`activeDeadlineSeconds` stops a Pod, but only a Job is also deleted by Kubernetes. So a Job without pods of its own is
the drill's lease: the drill keeps extending its deadline, and after that deadline the Job is deleted with the Pods.
"""

from collections.abc import Iterable

from replace_etcd.kubernetes.cluster import JOB
from replace_etcd.kubernetes.objects import Object, Pod, Resource

LABEL, OF_DRILL = "replace-etcd/trial", "drill"
JOB_NAME = "replace-etcd-drill"
LEASE_SECONDS = 45
_OF_POD_ALONE = ("emptyDir", "ephemeral", "csi")
"""The kinds of volume that no other pod shares."""


def is_of_drill(pod: Pod) -> bool:
    """Whether a drill has created the Pod."""
    return pod.labels.get(LABEL) == OF_DRILL


def outside_services(labels: dict[str, str], selectors: Iterable[dict[str, str]]) -> dict[str, str]:
    """Return the labels, with other values where one of the Services' selectors would select the Pod."""
    selecting = [selector for selector in selectors if selector.items() <= labels.items()]
    return labels | {key: OF_DRILL for selector in selecting for key in selector}


def drill_pod(pod: Pod, selectors: Iterable[dict[str, str]]) -> Pod:
    """Return the Pod under a name that no run uses, outside every Service, and with read-only shared volumes.

    A claim is read-only at its source too, so that the kubelet changes neither the files' group nor their SELinux
    label. Without a priority, the Pod preempts no other pod.
    """
    shared = {volume.name for volume in pod.volumes if volume.source_type not in _OF_POD_ALONE}
    spec = {name: value for name, value in pod.spec.items() if name not in ("priority", "priorityClassName")}
    spec["volumes"] = [
        volume.json | {"persistentVolumeClaim": {"claimName": volume.claim_name, "readOnly": True}}
        if volume.claim_name
        else volume.json
        for volume in pod.volumes
    ]
    for field in ("initContainers", "containers"):
        spec[field] = []
        for container in pod.containers_in(field):
            mounts = [
                mount.json | ({"readOnly": True} if mount.name in shared else {})
                for mount in container.mounts
            ]
            spec[field].append(container.json | {"volumeMounts": mounts})
    labels = outside_services(pod.labels, selectors) | {LABEL: OF_DRILL}
    metadata = {"name": f"{pod.name}-drill", "labels": labels, "ownerReferences": []}
    return pod.with_fields({"spec": spec}).with_metadata(metadata)


def job_for(pod: Pod) -> Object:
    """Return the Job. It starts no pod; its template is the admitted `pod`, since policies check templates too."""
    metadata = {"labels": pod.labels, "annotations": pod.annotations}
    return {
        "apiVersion": JOB.api_version,
        "kind": JOB.kind,
        "metadata": metadata | {"name": JOB_NAME, "namespace": pod.namespace},
        "spec": {
            "parallelism": 0,
            "activeDeadlineSeconds": LEASE_SECONDS,
            "ttlSecondsAfterFinished": 0,
            "template": {"metadata": metadata, "spec": pod.spec | {"restartPolicy": "Never"}},
        },
    }


def owned_by(pod: Pod, job: Resource) -> Pod:
    """Return the Pod with its owner. As a controller, the Job would release a Pod that it does not select."""
    owner = {"apiVersion": JOB.api_version, "kind": JOB.kind, "name": job.name, "uid": job.uid}
    return pod.with_metadata({"ownerReferences": [owner]})
