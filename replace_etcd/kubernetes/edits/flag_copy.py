"""Manages the temporary copy of etcd's ConfigMap in which the initial cluster state is `existing`.

The copy has none of the original's labels or annotations: with them, a tool such as Argo CD would treat the copy as its
own and delete it. The StatefulSet owns the copy, not the record, because deleting the record must not delete a
ConfigMap that the new member needs to restart. If restarting a pod at the end would take down a voter that is needed,
the pod keeps using the copy. That pod then becomes the owner, and Kubernetes deletes both together.
"""

from replace_etcd.kubernetes.cluster import CONFIG_MAP, POD, STATEFUL_SET
from replace_etcd.kubernetes.edits.patches import ChangePermit
from replace_etcd.kubernetes.edits.stateful_set import flag_in_pod, flag_of, pods_of, stateful_set_name
from replace_etcd.kubernetes.objects import ConfigMap
from replace_etcd.kubernetes.shapes.config_maps import COPY_OF, copied_from, needs_copy, with_existing
from replace_etcd.kubernetes.shapes.pod_template import owner_reference
from replace_etcd.models.errors import Conflict, Forbidden, Invalid, PreconditionFailed
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.toolbox import Toolbox


async def ensure_flag_copy(tools: Toolbox, permit: ChangePermit, target: ReplacementTarget) -> None:
    """Create the copy of the ConfigMap, or update it if it differs; do nothing if the replacement needs no copy."""
    if not needs_copy(target):
        return
    found = await tools.cluster.get(CONFIG_MAP, target.flag.existing, target.user_cluster)
    original = await tools.cluster.get(CONFIG_MAP, target.flag.original, target.user_cluster)
    if original is None and found is None:
        raise PreconditionFailed(
            f"somebody deleted ConfigMap {target.flag.original}, which has etcd's options"
        )
    if found is not None and copied_from(found) != target.flag.original:
        raise PreconditionFailed(f"ConfigMap {target.flag.existing} is not a copy of {target.flag.original}")
    if original is None:
        return
    wanted = copy_of(original, target)
    if found is not None and _is_same(found, wanted):
        return
    await permit.check_before_change()
    try:
        if found is None:
            await tools.cluster.create(CONFIG_MAP, wanted, target.user_cluster)
        else:
            version = {"resourceVersion": found.resource_version}
            await tools.cluster.replace(CONFIG_MAP, wanted.with_metadata(version))
    except Conflict, Forbidden, Invalid:  # the refused request has changed nothing
        permit.settled()
        raise
    permit.settled()


async def release_flag_copy(tools: Toolbox, target: ReplacementTarget) -> None:
    """Delete the copy of the ConfigMap or, if pods still use it, make those pods its owners. Idempotent."""
    if not needs_copy(target):
        return
    found = await tools.cluster.get(CONFIG_MAP, target.flag.existing, target.user_cluster)
    stateful_set = await tools.cluster.get(STATEFUL_SET, stateful_set_name(target), target.user_cluster)
    if copied_from(found) != target.flag.original or found is None or stateful_set is None:
        return
    if flag_of(stateful_set, target) == target.flag.existing:
        return  # somebody has pointed the template at the copy, so it is still needed
    pods = await pods_of(tools, stateful_set)
    using = [pod for pod in pods if flag_in_pod(pod, target) == target.flag.existing]
    users = [owner_reference(POD, pod.name, pod.uid) for pod in using]
    if users:
        await tools.cluster.replace(CONFIG_MAP, found.with_metadata({"ownerReferences": users}))
    else:
        await tools.cluster.delete(CONFIG_MAP, found.name, target.user_cluster, uid=found.uid)


def copy_of(original: ConfigMap, target: ReplacementTarget) -> ConfigMap:
    """Return the manifest of the copy: all of the original's data, with the initial cluster state `existing`."""
    owner = owner_reference(STATEFUL_SET, stateful_set_name(target), target.stateful_set_uid)
    binary = {"binaryData": original.binary_data} if original.binary_data else {}
    manifest = {
        "apiVersion": CONFIG_MAP.api_version,
        "kind": CONFIG_MAP.kind,
        "metadata": {
            "name": target.flag.existing,
            "namespace": target.user_cluster,
            "annotations": {COPY_OF: target.flag.original},
            "ownerReferences": [owner],
        },
        "data": with_existing(original.data, target.flag),
        **binary,
    }
    return ConfigMap(manifest)


def _is_same(found: ConfigMap, wanted: ConfigMap) -> bool:
    same_data = found.data == wanted.data and found.binary_data == wanted.binary_data
    return same_data and found.owners == wanted.owners
