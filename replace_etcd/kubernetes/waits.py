"""Waits for a Kubernetes object. Meanwhile the step's heartbeats say what it waits for, and the object's state."""

from replace_etcd.cluster import STATEFUL_SET, Condition, Kind, Object, gone
from replace_etcd.errors import NotYet
from replace_etcd.step import reporting
from replace_etcd.toolbox import Toolbox


async def wait_for(
    tools: Toolbox,
    place: tuple[Kind, str, str | None],
    condition: Condition,
    until: str,
    seconds: float,
    *,
    after: Object | None = None,
) -> Object | None:
    """`AdminCluster.wait_for` for the kind, name and namespace in `place`. `until` completes "waiting until"."""
    why = ""

    def holds(found: Object | None) -> bool:
        nonlocal why
        why = _state_of(found)
        return condition(found)

    with reporting(lambda: f"waiting until {until}{why and f': {why}'}"):
        try:
            return await tools.cluster.wait_for(*place, holds, seconds=seconds, after=after)
        except NotYet as error:
            raise NotYet(f"waited {seconds:.0f} s until {until}", said=why) from error


async def until_gone(
    tools: Toolbox, kind: Kind, name: str, namespace: str, uid: str, *, seconds: float
) -> Object | None:
    """Wait until the object with this UID is gone, and return its successor if there is one."""
    return await wait_for(tools, (kind, name, namespace), gone(uid), f"{kind.kind} {name} is gone", seconds)


async def until_observed(tools: Toolbox, changed: Object, seconds: float) -> Object | None:
    """Return the StatefulSet once its controller has observed `changed`, or None if it is deleted.

    Only then does its status name the revision that new pods get. No request is sent if `changed` is observed already.
    """
    name, namespace, generation = (changed["metadata"][key] for key in ("name", "namespace", "generation"))

    def is_observed(found: Object | None) -> bool:
        return found is None or (found.get("status") or {}).get("observedGeneration", 0) >= generation

    until = f"the controller manager has seen the change of StatefulSet {name}"
    return await wait_for(tools, (STATEFUL_SET, name, namespace), is_observed, until, seconds, after=changed)


def _state_of(found: Object | None) -> str:
    if found is None:
        return "it does not exist"
    metadata, status = found["metadata"], found.get("status") or {}
    if "deletionTimestamp" in metadata:
        keepers = metadata.get("finalizers") or [f"the kubelet of {found['spec'].get('nodeName')}"]
        return f"its deletion waits for {', '.join(keepers)}"
    states = [each.get("state") or {} for each in status.get("containerStatuses") or []]
    problems = [each["waiting"] for each in states if each.get("waiting")]
    problems += [each for each in status.get("conditions") or [] if each["type"] == "PodScheduled"]
    return next(filter(None, (each.get("message") or each.get("reason") for each in problems)), "")
