"""The gate that keeps the learner Pod's etcd from starting until the new member is added; no I/O.

Each container that mounts the data has one more mount, whose path comes from an annotation. While the Pod lacks that
annotation, the kubelet pulls the image and resolves the variables, but cannot create the container. So the gate needs
no shell in etcd's image and no knowledge of its entrypoint, and a mesh's proxy runs meanwhile. One patch opens the
gate, and passes the member list and the new member's ID.
"""

from replace_etcd.cluster import Object, Patch
from replace_etcd.kubernetes.edits.patches import added, annotations_of
from replace_etcd.kubernetes.placement.resources import has_ended
from replace_etcd.kubernetes.pods.learner_pod import initial_cluster
from replace_etcd.kubernetes.pods.new_pod import all_containers, names_of
from replace_etcd.kubernetes.pods.trial_pod import START_FAILURES
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, statuses_of
from replace_etcd.models.plan import Member

NEW_MEMBER = "replace-etcd/new-member"
MEMBERS = "replace-etcd/members"
GATE_VARIABLE = "REPLACE_ETCD_NEW_MEMBER"
MEMBERS_VARIABLE = "REPLACE_ETCD_MEMBERS"
PASSED_ID = f"$({GATE_VARIABLE})"
PASSED_MEMBERS = f"$({MEMBERS_VARIABLE})"
"""The kubelet expands these two in a gated container's command line and variables."""
SCRATCH_VOLUME = "replace-etcd-snapshot"
GATE = {"name": SCRATCH_VOLUME, "mountPath": "/replace-etcd-gate", "subPathExpr": PASSED_ID}


def behind_gate(container: Object) -> Object:
    """Return the fields that put the container behind the gate. The kubelet tries every other mount first."""
    passed = [_from_annotation(GATE_VARIABLE, NEW_MEMBER), _from_annotation(MEMBERS_VARIABLE, MEMBERS)]
    return {
        "env": [*passed, *(container.get("env") or [])],
        "volumeMounts": [*(container.get("volumeMounts") or []), GATE],
    }


def _from_annotation(variable: str, annotation: str) -> Object:
    return {
        "name": variable,
        "valueFrom": {"fieldRef": {"fieldPath": f"metadata.annotations['{annotation}']"}},
    }


def is_closed(pod: Object) -> bool:
    """Whether the Pod has a gate that has not been opened."""
    return any(map(_is_gated, pod["spec"]["containers"])) and NEW_MEMBER not in annotations_of(pod)


def opening(pod: Object, new: Member, members: list[Member]) -> Patch:
    """Return the patch that lets the `new` member start."""
    passed = {NEW_MEMBER: new.id, MEMBERS: initial_cluster(members)}
    return [added("/metadata/annotations", annotations_of(pod) | passed)]


def is_unused(pod: Object) -> bool:
    """Whether the Pod can still do the utility Pod's work: its utility container has never ended."""
    is_over = end_of_utility_container(pod) or has_ended(pod) or "deletionTimestamp" in pod["metadata"]
    return is_closed(pod) and not is_over


def awaited_containers(pod: Object, own: Object) -> list[str]:
    """Return the containers that have yet to get as far as they can before the removal; `own` has the template."""
    statuses = statuses_of(pod)
    is_init_container = CONTAINER not in names_of(pod["spec"]["containers"])
    containers = [] if is_init_container else pod["spec"]["containers"]
    of_template = names_of(own["spec"]["containers"])
    awaited = [] if "running" in statuses.get(CONTAINER, {}).get("state", {}) else [CONTAINER]
    for container in containers:
        status = statuses.get(container["name"], {})
        if _is_gated(container):
            has_arrived = _is_at_gate(status)
        elif container["name"] in of_template:  # such a sidecar may need etcd, to be ready or even to run
            has_arrived = _has_run(status)
        else:
            has_arrived = container["name"] == CONTAINER or bool(status.get("ready"))
        if not has_arrived:
            awaited.append(container["name"])
    return awaited


def failed_containers(pod: Object) -> list[str]:
    """Return the init containers that crash, and the containers that something other than the gate stops."""
    initial = names_of(pod["spec"].get("initContainers") or [])
    failed = []
    for name, status in statuses_of(pod).items():
        reason = (status.get("state", {}).get("waiting") or {}).get("reason")
        crashes = name in initial and reason == "CrashLoopBackOff" and status["restartCount"] > 1
        if crashes or (reason in START_FAILURES and not _is_at_gate(status)):
            failed.append(name)
    return failed


def end_of_utility_container(pod: Object) -> Object:
    """Return how the utility container has last ended, as it does in an image without a shell; empty if it has not."""
    status = statuses_of(pod).get(CONTAINER, {})
    ended: Object = status.get("state", {}).get("terminated") or status.get("lastState", {}).get("terminated")
    return ended or {}


def containers_past_the_gate(pod: Object) -> list[str]:
    """Return the containers that have run in spite of the gate, or whose gate a webhook has removed."""
    statuses = statuses_of(pod)
    gated = [each for each in all_containers(pod["spec"]) if GATE_VARIABLE in names_of(each.get("env") or [])]
    return [each["name"] for each in gated if _has_run(statuses.get(each["name"], {})) or not _is_gated(each)]


def _is_gated(container: Object) -> bool:
    return any(mount.get("subPathExpr") == PASSED_ID for mount in container.get("volumeMounts") or [])


def _is_at_gate(status: Object) -> bool:
    """The kubelet says "missing value for" the variable."""
    return GATE_VARIABLE in (status.get("state", {}).get("waiting") or {}).get("message", "")


def _has_run(status: Object) -> bool:
    return bool(status.get("lastState") or status.get("state", {}).keys() & {"running", "terminated"})
