"""The main job, on real etcd: every fault, replica, policy, shape and release line, and both ways with the budget.

tests/support/replacements/variants.py has the table. To run one replacement by hand, use `replace-etcd demo` with its
options.
"""

from pathlib import Path

import pytest

from tests.support.product import product_in_lab, replaced
from tests.support.replacements.variants import WITHOUT_LEARNERS, Variant, parameters
from tests.support.waiting import WITHOUT_A_QUORUM

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]


@pytest.mark.parametrize("variant", parameters())
async def test_a_failed_replica_is_replaced(tmp_path: Path, variant: Variant) -> None:
    async with product_in_lab(variant.lab, tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        for fault, request in variant.replacements.items():
            failed = await product.destroy(variant.replica, fault)
            run = await product.start(failed_replica=failed, require_snapshot=True, **request)
            result, report = await product.result(run), await product.judgement()

            assert result.outcome == "replaced", f"after {fault}: {result.reason}"
            replaced(result, report)
            assert (result.replica, report.etcd.startswith(variant.release)) == (failed, True)
            assert report.traffic.longest_gap_seconds < WITHOUT_A_QUORUM
            assert report.judgement.seconds_without_pdb == 0 or report.before.pdb_spec is None

            notes = {step.name: step.note for step in result.steps}
            assert list(notes).index("take_snapshot") < list(notes).index("remove_member")
            assert result.snapshot.total_keys > 0
            if report.etcd == WITHOUT_LEARNERS:
                assert notes["add_member"].endswith(", voter")
            else:
                assert notes["run_learner" if result.plan.target.in_place else "promote_member"].endswith(
                    "is a voter"
                )
