"""What the preflight reports about a real cluster, and that it changes nothing."""

from pathlib import Path

import pytest

from lab.options import LabOptions
from replace_etcd.kubernetes.cluster import NODE, PDB, POD, STATEFUL_SET
from replace_etcd.models.plan import Verdict
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.support.product import NAMESPACE, ProductHarness, product_in_lab

pytestmark = pytest.mark.timeout(600)


async def versions(product: ProductHarness) -> dict[str, str]:
    """The state of everything that a replacement could change, by resourceVersion or spec."""
    found = {}
    for kind in (STATEFUL_SET, PDB):
        for item in await product.cluster.find(kind, NAMESPACE):
            found[f"{kind.kind}/{item['metadata']['name']}"] = str(item["spec"])
    for item in await product.cluster.find(POD, NAMESPACE):
        found[item["metadata"]["name"]] = item["metadata"]["uid"]
    for item in await product.cluster.find(NODE):
        found[item["metadata"]["name"]] = f"{item['spec']} {item['metadata'].get('annotations')}"
    return found


async def refusal(product: ProductHarness, **fields: object) -> dict[str, str]:
    """The checks that refuse a request, with their evidence."""
    result: ReplacementResult = await product.result(await product.start(**fields))
    assert result.outcome is Outcome.REFUSED, result.outcome
    assert result.plan is not None
    assert all(check.remedy for check in result.plan.refusals)
    return {check.name: check.evidence for check in result.plan.refusals}


@pytest.mark.tier("all")
async def test_preflight_changes_nothing_and_refusals_name_their_evidence(tmp_path: Path) -> None:
    async with product_in_lab(LabOptions(), tmp_path) as product:
        before = await versions(product)
        assert list(await refusal(product)) == ["exactly one failed member"]
        assert "no-such-cluster" in (await refusal(product, user_cluster="no-such-cluster"))["StatefulSet"]
        await product.destroy("kube-etcd-1", "corrupt-wal")

        assert (
            "kube-etcd-2 answers"
            in (await refusal(product, failed_replica="kube-etcd-2"))["the named replica"]
        )
        assert "not on node-9" in (await refusal(product, node="node-9"))["node"]

        planned = await product.result(await product.start(dry_run=True))
        assert planned.outcome is Outcome.PLANNED
        assert planned.plan is not None
        assert planned.plan.target is not None
        assert planned.plan.target.replica == "kube-etcd-1"
        assert {check.verdict for check in planned.plan.checks} <= {Verdict.OK, Verdict.WARN}
        evicted = {pod.name for pod in planned.plan.drained if pod.evict}
        kept = {pod.name: pod.reason for pod in planned.plan.drained if not pod.evict}
        assert any(name.startswith("kube-apiserver-") for name in evicted)
        assert "DaemonSet pod" in kept.values()
        assert not any(name.startswith("kube-etcd-") for name in evicted)
        assert any("the eviction would be admitted" in check.evidence for check in planned.plan.checks)

        await product.lab.destroy("kube-etcd-2", "corrupt-db")  # wiped, it may rejoin under its old id
        assert "the quorum is lost" in (await refusal(product))["exactly one failed member"]
        after = await versions(product)
    assert after == before
