"""A member answers no probe during a hash, so a large database with an impatient liveness probe is not hashed."""

import pytest

from lab.fixture.names import NAMESPACE, REPLICAS, STATEFUL_SET
from lab.observe import is_ready
from lab.options import LabOptions
from replace_etcd.cluster import POD
from replace_etcd.cluster import STATEFUL_SET as KIND
from replace_etcd.models.plan import Verdict
from tests.support.faults.proxy import command_of
from tests.support.product import product_behind_proxy, until

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces"), pytest.mark.timeout(1200)]
PROBE = {
    "exec": {"command": ["etcdctl", "endpoint", "health"]},
    "initialDelaySeconds": 86400,
    "failureThreshold": 1,
}


async def test_member_is_replaced_without_any_hash_and_the_plan_says_so(tmp_path):
    options = LabOptions(kubernetes="simulated", database_size="300MB")
    async with product_behind_proxy(tmp_path, options) as product:
        path = "/spec/template/spec/containers/0/livenessProbe"
        await product.cluster.patch(
            KIND, STATEFUL_SET, NAMESPACE, [{"op": "add", "path": path, "value": PROBE}]
        )

        async def all_have_the_probe():
            pods = [await product.cluster.get(POD, name, NAMESPACE) for name in REPLICAS]
            return all(
                pod and "livenessProbe" in pod["spec"]["containers"][0] and is_ready(pod) for pod in pods
            )

        await until(all_have_the_probe)
        await product.destroy()
        commands = []
        product.proxy.watchers.append(lambda call: commands.append(" ".join(command_of(call))))
        result = await product.result(await product.start())
    assert result.outcome == "replaced", result.reason
    (check,) = [each for each in result.plan.checks if each.name == "hashkv"]
    assert (check.verdict, "livenessProbe of kube-etcd-0" in check.evidence) == (Verdict.WARN, True)
    (verification,) = [step for step in result.steps if step.name == "verify_replacement"]
    assert "the data was not compared" in verification.note
    assert any("member remove" in each for each in commands)
    assert [each for each in commands if "hashkv" in each] == []
