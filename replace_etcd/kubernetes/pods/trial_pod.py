"""The trial Pod: a utility Pod without certificates, for commands before or after the utility Pod's lifetime.

The preflight uses it to test the image and the wipe, and the last step uses it to delete kept old data. The claim or
the node owns the Pod, and `activeDeadlineSeconds` stops the Pod if the worker is killed.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from replace_etcd.cluster import CLAIM, NODE, POD, AdminCluster, Object
from replace_etcd.errors import NotStarted, NotYet
from replace_etcd.kubernetes.pods.utility_pod import (
    CONTAINER,
    mounts_data,
    pod_manifest,
    utility_pod,
    why_not_ready,
)
from replace_etcd.kubernetes.shapes.pod_template import is_ready, owner_reference
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.settings import Settings

LABEL = "replace-etcd/trial"
RUN = "trial"
NOT_PULLED = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
NOT_CREATED = ("CreateContainerConfigError", "CreateContainerError")
LIFE_SECONDS = 600
START_SECONDS = 40.0
"""A container runtime waits 30 s for a registry that does not answer."""


def trial_pod_name(settings: Settings) -> str:
    """Return the trial Pod's name. It cannot collide with a utility Pod's name, which ends with a number."""
    return f"{settings.utility_name_prefix}-trial"


def can_mount_volume(target: ReplacementTarget) -> bool:
    """Whether a second Pod can mount the volume while the replica's pod has it mounted."""
    return not target.claim_is_exclusive and mounts_data(target)


def owner_of_trial(claim: str, claim_uid: str, node: str, node_uid: str) -> Object:
    """Return the owner reference of a trial Pod: the claim, or the node if the data is on no claim.

    The owner is marked as the controller, so that the Pod does not block a drain.
    """
    owner = owner_reference(CLAIM, claim, claim_uid) if claim else owner_reference(NODE, node, node_uid)
    return owner | {"controller": True}


def trial_pod(target: ReplacementTarget, settings: Settings) -> Object:
    """Return the manifest of the trial Pod, with the utility Pod's node, image, user and, if possible, volume."""
    owner = owner_of_trial(target.claim, target.claim_uid, target.node, target.node_uid)
    spec = utility_pod(target, settings, RUN, 0)["spec"]
    (container,) = spec["containers"]
    volume = spec["volumes"][0] if can_mount_volume(target) else {"name": "data", "emptyDir": {}}
    spec |= {
        "containers": [container | {"volumeMounts": container["volumeMounts"][:1]}],
        "volumes": [volume],
        "restartPolicy": "Never",
        "activeDeadlineSeconds": LIFE_SECONDS,
    }
    name = trial_pod_name(settings)
    return pod_manifest(name, target.user_cluster, spec, labels={LABEL: "image"}, ownerReferences=[owner])


def is_trial(pod: Object) -> bool:
    """Whether this is a trial Pod."""
    return LABEL in (pod["metadata"].get("labels") or {})


def failure_of(pod: Object | None) -> Object:
    """Return the state of a container that exited or cannot start, or the status of a failed Pod; otherwise `{}`."""
    status: Object = (pod or {}).get("status") or {}
    statuses = status.get("containerStatuses") or []
    state = next((each.get("state") for each in statuses if each["name"] == CONTAINER), None) or {}
    waiting: Object = state.get("waiting") or {}
    if waiting.get("reason") in (*NOT_PULLED, *NOT_CREATED):
        return waiting
    return state.get("terminated") or (status if status.get("phase") == "Failed" else {})


def why_failed(failure: Object) -> str:
    """Format a result of `failure_of` as Kubernetes' reason and message."""
    message = failure.get("message") or f"exit code {failure.get('exitCode')}"
    return f"{failure.get('reason', 'Error')}: {message}"


def must_run(pod: Object) -> None:
    """Raise `NotStarted` if the trial Pod has failed."""
    if failure := failure_of(pod):
        raise NotStarted(f"pod {pod['metadata']['name']} does not run: {why_failed(failure)}")


async def delete_left_over(cluster: AdminCluster, settings: Settings, namespace: str) -> None:
    """Delete the trial Pod if a killed worker has left it behind."""
    name = trial_pod_name(settings)
    left = await cluster.get(POD, name, namespace)
    if left is not None and is_trial(left):
        await cluster.delete(POD, name, namespace, uid=left["metadata"]["uid"], grace=0)


@asynccontextmanager
async def started(cluster: AdminCluster, manifest: Object) -> AsyncIterator[Object]:
    """Create the Pod, yield it once it is Ready or has failed, then delete it; raise `NotYet` on a timeout."""
    name, namespace = manifest["metadata"]["name"], manifest["metadata"]["namespace"]
    pod = await cluster.create(POD, manifest, namespace)
    try:
        try:
            found = await cluster.wait_for(
                POD,
                name,
                namespace,
                lambda found: is_ready(found) or bool(failure_of(found)),
                seconds=START_SECONDS,
                after=pod,
            )
        except NotYet as error:
            why = why_not_ready(await cluster.get(POD, name, namespace))
            raise NotYet(f"pod {name} has not started within {START_SECONDS:g} s: {why or error}") from error
        yield found or pod
    finally:
        await cluster.delete(POD, name, namespace, uid=pod["metadata"]["uid"], grace=0)
