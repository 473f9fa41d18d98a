"""Sets and restores `publishNotReadyAddresses` on etcd's headless Service.

Without that field, a pod gets its DNS name only once it is Ready. But the survivors reach a new member by that name,
and the member is not Ready until they do. So the field is set during a replacement. An annotation distinguishes our
change from a Service that always has the field.
"""

import json

from replace_etcd.kubernetes.cluster import SERVICE, Patch
from replace_etcd.kubernetes.edits.patches import ChangePermit, added, guarded_patch, touch, untouch
from replace_etcd.kubernetes.objects import Service
from replace_etcd.models.commands import Kubectl
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.recovery import Target
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.toolbox import Toolbox

ALL_PODS = "publishNotReadyAddresses"
OURS = "replace-etcd/names-all-pods"


def is_ours_to_restore(service: Service) -> bool:
    """Whether a replacement has set `publishNotReadyAddresses` on the Service, and so has to remove it."""
    return OURS in service.annotations


async def publish_all_pods(tools: Toolbox, permit: ChangePermit, target: Target) -> None:
    """Set `publishNotReadyAddresses` on the target's Service; do nothing if the plan does not require it."""
    if name := target.service_to_widen:
        await guarded_patch(tools, permit, SERVICE, name, target.user_cluster, change=_widened)


async def restore_headless_service(tools: Toolbox, permit: ChangePermit, target: Target) -> None:
    """Remove `publishNotReadyAddresses` from the Service if a replacement has set it.

    The Service is written even if it was not changed. That changes its resourceVersion, so that a delayed patch from a
    stale attempt fails.
    """
    if name := target.service_to_widen:
        for change in (_restored, untouch):
            await guarded_patch(tools, permit, SERVICE, name, target.user_cluster, change=change)


async def must_publish_all_pods(tools: Toolbox, target: ReplacementTarget) -> None:
    """Raise if `publishNotReadyAddresses` was reverted: the survivors could not resolve the new member's name.

    The check is skipped if a later step sets the field. After the member's removal, the step that waits for the new
    member does. In place, the field is set when the pod stops, which for a new volume comes only after the removal.
    """
    is_set_later = target.is_removed or (target.procedure.keeps_pod_stopped and target.volume_to_leave)
    if (name := target.service_to_widen) and not is_set_later:
        found = await tools.cluster.get(SERVICE, name, target.user_cluster)
        if found is None or not found.publishes_all_pods:
            raise PreconditionFailed(
                f"somebody reverted Service {name}: {ALL_PODS} is not set, so the new member would have no DNS name"
            )


def remedy_to_restore(target: ReplacementTarget) -> Remedy:
    """Return the remedy for a Service that the worker could not restore, or has restored only in part."""
    restored = {"metadata": {"annotations": {OURS: None}}, "spec": {ALL_PODS: None}}
    words = ["patch", "service", target.service_to_widen, "--type=merge", "-p", json.dumps(restored)]
    return Remedy.of("restore the Service", Kubectl(namespace=target.user_cluster, words=words))


def _widened(found: Service | None) -> Patch:
    if found is None or found.publishes_all_pods:
        return []
    annotations = {**found.annotations, OURS: "true"}
    return [added("/metadata/annotations", annotations), added(f"/spec/{ALL_PODS}", True)]


def _restored(found: Service | None) -> Patch:
    if found is None:
        return []
    if not is_ours_to_restore(found):
        return [touch(found)]
    annotation = OURS.replace("/", "~1")
    in_spec = [f"/spec/{ALL_PODS}"] if found.publishes_all_pods else []
    paths = [f"/metadata/annotations/{annotation}", *in_spec]
    return [{"op": "remove", "path": path} for path in paths]
