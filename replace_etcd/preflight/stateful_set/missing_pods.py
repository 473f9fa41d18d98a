"""Preflight: whether the StatefulSet has all its pods. The member of a missing one is not to be removed."""

from replace_etcd.cluster import POD
from replace_etcd.errors import NotYet
from replace_etcd.kubernetes.pods.missing_pod import missing_pods, way_to_create, why_missing
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather

CREATED_SECONDS = 10.0
"""For a pod that was just deleted, or whose obstacle was just removed."""


async def wait_for_missing_pods(state: PreflightState) -> None:
    """Give the StatefulSet some seconds to create them."""

    async def wait_for(name: str) -> None:
        try:
            pod = await state.tools.cluster.wait_for(
                POD, name, state.namespace, lambda pod: pod is not None, seconds=CREATED_SECONDS
            )
        except NotYet:
            return
        if pod is not None:
            state.pods[name] = pod

    await gather(*(wait_for(name) for name in missing_pods(state.stateful_set, state.pods)))


async def refuse_missing_pods(state: PreflightState) -> bool:
    """Name each of them with its reason; whether there is any."""
    missing = missing_pods(state.stateful_set, state.pods)
    if not missing:
        return False
    reasons = await gather(*(why_missing(state.tools.cluster, state.namespace, pod) for pod in missing))
    way_out = way_to_create(state.namespace, missing[0]).model_copy(update={"afterwards": "then start again"})
    state.findings.refuse("every replica has a pod", "; ".join(reasons), way_out, fatal=True)
    return True
