"""A recovery on real etcd, in which the answer to every change is lost once, and every step is repeated.

The release is 3.5.1, which cannot raise the revision; the other recoveries run on newer releases.
"""

import pytest

from lab.binaries import distributed_etcd_folder
from lab.options import LabOptions
from tests.support.backends.lab import lab_backend
from tests.support.product import NAMESPACE, running_product
from tests.support.recoveries.recovery import recover, workloads
from tests.support.remedies.commands import check_of
from tests.support.replacements.repetition import repeating_worker

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces"), pytest.mark.timeout(900)]


async def test_every_change_and_every_step_can_be_repeated(tmp_path):
    options = LabOptions(etcd=distributed_etcd_folder(), kubernetes="simulated")
    async with running_product(lab_backend(options), tmp_path) as product:
        before = await workloads(product)
        await product.lab.start_traffic()
        assert (await product.etcdctl("kube-etcd-2", "put", "before", "yes")).exit_code == 0
        await product.lab.destroy("kube-etcd-0", "corrupt-db")
        await product.lab.destroy("kube-etcd-1", "corrupt-wal")
        async with repeating_worker(product) as lost:
            result = await recover(product, "kube-etcd")
        assert result.outcome == "recovered", result.reason
        report = await product.judgement()
        assert [member.healthy for member in report.members] == [True] * 3
        assert (report.judgement.lost_writes <= 1, report.judgement.unread_members) == (True, [])
        assert await workloads(product, NAMESPACE) == before
    assert "cannot raise the revision" in check_of(result.plan, "revision").evidence
    assert min(step.attempts for step in result.steps) > 1
    assert {"stop_clients", "stop_members", "switch_data", "start_members"} <= {key[0] for key in lost}
