"""The copy of a ConfigMap in which the flag is `existing`, for the time of a replacement.

It has neither labels nor annotations of the original, by which a tool such as Argo CD would take it for its own, and
delete it. The StatefulSet owns it, and not the record: whoever deletes the record would take away what the new member
needs to restart. At the end a pod may still run with it, where a restart would cost a voter that is needed. Then that
pod owns it, and Kubernetes deletes both together.
"""

from replace_etcd.cluster import CONFIG_MAP, POD, STATEFUL_SET, Kind, Object
from replace_etcd.errors import Conflict, Forbidden, Invalid, PreconditionFailed
from replace_etcd.kubernetes.edits.patches import ChangePermit
from replace_etcd.kubernetes.edits.stateful_set import flag_in_pod, flag_of, pods_of, stateful_set_name
from replace_etcd.kubernetes.shapes.flag_in_config_map import COPY_OF, copied_from, needs_copy, with_existing
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.toolbox import Toolbox


async def keep_copy(tools: Toolbox, permit: ChangePermit, target: ReplacementTarget) -> None:
    """Create the copy, or write it again if it differs; nothing to do if the flag is in no ConfigMap."""
    if not needs_copy(target):
        return
    found = await tools.cluster.get(CONFIG_MAP, target.flag.existing, target.user_cluster)
    original = await tools.cluster.get(CONFIG_MAP, target.flag.original, target.user_cluster)
    if original is None and found is None:
        raise PreconditionFailed(
            f"somebody deleted ConfigMap {target.flag.original}, which has etcd's options"
        )
    if found is not None and copied_from(found) != target.flag.original:
        raise PreconditionFailed(f"ConfigMap {target.flag.existing} is no copy of {target.flag.original}")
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
            version = {"resourceVersion": found["metadata"]["resourceVersion"]}
            await tools.cluster.replace(CONFIG_MAP, wanted | {"metadata": wanted["metadata"] | version})
    except (Conflict, Forbidden, Invalid):  # the refused request has changed nothing
        permit.settled()
        raise
    permit.settled()


async def give_up_copy(tools: Toolbox, target: ReplacementTarget) -> None:
    """Delete the copy, or leave it to the pods that still run with it; done if it is gone."""
    if not needs_copy(target):
        return
    found = await tools.cluster.get(CONFIG_MAP, target.flag.existing, target.user_cluster)
    stateful_set = await tools.cluster.get(STATEFUL_SET, stateful_set_name(target), target.user_cluster)
    if copied_from(found) != target.flag.original or found is None or stateful_set is None:
        return
    if flag_of(stateful_set, target) == target.flag.existing:
        return  # somebody else wants it so
    users = [
        pod for pod in await pods_of(tools, stateful_set) if flag_in_pod(pod, target) == target.flag.existing
    ]
    metadata = found["metadata"]
    if users:
        owners = {"ownerReferences": [_owner(pod, POD) for pod in users]}
        await tools.cluster.replace(CONFIG_MAP, found | {"metadata": metadata | owners})
    else:
        await tools.cluster.delete(CONFIG_MAP, metadata["name"], target.user_cluster, uid=metadata["uid"])


def copy_of(original: Object, target: ReplacementTarget) -> Object:
    """Return the copy: all of the data, with `existing`."""
    stateful_set = {"metadata": {"name": stateful_set_name(target), "uid": target.stateful_set_uid}}
    binary = {"binaryData": original["binaryData"]} if "binaryData" in original else {}
    return {
        "apiVersion": CONFIG_MAP.api_version,
        "kind": CONFIG_MAP.kind,
        "metadata": {
            "name": target.flag.existing,
            "namespace": target.user_cluster,
            "annotations": {COPY_OF: target.flag.original},
            "ownerReferences": [_owner(stateful_set, STATEFUL_SET)],
        },
        "data": with_existing(original.get("data") or {}, target.flag),
        **binary,
    }


def _owner(found: Object, kind: Kind) -> Object:
    metadata = found["metadata"]
    return {
        "apiVersion": kind.api_version,
        "kind": kind.kind,
        "name": metadata["name"],
        "uid": metadata["uid"],
    }


def _is_same(found: Object, wanted: Object) -> bool:
    same_data = all(found.get(part) == wanted.get(part) for part in ("data", "binaryData"))
    return same_data and found["metadata"].get("ownerReferences") == wanted["metadata"]["ownerReferences"]
