"""Decides whether a member may be removed before the snapshot has reached the worker. No I/O.

The removal requires a verified snapshot on a machine other than the survivors', and that snapshot has to last until the
new member is a voter. If the Pod with the snapshot cannot guarantee that, the removal waits for the worker's copy.
"""

from collections.abc import Sequence

from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.gated_pod import containers_with_snapshot
from replace_etcd.kubernetes.pods.joining_config_file import has_fixed_members
from replace_etcd.models.target import ReplacementTarget


def why_pod_is_not_enough(target: ReplacementTarget, pod: Pod, survivors: Sequence[Pod]) -> str:
    """Return why the removal has to wait for the copy; empty if the snapshot is safe in this Pod."""
    name = pod.name
    node = pod.node_name
    if beside := [survivor.name for survivor in survivors if survivor.node_name == node]:
        return f"pod {name} shares {node} with {', '.join(beside)}"
    if not (target.has_one_pod and target.joining.workflow_adds_member) or has_fixed_members(pod):
        return f"pod {name} is deleted before the new member starts"
    if not containers_with_snapshot(pod):
        return f"no container of pod {name} can send the file once its etcd runs"
    return ""
