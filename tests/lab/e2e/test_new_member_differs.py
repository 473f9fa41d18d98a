"""A new member whose data differs from the survivors' is reported, and the remedy works."""

import asyncio

import pytest

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.models.phase import Phase
from tests.support.backends.lab import newer_etcd
from tests.support.faults.proxy import Held, Rule, on
from tests.support.kubernetes.readiness import is_ready
from tests.support.lab.kubectl import Kubectl, KubectlError
from tests.support.product import FAILED, NAMESPACE, WITHIN, product_behind_proxy, replaced, until
from tests.support.recoveries.recovery import change_value
from tests.support.remedies.commands import carries_out, commands_in
from tests.support.replacements.stale_attempts import arrived
from tests.support.scripted.holds import asked

pytestmark = pytest.mark.timeout(600)


async def is_accepted(kubectl, removal):
    """For 5 s after the start of a member, etcd removes none."""
    try:
        await kubectl(*removal)
    except KubectlError as error:
        if "unhealthy cluster" not in str(error):
            raise
        return False
    return True


@carries_out("activities.replacement.verification.remedy_to_remove")
@pytest.mark.tier("ci")
@pytest.mark.needs("namespaces", "kubectl", "etcd-3.5")
async def test_run_holds_and_replaces_the_member_again_after_its_removal(tmp_path):
    async with product_behind_proxy(tmp_path, newer_etcd(kubernetes="simulated")) as product:
        assert (await product.etcdctl(FAILED, "put", "damaged", "as-written")).exit_code == 0
        last_change = Held()
        restores_budget = on(method="PATCH", path="poddisruptionbudgets", nth=2)
        product.set_proxy_rules(Rule(restores_budget, last_change, times=None))
        await product.destroy()
        handle = await product.start()
        await arrived(last_change)
        await until(lambda: change_value(product, FAILED))
        (damaged,) = (member.id for member in await product.members() if member.name == FAILED)
        last_change.release()

        question = await asyncio.wait_for(asked(handle), WITHIN)
        assert question.phase is Phase.HELD
        assert f"{FAILED} serves other data than the survivors, which agree" in question.reason
        (removal,) = commands_in(question.reason)
        await until(lambda: is_accepted(Kubectl(product.lab.kubeconfig, "", tmp_path), removal))
        await product.cluster.wait_for(POD, FAILED, NAMESPACE, lambda pod: not is_ready(pod), seconds=WITHIN)
        await handle.execute_update("resolve", {"choice": "retry", "by": "test"})

        result = await product.result(handle)
        assert "as-written" in (await product.etcdctl(FAILED, "get", "damaged", "--consistency=s")).stdout
        assert result.new_member_id != damaged
        replaced(result, await product.judgement())
