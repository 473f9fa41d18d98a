"""The headless Service, which gives a pod its name in DNS only once it is Ready, unless it says otherwise.

The others find a new member by that name, and it is not Ready before they have. So the Service names all pods for the
time of a replacement. An annotation tells that from a Service that always does.
"""

import json
import shlex

from replace_etcd.cluster import SERVICE, Object, Patch
from replace_etcd.errors import PreconditionFailed
from replace_etcd.kubernetes.edits.patches import ChangePermit, added, guarded_patch, touch, untouch
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.models.way_out import WayOut
from replace_etcd.toolbox import Toolbox

ALL_PODS = "publishNotReadyAddresses"
OURS = "replace-etcd/names-all-pods"


def names_all_pods(service: Object) -> bool:
    """Whether it names pods that are not Ready, too."""
    return service["spec"].get(ALL_PODS) is True


def is_ours_to_restore(service: Object) -> bool:
    """Whether it names them only because of a replacement."""
    return OURS in (service["metadata"].get("annotations") or {})


async def name_all_pods(tools: Toolbox, permit: ChangePermit, target: ReplacementTarget) -> None:
    """Let the Service of the plan name all pods; nothing to do if the plan has none."""
    if name := target.service_to_widen:
        await guarded_patch(tools, permit, SERVICE, name, target.user_cluster, change=_widened)


async def name_ready_pods(tools: Toolbox, permit: ChangePermit, target: ReplacementTarget) -> None:
    """Restore the Service, if a replacement has changed it.

    It is written even if nothing was changed: a late patch of ours tests the resourceVersion, and fails then.
    """
    if name := target.service_to_widen:
        for change in (_restored, _untouched):
            await guarded_patch(tools, permit, SERVICE, name, target.user_cluster, change=change)


async def must_name_all_pods(tools: Toolbox, target: ReplacementTarget) -> None:
    """`PreconditionFailed` if somebody has reverted the Service: the others would not find the new member.

    After the removal it is no reason to stop: the Service is widened again while the new member is waited for.
    """
    if (name := target.service_to_widen) and not target.is_removed:
        found = await tools.cluster.get(SERVICE, name, target.user_cluster)
        if found is None or not names_all_pods(found):
            raise PreconditionFailed(
                f"somebody reverted Service {name}: it does not name pods that are not Ready"
            )


def widen_by_kubectl(target: ReplacementTarget) -> str:
    """Return the command that lets the Service name all pods, until a replacement or a person restores it."""
    return _by_kubectl(target, {"metadata": {"annotations": {OURS: "true"}}, "spec": {ALL_PODS: True}})


def restore_by_kubectl(target: ReplacementTarget) -> str:
    """Return the command that restores the Service; it also succeeds if somebody has restored a part of it."""
    return _by_kubectl(target, {"metadata": {"annotations": {OURS: None}}, "spec": {ALL_PODS: None}})


def way_to_restore(target: ReplacementTarget) -> WayOut:
    """Return the advice for a Service that the worker could not restore."""
    return WayOut(sentence="restore the Service", commands=[restore_by_kubectl(target)])


def _by_kubectl(target: ReplacementTarget, merged: Object) -> str:
    command = ["kubectl", "-n", target.user_cluster, "patch", "service", target.service_to_widen]
    return shlex.join([*command, "--type=merge", "-p", json.dumps(merged)])


def _widened(found: Object | None) -> Patch:
    if found is None or names_all_pods(found):
        return []
    annotations = {**(found["metadata"].get("annotations") or {}), OURS: "true"}
    return [added("/metadata/annotations", annotations), added(f"/spec/{ALL_PODS}", True)]


def _restored(found: Object | None) -> Patch:
    if found is None:
        return []
    if not is_ours_to_restore(found):
        return [touch(found)]
    annotation = OURS.replace("/", "~1")
    paths = [f"/metadata/annotations/{annotation}", *([f"/spec/{ALL_PODS}"] if names_all_pods(found) else [])]
    return [{"op": "remove", "path": path} for path in paths]


def _untouched(found: Object | None) -> Patch:
    return untouch(found) if found else []
