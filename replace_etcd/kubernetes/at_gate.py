"""Recognises the intended error of a container that waits at the gate of `pods/gate.py`."""

from replace_etcd.kubernetes.objects import ContainerStatus

GATE_VARIABLE = "REPLACE_ETCD_NEW_MEMBER"


def is_at_gate(status: ContainerStatus) -> bool:
    """Whether the container waits with the kubelet's error "missing value for" the gate's variable."""
    return GATE_VARIABLE in status.waiting.message
