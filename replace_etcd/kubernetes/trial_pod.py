"""The trial Pod, which shows whether a node can pull the utility Pod's image, and whether that has the tools; pure.

It mounts nothing, and ends by itself.
"""

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.utility_pod import CONTAINER, security_context, utility_pod
from replace_etcd.models.plan import Pins
from replace_etcd.settings import Settings

LABEL = "replace-etcd/trial"
TOOLS = ("sh", "mv", "rm", "find", "stat", "sleep", "etcdctl")
FIRST_CODE = 64
# The exit code names the missing tool, because the worker has no right to read logs.
FIND_TOOLS = f'code={FIRST_CODE}; for tool; do command -v "$tool" || exit "$code"; code=$((code + 1)); done'
NOT_PULLED = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
NOT_CREATED = ("CreateContainerConfigError", "CreateContainerError")
LIFE_SECONDS = 600


def trial_pod(pins: Pins, settings: Settings) -> Object:
    """Return the Pod: it has the node, the user and the pull secrets of the utility Pod."""
    owner = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "name": pins.claim,
        "uid": pins.claim_uid,
        "controller": True,  # so that it blocks no drain
    }
    container = {
        "name": CONTAINER,
        "image": pins.utility_image,
        "command": ["/bin/sh", "-c", FIND_TOOLS, "sh", *TOOLS],
        **security_context(pins, "container"),
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": f"{settings.utility_name_prefix}-trial",
            "namespace": pins.user_cluster,
            "labels": {LABEL: "image"},
            "ownerReferences": [owner],
        },
        "spec": {
            **utility_pod(pins, settings, "", 0)["spec"],
            "containers": [container],
            "volumes": [],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": LIFE_SECONDS,
        },
    }


def is_trial(pod: Object) -> bool:
    """Whether a preflight has created the Pod."""
    return LABEL in (pod["metadata"].get("labels") or {})


def result_of(pod: Object | None) -> Object:
    """Return the state in which its container has ended, or cannot start; empty while there is none."""
    statuses = ((pod or {}).get("status") or {}).get("containerStatuses") or []
    state = next((each.get("state") for each in statuses if each["name"] == CONTAINER), None) or {}
    waiting: Object = state.get("waiting") or {}
    return waiting if waiting.get("reason") in (*NOT_PULLED, *NOT_CREATED) else state.get("terminated") or {}


def why_failed(result: Object) -> str:
    """Name the missing tool, or return Kubernetes' own words."""
    code = result.get("exitCode", 0)
    if tool := dict(enumerate(TOOLS, FIRST_CODE)).get(code):
        return f"it has no {tool}"
    return f"{result.get('reason', 'Error')}: {result.get('message') or f'exit code {code}'}"
