"""Preflight: checks that every replica has a pod. A member must not be removed while its pod is missing."""

from replace_etcd.cluster import POD
from replace_etcd.errors import NotYet
from replace_etcd.kubernetes.pods.missing_pod import missing_pods, way_to_create, why_missing
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather

CREATED_SECONDS = 10.0
"""How long to wait for a missing pod. It may just have been deleted, or its creation may just have been unblocked."""


async def wait_for_missing_pods(state: PreflightState) -> None:
    """Wait a few seconds for the StatefulSet controller to create any missing pods."""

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
    """Refuse if pods are missing, with the reason for each; return whether any pod is missing."""
    missing = missing_pods(state.stateful_set, state.pods)
    if not missing:
        return False
    reasons = await gather(*(why_missing(state.tools.cluster, state.namespace, pod) for pod in missing))
    way_out = way_to_create(state.namespace, missing[0]).model_copy(update={"afterwards": "then start again"})
    state.findings.refuse("every replica has a pod", "; ".join(reasons), way_out, fatal=True)
    return True
