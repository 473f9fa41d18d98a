"""A drain evicts no worker of replace-etcd, whichever worker runs the step."""

from dataclasses import replace

import pytest

from activities.replacement.node import NodeActivities
from replace_etcd.kubernetes.edits.drain import pods_on
from replace_etcd.kubernetes.objects import Object
from replace_etcd.models.plan import Verdict
from replace_etcd.models.request import DrainMode, ReplacementRequest
from replace_etcd.models.steps import DrainInput
from replace_etcd.replacement.preflight.attempt import PreflightAttempt
from replace_etcd.replacement.preflight.old_pod import examine_drain
from replace_etcd.settings import Settings
from tests.support.activity_harness import ActivityHarness
from tests.support.lab.kubelet import Kubelet
from tests.support.lab.scratch_namespace import ScratchNamespace, is_going, pod_spec

pytestmark = pytest.mark.tier("ci")


async def of_deployment(scratch: ScratchNamespace, name: str, revision: str) -> Object:
    """Return the metadata of a pod of a Deployment's ReplicaSet."""
    labels = {"pod-template-hash": revision, "app": name}
    template = {"metadata": {"labels": labels}, "spec": pod_spec()}
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
    made = await scratch.create("replicasets", {"metadata": {"name": f"{name}-{revision}"}, "spec": spec})
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "controller": True}
    owner |= {key: made["metadata"][key] for key in ("name", "uid")}
    return {"labels": labels, "ownerReferences": [owner]}


@pytest.mark.parametrize("same", ["deployment", "service account", "label"])
async def test_other_worker_on_the_node_is_named_and_not_evicted(
    harness: ActivityHarness, scratch: ScratchNamespace, same: str
) -> None:
    own, node = scratch.unique("worker"), harness.target.node
    first, second, account = {}, {}, {"serviceAccountName": "ops"} if same == "service account" else {}
    if same == "deployment":
        first, second = [await of_deployment(scratch, "ops", revision) for revision in ("old", "new")]
    elif same == "label":
        second = {"labels": {"app": "replace-etcd-worker"}}
    for name, metadata, where in ((own, first, "elsewhere"), ("second", second, node)):
        spec = pod_spec(nodeName=where, **account)
        await scratch.create("pods", {"metadata": {"name": name, **metadata}, "spec": spec})
    await scratch.pod("web", nodeName=node)
    tools = replace(harness.tools, settings=Settings(own_pod=own))

    request = ReplacementRequest(user_cluster=scratch.namespace, drain=DrainMode.NODE, force_drain=True)
    _, (check,) = await examine_drain(PreflightAttempt(tools, request), await pods_on(tools, node), set())
    assert (check.verdict, check.evidence) == (
        Verdict.REFUSE,
        f"{scratch.namespace}/second is the pod of another worker",
    )

    await harness.claim()
    input = harness.input(DrainInput, delete_emptydir_data=True, force=True, skip_uids=[])
    async with Kubelet(scratch.client, scratch.namespace):
        assert (await harness.run(NodeActivities(tools).drain_node, input)).note == "evicted: web"
    assert not is_going(await scratch.get("pods", "second"))
