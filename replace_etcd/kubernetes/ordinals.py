"""The ordinals of a StatefulSet's pods, which begin at `spec.ordinals.start`; no I/O.

The controller counts `partition` from the first ordinal, although the API reference calls it an ordinal
(`newVersionedStatefulSetPod` in kubernetes/pkg/controller/statefulset).
"""

from replace_etcd.cluster import Object


def ordinal_of(pod: str) -> int:
    """Return the ordinal in the name of a pod."""
    return int(pod.rpartition("-")[2])


def first_ordinal(stateful_set: Object) -> int:
    """Return the ordinal of the StatefulSet's first pod."""
    return int((stateful_set["spec"].get("ordinals") or {}).get("start", 0))


def first_pod(stateful_set: Object) -> str:
    """Return the name of the StatefulSet's first pod."""
    return f"{stateful_set['metadata']['name']}-{first_ordinal(stateful_set)}"


def partition_of(strategy: Object) -> int:
    """Return how many pods, counted from the first, a rollout does not update."""
    return int((strategy.get("rollingUpdate") or {}).get("partition") or 0)


def is_below_partition(pod: str, stateful_set: Object, strategy: Object) -> bool:
    """Whether the strategy's partition keeps a rollout from restarting the pod."""
    return 0 <= ordinal_of(pod) - first_ordinal(stateful_set) < partition_of(strategy)
