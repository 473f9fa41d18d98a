"""Holds a member's pod: stops the pod, and keeps the StatefulSet from creating the next one.

A deleted pod with a finalizer loses its containers but keeps its name. That needs no cordon and no edit of the
StatefulSet, and no PodDisruptionBudget counts the pod as healthy.
"""

from contextlib import suppress

from replace_etcd.cluster import POD, Object, Patch, gone
from replace_etcd.errors import Conflict, NotYet
from replace_etcd.kubernetes.edits.patches import (
    ChangePermit,
    added,
    annotations_of,
    guarded_delete,
    guarded_patch,
)
from replace_etcd.kubernetes.waits import wait_for
from replace_etcd.toolbox import Toolbox

FINALIZER = "replace-etcd/keep-stopped"
WHY_HELD = "replace-etcd/why-held"
STOP_SECONDS = 60.0


async def hold(tools: Toolbox, permit: ChangePermit, pod: Object, why: str = "") -> None:
    """Stop this pod, and never its successor; `NotYet` if the pod has gone before it could be held.

    `why` becomes an annotation, for whoever finds the pod terminating.
    """
    name, namespace, uid = (pod["metadata"][key] for key in ("name", "namespace", "uid"))
    is_gone = gone(uid)

    def with_finalizer(found: Object | None) -> Patch:
        # Kubernetes refuses a new finalizer once the pod terminates.
        if not found or is_gone(found) or has_finalizer(found) or "deletionTimestamp" in found["metadata"]:
            return []
        explained = [added("/metadata/annotations", annotations_of(found) | {WHY_HELD: why})] if why else []
        return [added("/metadata/finalizers", [*_finalizers(found), FINALIZER]), *explained]

    now = await guarded_patch(tools, permit, POD, name, namespace, change=with_finalizer, found=pod)
    if not (is_gone(now) or is_held(now)):
        with suppress(Conflict):  # the name belongs to another pod by now
            await guarded_delete(tools, permit, POD, pod, grace=tools.settings.eviction_grace_seconds)
        until = f"the kubelet has stopped {name}"
        now = await wait_for(
            tools, (POD, name, namespace), lambda found: is_gone(found) or is_held(found), until, STOP_SECONDS
        )
    if is_gone(now):
        raise NotYet(f"pod {name} was terminating already, and its successor has to be stopped")


async def release(tools: Toolbox, permit: ChangePermit, name: str, namespace: str) -> None:
    """Let a held pod go, so that the StatefulSet creates the next one. Any other pod is not changed."""

    def without_finalizer(found: Object | None) -> Patch:
        if found is None or not has_finalizer(found):
            return []
        patch = [added("/metadata/finalizers", [each for each in _finalizers(found) if each != FINALIZER])]
        if WHY_HELD in annotations_of(found):  # the pod stays if the hold was interrupted before the deletion
            patch.append({"op": "remove", "path": "/metadata/annotations/" + WHY_HELD.replace("/", "~1")})
        return patch

    await guarded_patch(tools, permit, POD, name, namespace, change=without_finalizer)


def has_finalizer(pod: Object | None) -> bool:
    """Whether the pod is held, or about to be."""
    return pod is not None and FINALIZER in _finalizers(pod)


def is_held(pod: Object | None) -> bool:
    """Whether only the finalizer keeps the pod. The kubelet sets the grace period to 0 when the containers are gone."""
    return pod is not None and has_finalizer(pod) and pod["metadata"].get("deletionGracePeriodSeconds") == 0


def _finalizers(pod: Object) -> list[str]:
    return pod["metadata"].get("finalizers") or []
