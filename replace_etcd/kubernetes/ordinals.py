"""The ordinals of a StatefulSet's pods, which begin at `spec.ordinals.start`; no I/O.

The controller counts `partition` from the first ordinal, although the API reference calls it an ordinal
(`newVersionedStatefulSetPod` in kubernetes/pkg/controller/statefulset).
"""

from replace_etcd.kubernetes.objects import StatefulSet, UpdateStrategy


def ordinal_of(pod: str) -> int:
    """Return the ordinal in the name of a pod."""
    return int(pod.rpartition("-")[2])


def is_below_partition(pod: str, stateful_set: StatefulSet, strategy: UpdateStrategy) -> bool:
    """Whether the strategy's partition keeps a rollout from restarting the pod."""
    return 0 <= ordinal_of(pod) - stateful_set.first_ordinal < strategy.partition
