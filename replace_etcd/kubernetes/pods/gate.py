"""The gate that keeps the learner Pod's etcd from starting until the new member is added; no I/O.

Each container that mounts the data has one more mount, whose path comes from an annotation. While the Pod lacks that
annotation, the kubelet pulls the image and resolves the variables, but cannot create the container. So the gate needs
no shell in etcd's image and no knowledge of its entrypoint, and a mesh's proxy runs meanwhile. One patch opens the
gate, and passes the member list and the new member's ID. No container may open the data before the wipe.
"""

from replace_etcd.kubernetes.at_gate import GATE_VARIABLE, is_at_gate
from replace_etcd.kubernetes.cluster import Patch
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.objects import Container, ContainerStatus, Object, Pod, Termination
from replace_etcd.kubernetes.pods.learner_pod import initial_cluster
from replace_etcd.kubernetes.pods.trial_pod import START_FAILURES
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER
from replace_etcd.models.plan import Member

NEW_MEMBER = "replace-etcd/new-member"
MEMBERS = "replace-etcd/members"
MEMBERS_VARIABLE = "REPLACE_ETCD_MEMBERS"
PASSED_ID = f"$({GATE_VARIABLE})"
PASSED_MEMBERS = f"$({MEMBERS_VARIABLE})"
"""The kubelet expands these two in a gated container's command line and variables."""
SCRATCH_VOLUME = "replace-etcd-snapshot"
GATE = {"name": SCRATCH_VOLUME, "mountPath": "/replace-etcd-gate", "subPathExpr": PASSED_ID}


def behind_gate(container: Container) -> Object:
    """Return the fields that put the container behind the gate. The gate's mount is last, so the others are tried."""
    passed = [_from_annotation(GATE_VARIABLE, NEW_MEMBER), _from_annotation(MEMBERS_VARIABLE, MEMBERS)]
    return {
        "env": [*passed, *(variable.json for variable in container.env)],
        "volumeMounts": [*(mount.json for mount in container.mounts), GATE],
    }


def _from_annotation(variable: str, annotation: str) -> Object:
    return {
        "name": variable,
        "valueFrom": {"fieldRef": {"fieldPath": f"metadata.annotations['{annotation}']"}},
    }


def is_closed(pod: Pod) -> bool:
    """Whether the Pod has a gate that has not been opened."""
    return any(map(_is_gated, pod.containers)) and NEW_MEMBER not in pod.annotations


def opening(pod: Pod, new: Member, members: list[Member]) -> Patch:
    """Return the patch that lets the `new` member start."""
    passed = {NEW_MEMBER: new.id, MEMBERS: initial_cluster(members)}
    return [added("/metadata/annotations", pod.annotations | passed)]


def is_unused(pod: Pod) -> bool:
    """Whether the Pod can still do the utility Pod's work: its utility container has never ended."""
    is_over = end_of_utility_container(pod) or pod.has_ended or pod.is_terminating
    return is_closed(pod) and not is_over


def awaited_containers(pod: Pod, own: Pod) -> list[str]:
    """Return the containers that have yet to start, or to reach the gate. `own` is the member's own next pod."""
    is_init_container = CONTAINER not in pod.container_names
    containers = [] if is_init_container else pod.containers
    own_names = own.container_names
    awaited = [] if pod.container(CONTAINER).is_running else [CONTAINER]
    for container in containers:
        status = pod.container(container.name)
        if _is_gated(container):
            has_arrived = is_at_gate(status)
        elif container.name in own_names:  # it may need etcd to become ready, so a start is enough
            has_arrived = _has_run(status)
        else:
            has_arrived = container.name == CONTAINER or status.is_ready
        if not has_arrived:
            awaited.append(container.name)
    return awaited


def failed_containers(pod: Pod) -> list[str]:
    """Return the init containers that crash, and the containers that something other than the gate stops."""
    initial = {container.name for container in pod.init_containers}
    failed = []
    for status in pod.all_statuses:
        reason = status.waiting.reason
        crashes = status.name in initial and reason == "CrashLoopBackOff" and status.restarts > 1
        if crashes or (reason in START_FAILURES and not is_at_gate(status)):
            failed.append(status.name)
    return failed


def end_of_utility_container(pod: Pod) -> Termination:
    """Return how the utility container has last ended, as it does in an image without a shell; empty if it has not."""
    return pod.container(CONTAINER).last_termination


def containers_past_the_gate(pod: Pod) -> list[str]:
    """Return the containers that have run in spite of the gate, or whose gate a webhook has removed."""
    gated = [container for container in pod.all_containers if GATE_VARIABLE in container.env_values]
    return [
        container.name
        for container in gated
        if _has_run(pod.container(container.name)) or not _is_gated(container)
    ]


def _is_gated(container: Container) -> bool:
    return any(mount.sub_path_expression == PASSED_ID for mount in container.mounts)


def _has_run(status: ContainerStatus) -> bool:
    return status.has_previous_state or status.is_running or status.has_terminated
