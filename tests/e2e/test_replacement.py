"""The main job, on real etcd: every fault, replica and policy, both ways with the budget, both control planes.

One in every run, some in CI, and all in `make test-full` (variants.py). One by hand: `replace-etcd demo` with
`--kubernetes` and the like.
"""

from pathlib import Path

import pytest

from lab.binaries import distributed_etcd_folder, etcd_assets
from lab.options import LabOptions
from tests.support.product import product_in_lab, replaced
from tests.support.variants import Variant, parameters
from tests.support.waiting import WITHOUT_A_QUORUM


@pytest.mark.parametrize("variant", parameters())
async def test_a_failed_replica_is_replaced(tmp_path: Path, variant: Variant) -> None:
    async with product_in_lab(variant.lab, tmp_path) as product:
        failed = await product.destroy(variant.replica, variant.fault)
        result = await product.result(await product.start(failed_replica=failed, **variant.request))
        report = await product.judgement()
    replaced(result, report)
    assert result.replica == failed
    assert report.traffic.longest_gap_seconds < WITHOUT_A_QUORUM
    if variant.budget == "keep":
        assert report.judgement.seconds_without_pdb == 0


@pytest.mark.parametrize(
    "line",
    [
        pytest.param("3.4", marks=[pytest.mark.tier("ci"), pytest.mark.needs("etcd-3.4")]),
        pytest.param("3.5", marks=[pytest.mark.tier("all"), pytest.mark.needs("etcd-3.5")]),
        pytest.param("3.6", marks=[pytest.mark.tier("all"), pytest.mark.needs("etcd-3.6")]),
        pytest.param("3.7", marks=[pytest.mark.tier("all"), pytest.mark.needs("etcd-3.7")]),
    ],
)
async def test_replacement_works_on_every_etcd_release_line(tmp_path: Path, line: str) -> None:
    """The member joins as a learner, and a snapshot is taken: the tools differ between release lines."""
    etcd = next(folder for folder in etcd_assets() if folder.name.startswith(f"{line}."))
    kept = tmp_path / "snapshots"
    kept.mkdir()
    lab = LabOptions.model_validate({"etcd": etcd})
    async with product_in_lab(lab, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(kept)) as product:
        await product.destroy()
        result = await product.result(await product.start(require_snapshot=True))
        report = await product.judgement()
    replaced(result, report)
    assert report.etcd == etcd.name
    assert result.snapshot is not None
    assert result.snapshot.total_keys > 0
    promoted = next(step for step in result.steps if step.name == "promote_member")
    assert promoted.note.endswith("is a voter")


@pytest.mark.tier("ci")
async def test_the_new_member_of_etcd_3_5_1_joins_as_a_voter(tmp_path: Path) -> None:
    """Where ETCD_ASSETS is set, the other tests run a release whose new member joins as a learner."""
    async with product_in_lab(LabOptions(etcd=distributed_etcd_folder()), tmp_path) as product:
        await product.destroy()
        result = await product.result(await product.start())
        report = await product.judgement()
    replaced(result, report)
    assert report.etcd == "3.5.1"
    added = next(step for step in result.steps if step.name == "add_member")
    assert added.note.endswith(", voter")
