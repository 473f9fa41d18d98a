"""Creates the pods that a StatefulSet wants, but holds back.

With `OrderedReady`, the controller does nothing for a pod while a pod with a lower ordinal is missing, terminating or
not Ready. A healthy member that loses its pod then stays away, which may cost the quorum that the lower pod needs to
become Ready. A pod that is created here has the name, claims, labels and owner that the controller would give it, so
the controller treats that pod as its own.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from replace_etcd.cluster import CLAIM, POD, STATEFUL_SET, Kind, Object
from replace_etcd.errors import Conflict, Forbidden, Invalid, PreconditionFailed
from replace_etcd.kubernetes.edits.patches import ChangePermit, annotations_of, guarded_delete
from replace_etcd.kubernetes.ordinals import first_ordinal, is_below_partition, ordinal_of
from replace_etcd.kubernetes.placement.resources import has_ended
from replace_etcd.kubernetes.placement.storage import claims_of
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.kubernetes.pods.member_pods import pod_names
from replace_etcd.kubernetes.pods.new_pod import ADMITTED_SCC, REQUIRED_SCC, new_pod
from replace_etcd.kubernetes.shapes.disaster_recovery import turned_off
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.failure import Failure
from replace_etcd.toolbox import Toolbox

REVISION = Kind("apps/v1", "controllerrevisions", "ControllerRevision")


@dataclass(frozen=True)
class Creation:
    """The pods that were created, and why others that are held back were not."""

    created: list[str] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)

    def __str__(self) -> str:
        created = [f"created pod {name}, which the StatefulSet held back" for name in self.created]
        return str(Failure.of(*created, *self.failures))


def held_back(stateful_set: Object, pods: Mapping[str, Object]) -> dict[str, str]:
    """Return each pod that the StatefulSet wants and does not create, with the pod that the controller waits for."""
    is_ordered = stateful_set["spec"].get("podManagementPolicy") != "Parallel"
    if not is_ordered or "deletionTimestamp" in stateful_set["metadata"]:
        return {}
    waiting = {}
    awaited = ""
    for name in pod_names(stateful_set):
        pod = pods.get(name)
        if awaited and (pod is None or _needs_successor(pod)):
            waiting[name] = awaited
        if not awaited and not is_ready(pod):
            awaited = name
    return waiting


async def create_held_back_pods(
    tools: Toolbox,
    permit: ChangePermit,
    namespace: str,
    stateful_set: str,
    *,
    among: Collection[str],
    revisions: Mapping[str, str],
    overlooked: Collection[str] = (),
) -> Creation:
    """Create those of the pods `among` that are held back. Idempotent: a name exists only once.

    `revisions` has the revision that each pod ran, so that a changed template reaches no member while another member
    is down. A pod without an entry gets the revision that the controller would choose.

    The `overlooked` pods are created even if no other pod holds them back: the controller is not told when a pod that
    it does not own frees a name, and may retry only after minutes.
    """
    # The pods are read first: a scale-down or a deletion that has removed a pod then shows in the StatefulSet.
    pods = {pod["metadata"]["name"]: pod for pod in await tools.cluster.find(POD, namespace)}
    if all(name in pods and not _needs_successor(pods[name]) for name in among):
        return Creation()
    found = await tools.cluster.get(STATEFUL_SET, stateful_set, namespace)
    if found is None:
        return Creation()
    creation = Creation()
    wanted = [] if "deletionTimestamp" in found["metadata"] else pod_names(found)
    free = [name for name in wanted if name in overlooked and name not in pods]
    for name in dict.fromkeys([*free, *held_back(found, pods)]):
        if name not in among:
            continue
        try:
            pod = _with_scc_of_members(
                await next_pod(tools, found, name, revisions.get(name, "")), found, pods
            )
            await must_have_claims(tools, pod)
            if await _create(tools, permit, turned_off(pod), ended=pods.get(name)):
                creation.created.append(name)
        except (Forbidden, Invalid, PreconditionFailed) as error:
            creation.failures.append(
                error.failure.prefixed(f"pod {name} is held back, and cannot be created")
            )
    return creation


async def without_owner(tools: Toolbox, namespace: str, names: Collection[str]) -> list[str]:
    """Return those of the pods that have no owner: a StatefulSet that was created again adopts no held pod."""
    pods = [await tools.cluster.get(POD, name, namespace) for name in names]
    return [pod["metadata"]["name"] for pod in pods if pod and not pod["metadata"].get("ownerReferences")]


async def next_pod(tools: Toolbox, stateful_set: Object, name: str, revision: str = "") -> Object:
    """Return a replica's next pod: from `revision` if that can be read, and otherwise as the controller would."""
    if revision:
        with suppress(Forbidden, PreconditionFailed):
            return await _pod_of_revision(tools, stateful_set, name, revision)
    return await _pod_of_revision(tools, stateful_set, name, _revision_by_controller(stateful_set, name))


