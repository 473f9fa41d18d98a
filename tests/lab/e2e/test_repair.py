"""A repair on real etcd, under a writer: being wrong is harmless, and so are a healer and an obstacle."""

import pytest

from lab.fixture.names import NAMESPACE, REPLICAS, STATEFUL_SET, node_of
from lab.options import LabOptions
from replace_etcd.cluster import FIELD_MANAGER
from tests.support.product import product_behind_proxy, product_in_lab, until
from tests.support.recoveries.recovery import approve, next_question, read, recover, start_recovery
from tests.support.recoveries.repairs import FIRST, LAST, QUOTA, ROLLING, SECOND, Troubles
from tests.support.remedies.diagnosing import diagnosed_when, has_problem, is_healthy
from tests.support.replacements.obstacles import cordoned, frozen, keeps_running, start_of, tainted

pytestmark = [pytest.mark.needs("namespaces", "kubernetes"), pytest.mark.timeout(900)]
OPTIONS = LabOptions(kubernetes="real", pod_management="Parallel")


async def full_of_live_data(product):
    troubles = Troubles(product)
    await troubles.lower_quota()
    await troubles.fill("/registry/events/$i", 100_000)
    await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_problem("database_full"))
    return troubles


@pytest.mark.tier("ci")
async def test_a_reverted_change_stops_no_further_member_and_holds(tmp_path):
    async with product_behind_proxy(tmp_path, OPTIONS, REPLACE_ETCD_SNAPSHOT_DIR=str(tmp_path)) as product:
        troubles = await full_of_live_data(product)
        applied, content = (await product.stateful_set())["spec"], await read(product, FIRST)
        starts = {pod: await start_of(product, pod) for pod in (SECOND, LAST)}
        handle = await start_recovery(product)
        await next_question(product, handle)
        await approve(handle, STATEFUL_SET)

        async def is_stopping_the_first():
            assert not (await product.progress(handle)).outcome
            return FIRST not in await troubles.running()

        await until(is_stopping_the_first)
        await product.kube.patch(
            "statefulsets", STATEFUL_SET, [{"op": "replace", "path": "/spec", "value": applied}], NAMESPACE
        )
        held = await next_question(product, handle, "approval")
        assert (held.waiting_for, "has reverted" in held.reason) == ("resolve", True), held
        assert {pod: await start_of(product, pod) for pod in starts} == starts

        await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
        result = await product.result(handle)
        assert (result.outcome, result.left, result.etcd.healthy) == ("recovered", [], 3), result.reason
        assert result.snapshot.size > QUOTA / 2
        found = await product.stateful_set()
        assert f"--quota-backend-bytes={2 * QUOTA}" in (await troubles.container())["args"]
        assert (found["spec"]["updateStrategy"], await troubles.notes()) == (ROLLING, {})
        assert FIELD_MANAGER not in [each["manager"] for each in found["metadata"]["managedFields"]]
        assert (await read(product, LAST), await troubles.has_alarm()) == (content, False)


@pytest.mark.tier("ci")
async def test_a_change_with_which_a_member_does_not_start_is_taken_back(tmp_path):
    """The script accepts no other quota, which no plan can know."""
    async with product_in_lab(OPTIONS, tmp_path) as product:
        troubles = Troubles(product)
        check = f'case "$*" in *={QUOTA}*) exec "$@" ;; esac; echo "the quota is fixed" >&2; exit 1'
        await troubles.lower_quota(
            command=["sh", "-c", check, "sh", *(await troubles.container())["command"]]
        )
        await troubles.fill("/registry/events/$i", 100_000)
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_problem("database_full"))
        before = (await product.stateful_set())["spec"]
        starts = {pod: await start_of(product, pod) for pod in (SECOND, LAST)}

        result = await recover(product, STATEFUL_SET)
        assert (result.outcome, f"{FIRST} has not come back" in result.reason) == ("rolled_back", True), (
            result.reason
        )
        assert "the quota is fixed" in result.reason
        assert ((await product.stateful_set())["spec"], await troubles.notes()) == (before, {})
        assert {pod: await start_of(product, pod) for pod in starts} == starts
        assert all([await read(product, pod) for pod in REPLICAS])


@pytest.mark.tier("all")
async def test_no_member_is_restarted_that_is_needed_or_could_not_start(tmp_path):
    async with product_behind_proxy(tmp_path, OPTIONS) as product:
        troubles = Troubles(product)
        await product.lab.start_traffic()
        await troubles.halt_rollout(SECOND)
        for obstacle, words in (
            (cordoned(product, node_of(SECOND)), "is cordoned"),
            (tainted(product, node_of(SECOND)), "maintenance"),
            (frozen(product, LAST), f"{LAST} does not answer"),
        ):
            await diagnosed_when(product.lab.kubeconfig, NAMESPACE, is_healthy)
            handle = await start_recovery(product)
            await next_question(product, handle)
            async with obstacle, keeps_running(product, SECOND, writes_to=FIRST):
                await approve(handle, STATEFUL_SET)
                result = await product.result(handle)
            assert (result.outcome, words in result.reason) == ("rolled_back", True), result.reason
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, is_healthy)
        assert (await recover(product, STATEFUL_SET)).outcome == "recovered"
        assert ((await product.stateful_set())["spec"]["updateStrategy"], await troubles.notes()) == (
            ROLLING,
            {},
        )
        assert (await product.judgement()).judgement.lost_writes == 0
