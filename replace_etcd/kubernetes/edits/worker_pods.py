"""Recognises the pods of replace-etcd's workers, which a drain must not evict.

Any worker may run any step, so the answer must not depend on which worker asks.
"""

from replace_etcd.cluster import POD, Object
from replace_etcd.toolbox import Toolbox

LABELS = {"app": "replace-etcd-worker"}
"""The labels of the workers in `deploy/`."""


async def workers_among(tools: Toolbox, pods: list[Object]) -> set[str]:
    """Return the UIDs of the pods that run this worker, or another worker."""
    name = tools.settings.own_pod
    named = await tools.cluster.find(POD, fields=f"metadata.name={name}")
    own = {trait for pod in named if pod["metadata"]["name"] == name for trait in _traits(pod)}
    return {
        pod["metadata"]["uid"]
        for pod in pods
        if LABELS.items() <= (pod["metadata"].get("labels") or {}).items() or own & _traits(pod)
    }


def _traits(pod: Object) -> set[tuple[str, str, str]]:
    """Return what makes two pods the same program: the name, the workload, or a service account of their own."""
    metadata = pod["metadata"]
    traits = {("Pod", metadata["name"])}
    if (account := pod["spec"].get("serviceAccountName") or "default") != "default":
        traits.add(("ServiceAccount", account))
    revision = (metadata.get("labels") or {}).get("pod-template-hash", "")
    for owner in metadata.get("ownerReferences") or []:
        if owner.get("controller"):  # during a rollout, a Deployment has a ReplicaSet for each revision
            traits.add((owner["kind"], owner["name"].removesuffix(f"-{revision}")))
    return {(metadata["namespace"], kind, name) for kind, name in traits}