async def must_have_claims(tools: Toolbox, pod: Object) -> None:
    """Raise `PreconditionFailed` unless the pod's claims last. None is created: a voter must not start without data."""
    for name in claims_of(pod):
        claim = await tools.cluster.get(CLAIM, name, pod["metadata"]["namespace"])
        if claim is None:
            raise PreconditionFailed(f"claim {name} does not exist")
        if "deletionTimestamp" in claim["metadata"]:
            raise PreconditionFailed(f"claim {name} is being deleted")


def _needs_successor(pod: Object) -> bool:
    """Whether the pod has ended, as after an eviction by the kubelet, and the controller has yet to delete it."""
    return has_ended(pod) and "deletionTimestamp" not in pod["metadata"]


def _revision_by_controller(stateful_set: Object, name: str) -> str:
    """`newVersionedStatefulSetPod` in kubernetes/pkg/controller/statefulset."""
    strategy = stateful_set["spec"]["updateStrategy"]
    status = stateful_set.get("status") or {}
    if strategy.get("rollingUpdate") is not None:
        is_current = is_below_partition(name, stateful_set, strategy)
    else:
        position = ordinal_of(name) - first_ordinal(stateful_set)
        is_current = strategy["type"] == "RollingUpdate" and position < status.get("currentReplicas", 0)
    return str(status.get("currentRevision" if is_current else "updateRevision", ""))


async def _pod_of_revision(tools: Toolbox, stateful_set: Object, name: str, revision: str) -> Object:
    metadata = stateful_set["metadata"]
    status = stateful_set.get("status") or {}
    is_observed = status.get("observedGeneration", 0) >= metadata["generation"]
    if not revision or (is_observed and revision == status.get("updateRevision")):
        return new_pod(stateful_set, name)
    found = await tools.cluster.get(REVISION, revision, metadata["namespace"])
    if found is None:
        raise PreconditionFailed(f"ControllerRevision {revision} does not exist")
    spec = stateful_set["spec"] | {"template": found["data"]["spec"]["template"]}
    return new_pod(stateful_set | {"spec": spec, "status": {"updateRevision": revision}}, name)


def _with_scc_of_members(pod: Object, stateful_set: Object, pods: Mapping[str, Object]) -> Object:
    """OpenShift also tries the security context constraints of a pod's creator, which may give it another user."""
    members = [pods[name] for name in pod_names(stateful_set) if name in pods]
    admitted = next(filter(None, (annotations_of(each).get(ADMITTED_SCC) for each in members)), None)
    if admitted is None:
        return pod
    annotations = {REQUIRED_SCC: admitted} | annotations_of(pod)
    return pod | {"metadata": pod["metadata"] | {"annotations": annotations}}


async def _create(tools: Toolbox, permit: ChangePermit, pod: Object, *, ended: Object | None) -> bool:
    """Create the pod in place of one that has `ended`; False if the name is taken, as by the controller."""
    if ended:
        with suppress(Conflict):  # the name belongs to another pod by now
            await guarded_delete(tools, permit, POD, ended)
    try:
        await lifecycle.create(tools, permit, pod, waits_for_quota=False)
    except Conflict:
        return False
    return True
