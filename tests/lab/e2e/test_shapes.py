"""Shapes of real admin clusters: each is either replaced and judged as usual, or refused with a remedy.

tests/support/replacements/variants.py combines the supported shapes of the StatefulSet. The refused shapes need only a
plan, and share one lab.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from lab.fixture.names import NODES, OTHER_NAMESPACE
from lab.kube_client import ApiError, KubeClient
from lab.nodes.tasks import cancelled
from lab.options import LabOptions
from replace_etcd.models.plan import Plan
from tests.support.activity_harness import ActivityHarness, activities_in_lab
from tests.support.kubernetes.other_objects import named, other_etcd, pod_on, refused, said_of, there_is
from tests.support.product import NAMESPACE, product_in_lab, replaced
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(600)
MARK = "replace-etcd/"
ETCD_PODS = {"matchLabels": {"app": "kube-etcd"}}


@pytest.mark.tier("all")
async def test_member_is_replaced_on_a_shared_node_under_a_controller_owned_pdb(tmp_path: Path) -> None:
    """Other user clusters, and a pod that nobody may evict, share the node; the budget has a controller of its own."""
    async with AsyncExitStack() as stack:
        product = await stack.enter_async_context(product_in_lab(LabOptions(), tmp_path))
        admin, harness = product.kube, ActivityHarness.in_lab(product.backend)
        alone = pod_on(NODES[1], "alone", terminationGracePeriodSeconds=1)
        alone["metadata"]["labels"] = {"app": "alone"}
        never = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "alone"}}}
        await stack.enter_async_context(other_etcd(harness, OTHER_NAMESPACE, ready=True))
        await stack.enter_async_context(other_etcd(harness, "default", ready=True))
        await stack.enter_async_context(there_is(harness, "pods", alone, OTHER_NAMESPACE))
        await admin.create("poddisruptionbudgets", named("never") | {"spec": never}, OTHER_NAMESPACE)
        await stack.enter_async_context(made_again(admin))
        before = await others(admin)
        await product.destroy()
        result = await product.result(await product.start(drain="replica"))
        report = await product.judgement()
        assert await others(admin) == before
        budget = await admin.get("poddisruptionbudgets", "kube-etcd-pdb", NAMESPACE)
        assert not [key for key in budget["metadata"].get("annotations") or {} if key.startswith(MARK)]
    replaced(result, report)
    assert result.plan is not None
    assert "ConfigMap operator manages it" in said_of(result.plan, "PodDisruptionBudget")[1]


async def others(admin: KubeClient) -> dict[str, Any]:
    """Return the identity and spec of every object of other user clusters that a replacement could touch."""
    found = {}
    for resource in ("pods", "statefulsets", "poddisruptionbudgets", "persistentvolumeclaims"):
        for namespace in (OTHER_NAMESPACE, "default"):
            for item in await admin.list(resource, namespace):
                metadata = item["metadata"]
                found[f"{resource}/{namespace}/{metadata['name']}"] = (metadata["uid"], item["spec"])
    return found


@asynccontextmanager
async def made_again(admin: KubeClient) -> AsyncIterator[None]:
    """Act as a controller that owns the PDB: recreate it if it is missing, and restore its spec if it differs."""
    operator = await admin.create("configmaps", named("operator"), NAMESPACE)
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "operator", "controller": True}
    owner["uid"] = operator["metadata"]["uid"]
    wanted = named("kube-etcd-pdb", ownerReferences=[owner])
    wanted["spec"] = {"minAvailable": 2, "selector": ETCD_PODS}
    await admin.delete("poddisruptionbudgets", "kube-etcd-pdb", NAMESPACE)

    async def reconcile() -> None:
        while True:
            with suppress(ApiError):
                found = await admin.find("poddisruptionbudgets", "kube-etcd-pdb", NAMESPACE)
                if found is None:
                    await admin.create("poddisruptionbudgets", wanted, NAMESPACE)
                elif found["spec"] != wanted["spec"]:
                    patch = [{"op": "replace", "path": "/spec", "value": wanted["spec"]}]
                    await admin.patch("poddisruptionbudgets", "kube-etcd-pdb", patch, NAMESPACE)
            await asyncio.sleep(0.1)

    task = asyncio.create_task(reconcile())
    try:
        await until(lambda: counted(admin))
        yield
    finally:
        await cancelled(task)


async def counted(admin: KubeClient) -> bool:
    """Whether the disruption controller has seen all pods healthy."""
    found = await admin.find("poddisruptionbudgets", "kube-etcd-pdb", NAMESPACE) or {"status": {}}
    return bool(found.get("status", {}).get("currentHealthy") == 3)


@pytest.mark.tier("all")
@pytest.mark.needs("kubernetes")
async def test_unsupported_shape_is_refused() -> None:
    """Several shapes at once, since a plan takes some seconds; each refusal disappears once its remedy is applied."""
    shapes = ("network-disks", "soft-anti-affinity", "on-delete")
    lab = LabOptions(shapes=shapes)
    async with activities_in_lab(lab) as harness:
        await harness.lab.destroy("kube-etcd-1", "corrupt-wal")
        own = (await harness.kube.get("pods", "kube-etcd-1", NAMESPACE))["spec"]["nodeName"]
        await a_pod_that_could_start_elsewhere(harness, own)
        await everything_at_once(harness, own)
        plan = await harness.plan()
        assert plan.target is not None, plan.refusals
        assert plan.target.update_strategy == {"type": "OnDelete"}
        await an_admission_that_refuses(harness)
        await a_flag_that_an_edit_does_not_reach(harness)


async def a_pod_that_could_start_elsewhere(harness: ActivityHarness, own: str) -> None:
    """The remedy is run unchanged and stays in effect for the rest of the test; and no Secret has such a name."""
    others = [node for node in NODES if node != own]
    plan = await harness.plan({"certificates_secret_prefix": "etcd-"})
    assert refused(plan) == {"start elsewhere", "certificates Secret"}
    said = said_of(plan, "start elsewhere")[1]
    assert f"could start on {', '.join(others)}; the pod's anti-affinity is only a preference" in said
    assert f"kubectl cordon {' '.join(others)}" in remedy(plan, "start elsewhere")
    assert "0 Secrets start with etcd-: none" in said_of(plan, "certificates Secret")[1]
    for node in others:
        await cordon(harness, node, to=True)


async def everything_at_once(harness: ActivityHarness, own: str) -> None:
    """Two budgets on the failed pod and on a neighbour, a pod alone, two Secrets, a cordon, a rollout."""
    neighbours = {"matchLabels": {"app": "kube-apiserver"}}  # one on each node, with a budget already
    alone = pod_on(own, "alone", terminationGracePeriodSeconds=1)
    async with AsyncExitStack() as stack:
        for name, selector in (("second", ETCD_PODS), ("third", neighbours)):
            budget = named(name) | {"spec": {"minAvailable": 0, "selector": selector}}
            await stack.enter_async_context(there_is(harness, "poddisruptionbudgets", budget, NAMESPACE))
        for name in ("etcd-one", "etcd-two"):
            await stack.enter_async_context(there_is(harness, "secrets", named(name), NAMESPACE))
        await stack.enter_async_context(there_is(harness, "pods", alone, OTHER_NAMESPACE))
        await stack.enter_async_context(a_rollout_under_way(harness))
        await cordon(harness, own, to=True)
        plan = await harness.plan({"certificates_secret_prefix": "etcd-"})
        assert (await harness.kube.get("nodes", own))["spec"]["unschedulable"] is True
        await cordon(harness, own, to=False)
    assert refused(plan) == {
        *("eviction under the budget", "drain", "certificates Secret", "no cordon", "no rollout")
    }
    assert "more than one PodDisruptionBudget" in said_of(plan, "eviction under the budget")[1]
    assert "delete one of the budgets" in remedy(plan, "eviction under the budget")
    assert "kube-apiserver-" in said_of(plan, "drain")[1].partition("more than one")[0]
    assert "alone: no controller would re-create it" in said_of(plan, "drain")[1]
    assert "--drain replica" in remedy(plan, "drain")
    assert "2 Secrets start with etcd-: etcd-one, etcd-two" in said_of(plan, "certificates Secret")[1]
    assert f"kubectl uncordon {own}" in remedy(plan, "no cordon")
    assert "kube-etcd-0, kube-etcd-1, kube-etcd-2" in said_of(plan, "no rollout")[1]


def remedy(plan: Plan, name: str) -> str:
    (check,) = [check for check in plan.refusals if check.name == name]
    return check.remedy


async def cordon(harness: ActivityHarness, node: str, *, to: bool) -> None:
    await harness.kube.patch("nodes", node, {"spec": {"unschedulable": to}})


async def an_admission_that_refuses(harness: ActivityHarness) -> None:
    """Admission rejects the Pod here for its name; a quota or a policy would reject it at the same point."""
    plan = await harness.plan({"utility_name_prefix": "Not_A_Name"})
    assert refused(plan) == {"admission of the utility Pod"}
    assert "metadata.name" in said_of(plan, "admission of the utility Pod")[1]


@asynccontextmanager
async def a_rollout_under_way(harness: ActivityHarness) -> AsyncIterator[None]:
    """Under `OnDelete` no pod moves, so that every pod is behind."""
    edit = {"spec": {"template": {"metadata": {"annotations": {"rolled": "out"}}}}}
    await harness.kube.patch("statefulsets", "kube-etcd", edit, NAMESPACE)
    await until(lambda: behind(harness))
    yield
    back = [{"op": "remove", "path": "/spec/template/metadata/annotations"}]
    await harness.kube.patch("statefulsets", "kube-etcd", back, NAMESPACE)
    await until(lambda: behind(harness, no=True))


async def behind(harness: ActivityHarness, *, no: bool = False) -> bool:
    status = (await harness.kube.get("statefulsets", "kube-etcd", NAMESPACE))["status"]
    pods = await harness.kube.list("pods", NAMESPACE)
    revisions = {
        pod["metadata"]["labels"]["controller-revision-hash"]
        for pod in pods
        if pod["metadata"]["name"].startswith("kube-etcd-")
    }
    return (revisions != {status["updateRevision"]}) is not no


async def a_flag_that_an_edit_does_not_reach(harness: ActivityHarness) -> None:
    """Nothing is edited where it would not be seen by etcd: the new member would start with `new`."""
    found = await harness.kube.get("statefulsets", "kube-etcd", NAMESPACE)
    args: list[str] = found["spec"]["template"]["spec"]["containers"][0]["args"]
    without = [word for word in args if "initial-cluster-state" not in word]
    twice = ["--initial-cluster-state=existing", *args]
    for words, expected in (
        ([*args, "--config-file=/etc/etcd/etcd.yaml"], "etcd ignores flags"),
        ([*without, "--initial-cluster-state=$(STATE)"], "neither new nor existing"),
        (without, "neither in args or command nor as ETCD_INITIAL_CLUSTER_STATE"),
        (twice, "in 2 places"),
    ):
        path = "/spec/template/spec/containers/0/args"
        await harness.kube.patch(
            "statefulsets", "kube-etcd", [{"op": "replace", "path": path, "value": words}], NAMESPACE
        )
        plan = await harness.plan()
        assert refused(plan) == {"flag --initial-cluster-state"}
        assert expected in said_of(plan, "flag --initial-cluster-state")[1]
        assert "OnDelete" in remedy(plan, "flag --initial-cluster-state")
