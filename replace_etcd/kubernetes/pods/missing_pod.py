"""Why a StatefulSet does not create one of its pods, in the words of whoever refused it."""

from replace_etcd.cluster import EVENT, AdminCluster, Object
from replace_etcd.errors import ReplacementError
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.way_out import WayOut

FAILED = "failed error: "
"""In the controller's message, before the words of the API server."""


def missing_pods(stateful_set: Object, pods: dict[str, Object]) -> list[str]:
    """Return the names of the pods that the StatefulSet has to have, and has not."""
    name, spec = stateful_set["metadata"]["name"], stateful_set["spec"]
    first = (spec.get("ordinals") or {}).get("start", 0)
    names = [f"{name}-{ordinal}" for ordinal in range(first, first + spec["replicas"])]
    return [pod for pod in names if pod not in pods]


async def why_missing(cluster: AdminCluster, namespace: str, pod: str) -> str:
    """Say that there is no such pod, and quote the newest Event about it."""
    name = pod.rpartition("-")[0]
    fields = f"involvedObject.kind=StatefulSet,involvedObject.name={name},reason=FailedCreate"
    try:
        events = await cluster.find(EVENT, namespace, fields=fields)
    except ReplacementError:  # the right to list them is optional
        events = []
    about_it = [event for event in events if pod in event["message"].partition(FAILED)[0].split()]
    if not about_it:
        return f"{pod} has no pod; for the reason, describe statefulset {name}"
    newest = max(about_it, key=_time)
    said = newest["message"].partition(FAILED)[2]
    return f"{pod} has no pod: StatefulSet {name} could not create it at {_time(newest)}: {said}"


def way_to_create(namespace: str, pod: str) -> WayOut:
    """Say what to do about it.

    The controller pauses longer after each failure, up to 17 minutes; any change of the StatefulSet ends the pause. The
    annotation is not in the pod template, so it starts no rollout.
    """
    name = pod.rpartition("-")[0]
    annotate = kubectl_commands.kubectl(namespace, "annotate", "--overwrite", "statefulset", name)
    return WayOut(
        sentence="repair that, and let the StatefulSet try again at once",
        commands=[f'{annotate} replace-etcd/try-again="$(date)"'],
    )


def _time(event: Object) -> str:
    return str(event.get("lastTimestamp") or event.get("eventTime") or event["metadata"]["creationTimestamp"])
