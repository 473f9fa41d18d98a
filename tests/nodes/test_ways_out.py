"""The remedies of the diagnosis are pasted as they are printed, and the member comes back with its data."""

import pytest

from lab.fixture.names import NAMESPACE
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from tests.nodes import causes, failures
from tests.nodes.situation import Played, Situation, broken_promises, produce
from tests.support.backends.real_nodes import FAILED, eventually
from tests.support.other_objects import named
from tests.support.records import record
from tests.support.way_out import carries_out, carry_out

pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.needs("real nodes"),
    pytest.mark.asyncio(loop_scope="module"),
]

REPAIRED = [
    Situation("out-of-memory", failures.out_of_memory),
    Situation("killed-by-a-probe", failures.killed_by_a_probe),
    Situation("cut-off-from-its-peers", causes.cut_off_from_its_peers),
]


async def plan_of(product):
    return (await product.result(await product.start(dry_run=True))).plan


async def until_nothing_is_to_be_replaced(product, situation, before):
    async def is_healthy():
        return (await plan_of(product)).is_needless

    await eventually(is_healthy, "a plan that finds every member healthy")
    await product.lab.stop_traffic()
    assert broken_promises(situation, Played("", "refused"), before, await product.lab.evidence()) == []


@carries_out("diagnosis.remedies.way_out_of", "diagnosis.remedies._after_edit")
@pytest.mark.parametrize("situation", REPAIRED, ids=lambda each: each.name)
async def test_the_commands_of_the_diagnosis_bring_the_member_back(product, situation):
    await produce(product, situation)
    before = await product.lab.evidence()
    await carry_out(await plan_of(product), "cause of the failure", product.lab.kubeconfig, product.directory)
    await until_nothing_is_to_be_replaced(product, situation, before)


@carries_out("preflight.members.failed_member._nothing_to_replace")
async def test_the_record_of_an_interrupted_run_is_closed_once_the_member_has_recovered(product):
    situation = Situation("recovers", failures.damaged("hang"))
    await produce(product, situation)
    target = (await plan_of(product)).target
    left = record(
        Phase.PROTECTING, target=target, member_id=target.member_id, backup=None, outcome=Outcome.INTERRUPTED
    )
    await product.kube.create(
        "configmaps", named("kube-etcd-replacement") | {"data": left.to_data()}, NAMESPACE
    )
    await product.lab.signal_member(FAILED, "cont")
    await eventually(
        lambda: product.backend.etcdctl("get", "key", "--write-out=json", member=FAILED),
        "the member to recover",
    )
    before = await product.lab.evidence()
    address = product.temporal.address
    check, kubeconfig = "exactly one failed member", product.lab.kubeconfig
    await carry_out(await plan_of(product), check, kubeconfig, product.directory, TEMPORAL_ADDRESS=address)
    await until_nothing_is_to_be_replaced(product, situation, before)
