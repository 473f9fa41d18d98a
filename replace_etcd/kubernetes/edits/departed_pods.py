"""The patches with which a recovery keeps a pod stopped, and lets it start as a learner; no I/O.

A deleted pod with a finalizer loses its containers but keeps its name, so the StatefulSet cannot create it again until
the finalizer is removed. That needs neither a cordon nor a change of the number of replicas.

Start scripts must not run in a learner's pod. Some run `member update`, after which etcd 3.5.1 lists the learner as a
voter and never promotes it. Others start etcd and stop it again, which would stop the quorum of two voters. The edited
command skips the scripts only while the data has `LEARNER_FILE`, so every other start is the template's own.
"""

from replace_etcd.cluster import Object, Patch
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.shapes.known_shapes import RUN_ETCD, usual_start
from replace_etcd.kubernetes.shapes.pod_template import container_index
from replace_etcd.models.recovery import Addition
from replace_etcd.models.variants import ON_DELETE

FINALIZER = "replace-etcd/keep-stopped"
LEARNER_FILE = "member/replace-etcd-learner"
_WRAPPER = [
    "bash",
    "-c",
    f'[ -e "$ETCD_DATA_DIR/{LEARNER_FILE}" ] || exec "$@"; [ ! -x {RUN_ETCD} ] || exec {RUN_ETCD};'
    " unset ETCD_ROOT_PASSWORD; exec etcd",
    "bash",
]


def with_finalizer(pod: Object | None) -> Patch:
    """Return the patch that keeps the pod after its deletion. Kubernetes refuses that once the pod terminates."""
    if pod is None or has_finalizer(pod) or "deletionTimestamp" in pod["metadata"]:
        return []
    return [added("/metadata/finalizers", [*_finalizers(pod), FINALIZER])]


def without_finalizer(pod: Object | None) -> Patch:
    """Return the patch that lets a stopped pod go."""
    if pod is None or not has_finalizer(pod):
        return []
    return [added("/metadata/finalizers", [each for each in _finalizers(pod) if each != FINALIZER])]


def has_finalizer(pod: Object) -> bool:
    """Whether a recovery keeps the pod."""
    return FINALIZER in _finalizers(pod)


def is_kept_stopped(pod: Object | None) -> bool:
    """Whether only the finalizer keeps the pod. The kubelet sets the grace period to 0 when the containers are gone."""
    return pod is not None and has_finalizer(pod) and pod["metadata"].get("deletionGracePeriodSeconds") == 0


def on_delete(stateful_set: Object | None) -> Patch:
    """Return the patch after which no change of the template restarts a pod."""
    is_done = stateful_set is None or stateful_set["spec"]["updateStrategy"] == ON_DELETE
    return [] if is_done else [added("/spec/updateStrategy", ON_DELETE)]


def skipping_scripts(stateful_set: Object | None, container: str) -> Patch:
    """Return the patch after which a new pod skips the start scripts if it has a learner's data."""
    if stateful_set is None or skips_scripts(stateful_set["spec"]["template"], container):
        return on_delete(stateful_set)
    path, found = _container(stateful_set["spec"]["template"], container)
    start = usual_start(found)
    command = start[: len(start) - len(found.get("args") or [])]  # Kubernetes appends the args
    return [*on_delete(stateful_set), added(f"{path}/command", [*_WRAPPER, *command])]


def running_scripts(stateful_set: Object | None, container: str, addition: Addition) -> Patch:
    """Return the patch that undoes `skipping_scripts`, except for the update strategy."""
    if stateful_set is None or not skips_scripts(stateful_set["spec"]["template"], container):
        return []
    path = f"{_container(stateful_set['spec']['template'], container)[0]}/command"
    return [added(path, addition.command) if addition.command else {"op": "remove", "path": path}]


def as_unedited(pod: Object | None, container: str, addition: Addition) -> Patch:
    """Return the patch that gives a pod with the edited command the unedited revision, so that no rollout is due."""
    if pod is None or not skips_scripts(pod, container):
        return []
    is_done = pod["metadata"]["labels"].get("controller-revision-hash") == addition.revision
    return [] if is_done else [added("/metadata/labels/controller-revision-hash", addition.revision)]


def skips_scripts(pod: Object, container: str) -> bool:
    """Whether a pod, or a pod template, has the edited command."""
    return bool((_container(pod, container)[1].get("command") or [])[: len(_WRAPPER)] == _WRAPPER)


def _container(pod: Object, name: str) -> tuple[str, Object]:
    index = container_index(pod["spec"], name)
    return f"/spec/template/spec/containers/{index}", pod["spec"]["containers"][index]


def _finalizers(pod: Object) -> list[str]:
    return pod["metadata"].get("finalizers") or []
