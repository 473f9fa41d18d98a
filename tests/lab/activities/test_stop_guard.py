"""The steps of a recovery that stop a voter, each with a cordon, a taint and the loss of another member."""

import pytest

from activities.recovery import departed
from lab.fixture.names import REPLICAS, node_of
from lab.options import LabOptions
from replace_etcd.membership import stop_guard
from replace_etcd.models.errors import NoProgress
from replace_etcd.models.phase import Phase
from tests.lab.activities.recovery_steps import RecoverySteps
from tests.support.product import NAMESPACE, product_in_lab
from tests.support.recoveries.members_left import leave
from tests.support.recoveries.root_password import WITHOUT_LIVENESS, ChartWithPassword
from tests.support.replacements.obstacles import cordoned, frozen, keeps_running, start_of, tainted
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("all"), pytest.mark.needs("namespaces"), pytest.mark.timeout(900)]
FIRST, ADDED, LAST = REPLICAS


@pytest.fixture(autouse=True)
def no_patience(monkeypatch):
    monkeypatch.setattr(stop_guard, "OBSTACLE_SECONDS", 0)
    monkeypatch.setattr(departed, "READY_SECONDS", 0)
    monkeypatch.setattr(stop_guard, "OTHERS_SECONDS", 0)


async def test_neither_the_hand_over_nor_its_rollback_stops_a_voter_that_is_needed_or_could_not_start(
    tmp_path,
):
    async with product_in_lab(LabOptions(kubernetes="simulated"), tmp_path) as product:
        await product.lab.start_traffic()
        await leave(product, FIRST, ADDED)
        steps = RecoverySteps(product)
        await steps.begin()
        await steps.run("examine_departed_data")
        steps.phase = Phase.ADDING_MEMBERS
        for name in ("stop_departed_pods", "add_learner", "start_learner", "promote_learner"):
            await steps.run(name)
        for obstacle, words in (
            (cordoned(product, node_of(ADDED)), "is cordoned"),
            (tainted(product, node_of(ADDED)), "maintenance"),
            (frozen(product, LAST), f"{LAST} does not answer"),
        ):
            async with obstacle, keeps_running(product, f"{ADDED}-learner", writes_to=FIRST):
                with pytest.raises(NoProgress, match=words):
                    await steps.run("hand_over_added_member")
                left = await steps.run("release_departed_pods", fence={"phase": Phase.ROLLING_BACK})
                assert (left.is_incomplete, words in left.left[0]) == (True, True)
        assert not (await steps.run("release_departed_pods")).is_incomplete
        assert await product.kube.find("pods", f"{ADDED}-learner", NAMESPACE) is None
        assert (await product.lab.stop_traffic()).acknowledged > 0


@pytest.mark.parametrize("step", ["restart_with_password", "stop_members"])
async def test_a_change_of_the_password_stops_no_voter_that_is_needed(tmp_path, monkeypatch, step):
    """etcd stops inside its pod, which neither a cordon nor a taint keeps from starting again."""
    async with product_in_lab(LabOptions(kubernetes="simulated", shape="bitnami"), tmp_path) as product:
        chart = ChartWithPassword(product)
        await chart.fill()
        await chart.edit(WITHOUT_LIVENESS)
        await (chart.lose_password() if step == "stop_members" else chart.change_secret())
        steps = RecoverySteps(product)
        await steps.begin()
        await steps.run("examine_password")
        steps.phase = Phase.STOPPING
        change = steps.target.password_change
        (stopped, *_) = change.stopped or change.restarted
        lost, other = (pod for pod in chart.pods if pod != stopped)
        if step == "stop_members":
            steps.target = steps.target.model_copy(update={"keeps_pods": True})
        else:
            await steps.run("set_root_password")

        async with frozen(product, lost), keeps_running(product, stopped, writes_to=other):
            if step == "stop_members":
                with pytest.raises(NoProgress, match=f"{lost} does not answer"):
                    await steps.run(step)
            else:
                assert f"{lost} does not answer" in (await steps.run(step)).left[0]

        monkeypatch.setattr(stop_guard, "OTHERS_SECONDS", 200)
        before = await start_of(product, stopped)
        node = (await product.kube.get("pods", stopped, NAMESPACE))["spec"]["nodeName"]
        async with cordoned(product, node), tainted(product, node):
            await steps.run(step)
            await steps.run("start_members", fence={"phase": Phase.ROLLING_BACK})
            await until(chart.all_serve, within=240)
        assert await start_of(product, stopped) != before
