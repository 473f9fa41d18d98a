"""Explains why a StatefulSet cannot create one of its pods, from the controller's FailedCreate Events."""

from replace_etcd.cluster import EVENT, AdminCluster, Object
from replace_etcd.errors import ReplacementError
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.way_out import WayOut

FAILED = "failed error: "
"""In the message of a FailedCreate Event, the API server's error follows this text."""


def missing_pods(stateful_set: Object, pods: dict[str, Object]) -> list[str]:
    """Return the names of the pods that the StatefulSet should have but that do not exist."""
    name, spec = stateful_set["metadata"]["name"], stateful_set["spec"]
    first = (spec.get("ordinals") or {}).get("start", 0)
    names = [f"{name}-{ordinal}" for ordinal in range(first, first + spec["replicas"])]
    return [pod for pod in names if pod not in pods]


async def why_missing(cluster: AdminCluster, namespace: str, pod: str) -> str:
    """Return the message for a missing pod, which quotes the latest FailedCreate Event about the pod."""
    name = pod.rpartition("-")[0]
    fields = f"involvedObject.kind=StatefulSet,involvedObject.name={name},reason=FailedCreate"
    try:
        events = await cluster.find(EVENT, namespace, fields=fields)
    except ReplacementError:  # the permission to list Events is optional
        events = []
    about_pod = [event for event in events if pod in event["message"].partition(FAILED)[0].split()]
    if not about_pod:
        return f"{pod} has no pod; for the reason, describe statefulset {name}"
    newest = max(about_pod, key=_time)
    cause = newest["message"].partition(FAILED)[2]
    return f"{pod} has no pod: StatefulSet {name} could not create it at {_time(newest)}: {cause}"


def way_to_create(namespace: str, pod: str) -> WayOut:
    """Return the remedy for a pod that the StatefulSet cannot create.

    The controller backs off after each failure, for up to 17 minutes, but retries at once if the StatefulSet changes.
    So the command sets an annotation. It is not in the pod template, and therefore starts no rollout.
    """
    name = pod.rpartition("-")[0]
    annotate = kubectl_commands.kubectl(namespace, "annotate", "--overwrite", "statefulset", name)
    return WayOut(
        sentence="fix the cause, then make the StatefulSet retry at once",
        commands=[f'{annotate} replace-etcd/try-again="$(date)"'],
    )


def _time(event: Object) -> str:
    return str(event.get("lastTimestamp") or event.get("eventTime") or event["metadata"]["creationTimestamp"])
