"""What people leave in a StatefulSet: probes and a partition, each through a whole replacement."""

from pathlib import Path

import pytest

from lab.kube_client import KubeClient
from lab.observe import is_ready
from lab.options import LabOptions
from tests.support.kubernetes.other_objects import said_of
from tests.support.product import NAMESPACE, nothing_lost, product_in_lab
from tests.support.recoveries.repairs import strategy_of
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(600)
STRATEGIC = "application/strategic-merge-patch+json"


@pytest.mark.tier("all")
async def test_a_member_that_is_ready_only_in_sync_is_found_by_the_others(tmp_path: Path) -> None:
    """The Service hides the member until it is in sync, but the leader sends the snapshot to its DNS name."""
    probe = {"httpGet": {"path": "/health", "port": 2381}, "periodSeconds": 1}
    async with (
        product_in_lab(LabOptions(kubernetes="simulated", shapes=("on-delete",)), tmp_path) as product,
        KubeClient.from_kubeconfig(product.lab.kubeconfig) as admin,
    ):
        container = {"name": "kube-etcd", "readinessProbe": probe}
        body = {"spec": {"template": {"spec": {"containers": [container]}}}}
        await admin.patch("statefulsets", "kube-etcd", body, NAMESPACE, content_type=STRATEGIC)
        await admin.patch("services", "kube-etcd", {"spec": {"publishNotReadyAddresses": None}}, NAMESPACE)
        before = await admin.get("services", "kube-etcd", NAMESPACE)
        await product.destroy("kube-etcd-1", "corrupt-wal")
        result = await product.result(await product.start())
        report = await product.judgement()
        after = await admin.get("services", "kube-etcd", NAMESPACE)
    assert (result.outcome, result.left) == ("replaced", []), result.reason
    nothing_lost(report)
    assert result.plan is not None
    assert "the Service will publish all pods" in said_of(result.plan, "names of new pods")[1]
    assert after["spec"] == before["spec"]
    assert not after["metadata"].get("annotations")


@pytest.mark.tier("all")
async def test_leftover_partition_is_kept_and_restarts_no_survivor(tmp_path: Path) -> None:
    """The rollout never ends: only the last pod has the new template, and the replaced pod gets it, too."""
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}
    template = {"metadata": {"annotations": {"tried": "on the last pod first"}}}
    async with (
        product_in_lab(LabOptions(), tmp_path) as product,
        KubeClient.from_kubeconfig(product.lab.kubeconfig) as admin,
    ):

        async def pods() -> dict[str, tuple[str, bool, bool]]:
            found = [await admin.find("pods", f"kube-etcd-{ordinal}", NAMESPACE) for ordinal in range(3)]
            return {
                pod["metadata"]["name"]: (
                    pod["metadata"]["uid"],
                    "annotations" in pod["metadata"],
                    is_ready(pod),
                )
                for pod in found
                if pod is not None
            }

        async def last_pod_is_new() -> bool:
            return (await pods()).get("kube-etcd-2", ("", False, False))[1:] == (True, True)

        body = {"spec": {"updateStrategy": strategy, "template": template}}
        await admin.patch("statefulsets", "kube-etcd", body, NAMESPACE)
        await until(last_pod_is_new)
        before = await pods()
        await product.destroy("kube-etcd-1", "corrupt-wal")
        result = await product.result(await product.start())
        found = await admin.get("statefulsets", "kube-etcd", NAMESPACE)
        after = await pods()
    assert (result.outcome, result.left) == ("replaced", []), result.reason
    assert strategy_of(found) == strategy
    assert {name for name in before if before[name] != after[name]} == {"kube-etcd-1"}
    assert after["kube-etcd-1"][1:] == (True, True)
    assert result.plan is not None
    assert "partition: 2 keeps kube-etcd-0, kube-etcd-1" in said_of(result.plan, "no rollout")[1]
