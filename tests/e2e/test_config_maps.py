"""A flag in a ConfigMap is edited in a copy, which is deleted once no pod can start with it."""

from pathlib import Path

import pytest

from lab.fixture.shapes import CONFIG_MAP as OPTIONS
from lab.options import LabOptions
from replace_etcd.cluster import CONFIG_MAP, PDB, POD, Object
from replace_etcd.kubernetes.shapes.config_maps import names_in
from replace_etcd.models.result import Outcome
from tests.support.afterwards import BLOCKING
from tests.support.product import NAMESPACE, ProductHarness, as_before, nothing_lost, product_in_lab, replaced

LAB = LabOptions(shapes=("options-in-config-map",))


async def config_maps(product: ProductHarness) -> dict[str, Object]:
    return {
        each["metadata"]["name"]: each["data"] for each in await product.cluster.find(CONFIG_MAP, NAMESPACE)
    }


async def started_with(product: ProductHarness) -> set[str]:
    """The ConfigMaps that etcd's pods name."""
    pods = [await product.cluster.get(POD, f"kube-etcd-{ordinal}", NAMESPACE) for ordinal in range(3)]
    return {name for pod in pods if pod for name in names_in(pod["spec"], "kube-etcd")}


@pytest.mark.tier("all")
async def test_everything_is_rolled_back_before_the_removal(tmp_path: Path) -> None:
    async with product_in_lab(LAB, tmp_path) as product:
        before = await config_maps(product)
        await product.cluster.create(PDB, BLOCKING, "user-cluster-2")
        await product.destroy()
        result = await product.result(await product.start(limits={"drain": "PT8S"}))
        after, names = await config_maps(product), await started_with(product)
        report = await product.judgement()
    assert result.outcome is Outcome.ROLLED_BACK, result.reason
    assert (after, names) == (before, {OPTIONS})
    nothing_lost(report)
    as_before(report)


@pytest.mark.tier("all")
async def test_next_worker_recreates_a_deleted_copy_before_the_new_member_starts(tmp_path: Path) -> None:
    """Without the copy, the pod would wait forever."""
    async with product_in_lab(LAB, tmp_path) as product:
        before = await config_maps(product)
        await product.destroy()
        handle = await product.start()
        await product.reach(handle, "add_member")
        await product.worker.kill()
        (copy,) = set(await config_maps(product)) - {OPTIONS, "kube-etcd-replacement"}
        found = await product.cluster.get(CONFIG_MAP, copy, NAMESPACE)
        assert found is not None
        await product.cluster.delete(CONFIG_MAP, copy, NAMESPACE, uid=found["metadata"]["uid"])
        await product.worker.start()
        result = await product.result(handle)
        after, names = await config_maps(product), await started_with(product)
        report = await product.judgement()
    replaced(result, report)
    assert (after, names) == (before, {OPTIONS})
