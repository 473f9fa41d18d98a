"""Somebody else's kubectl in the middle. It goes straight to the API server, as a person's does."""

from lab.fixture.names import DISRUPTION_BUDGET, STATEFUL_SET
from lab.kube_client import ApiError, Json
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods import gated_pod
from replace_etcd.kubernetes.shapes.pod_template import read_pointer
from replace_etcd.models.phase import PAST_THE_REMOVAL, REJOINED, Phase
from tests.lab.explorer.actors import Actor
from tests.lab.explorer.run_log import DELETED_AFTERWARDS, DELETED_BEFORE_THE_BACKUP
from tests.support.faults.run_context import RECORD, RunContext
from tests.support.faults.schedule import Fault

DELETED = "deleted"
MARK = {"metadata": {"annotations": {"explorer/was-here": "yes"}}}


async def annotate(context: RunContext, fault: Fault) -> str:
    """A harmless change: only the resourceVersion moves, under somebody's hands."""
    own = context.place.namespace
    resource, name, namespace = {
        "statefulset": ("statefulsets", STATEFUL_SET, own),
        "node": ("nodes", context.place.node_of(context.replica), ""),
        "pdb": ("poddisruptionbudgets", DISRUPTION_BUDGET, own),
        "pod": ("pods", context.replica, own),
    }[fault.params["what"]]
    try:
        await context.kube.patch(resource, name, MARK, namespace)
    except ApiError as error:
        return _unless_gone(error)
    return "annotated"


async def delete_pod(context: RunContext, fault: Fault) -> str:
    """The failed replica's pod, as people do who hope that it helps."""
    return await _delete(context, "pods", context.replica)


async def delete_utility_pod(context: RunContext, fault: Fault) -> str:
    """Somebody tidies up. In place, the learner Pod does the utility Pod's work."""
    learner = await context.kube.find("pods", f"{context.replica}-learner", context.place.namespace)
    if learner and gated_pod.is_closed(Pod(learner)):
        return await _delete(context, "pods", learner["metadata"]["name"])
    return await _delete(context, "pods", f"etcd-utility-{context.replica.rpartition('-')[2]}")


async def delete_budget(context: RunContext, fault: Fault) -> str:
    """Somebody drains by hand, in the runbook's way."""
    record = await context.record()
    budget = await context.kube.find("poddisruptionbudgets", DISRUPTION_BUDGET, context.place.namespace)
    if budget is None:
        return "not there"
    as_read = {"preconditions": {"resourceVersion": budget["metadata"]["resourceVersion"]}}
    try:
        await context.kube.delete("poddisruptionbudgets", DISRUPTION_BUDGET, context.place.namespace, as_read)
    except ApiError as error:  # the judge has to know whether it was the restored one
        return await delete_budget(context, fault) if error.code == 409 else _unless_gone(error)
    if record is None or record.backup is None:
        return DELETED_BEFORE_THE_BACKUP
    restores = record.furthest in REJOINED or record.phase is Phase.ROLLING_BACK
    is_restored = restores and budget["spec"] == record.backup.manifest["spec"]
    return DELETED_AFTERWARDS if is_restored else DELETED


async def delete_record(context: RunContext, fault: Fault) -> str:
    """Somebody deletes what looks like a leftover."""
    return await _delete(context, "configmaps", RECORD)


async def uncordon(context: RunContext, fault: Fault) -> str:
    """Somebody wonders why the node is cordoned."""
    node = context.place.node_of(context.replica)
    await context.kube.patch("nodes", node, {"spec": {"unschedulable": None}})
    return "uncordoned"


async def revert_edit(context: RunContext, fault: Fault) -> str:
    """Flag and strategy, in one patch as they were, by somebody who keeps them in a repository."""
    record = await context.record()
    if record is None or record.target is None or record.furthest in PAST_THE_REMOVAL:
        return "too late"
    found = await context.kube.get("statefulsets", STATEFUL_SET, context.place.namespace)
    if record.target.in_place:
        try:
            await context.kube.patch(
                "pods", context.replica, {"metadata": {"finalizers": None}}, context.place.namespace
            )
        except ApiError as error:
            return _unless_gone(error)
        return "the finalizer is removed"
    flag = record.target.flag
    if read_pointer(found, flag.path) != flag.existing:
        return "nothing to revert"
    change: list[Json] = [
        {"op": "replace", "path": flag.path, "value": flag.original},
        {"op": "replace", "path": "/spec/updateStrategy", "value": record.target.update_strategy},
    ]
    await context.kube.patch("statefulsets", STATEFUL_SET, change, context.place.namespace)
    return "reverted"


async def _delete(context: RunContext, resource: str, name: str) -> str:
    try:
        await context.kube.delete(resource, name, context.place.namespace)
    except ApiError as error:
        return _unless_gone(error)
    return DELETED


def _unless_gone(error: ApiError) -> str:
    if error.code != 404:
        raise error
    return "not there"


ACTORS: dict[str, Actor] = {
    "kubectl-annotate": annotate,
    "kubectl-delete-pod": delete_pod,
    "kubectl-delete-utility-pod": delete_utility_pod,
    "kubectl-delete-pdb": delete_budget,
    "kubectl-delete-record": delete_record,
    "kubectl-uncordon": uncordon,
    "kubectl-revert-edit": revert_edit,
}
