"""The forms that start a run, and what the pages say to the person who has to act."""

import asyncio
from datetime import UTC, datetime

import pytest

from replace_etcd.models.plan import Check
from replace_etcd.models.steps import PreflightResult
from replace_etcd.models.survey import SurveyResult
from replace_etcd.temporal import replacements
from tests.support.clients.api import standing, working
from tests.support.clients.site import DIAGNOSIS, script, signed_in, started
from tests.support.scripted.script import REFUSING
from tests.support.scripted.whole_node import etcd
from tests.support.waiting import until

__all__ = ["script"]
pytestmark = pytest.mark.tier("ci")
ENDED = {"running": False}
START, MOVE = "Start the replacement", "Plan the move to a new volume"
BOUND = "only node-2, which is not Ready, can use PersistentVolume pv"


async def test_start_takes_a_reason_and_an_incident_and_its_run_says_whose_answer_it_needs(
    client, api, script, user_cluster
):
    script.fail("add_member")
    async with working(client, script):
        plan = await started(api, user_cluster, ENDED, dry_run=True, incident="INC-1", reason="an alert")
        ann, bob = await signed_in(api, "ann"), await signed_in(api, "bob")
        hers, his = await ann.open(plan), await bob.open(plan)
        assert 'name="reason"' in hers.response.text
        assert 'name="incident"' in hers.response.text
        too_long = await ann.press(hers, START, reason="x" * 1001, incident="kept")
        assert (too_long.status, 'value="kept"' in too_long.response.text) == (422, True)

        path = (await ann.press(hers, START, reason=" the disk is gone ")).path
        page = await bob.sees(path, "Needs the approval of somebody with the role approve, other than ann.")
        assert page.text.index("Needs the approval") < page.text.index(DIAGNOSIS)
        request = script.inputs["preflight"]
        assert (request["reason"], request["incident"]) == ("the disk is gone", "INC-1")
        second = await bob.press(his, START, incident="INC-2")
        assert ("nothing was started" in second.text, second.links["Open that run"]) == (True, path)

        await bob.press(page, "Approve")
        held = await bob.sees(path, "Needs the answer of somebody with the role start or approve.")
        await bob.press(held, "Abandon")
        assert "Needs the" not in (await bob.sees(path, "Ended")).text


async def test_double_tap_makes_one_plan(client, api, script, user_cluster):
    script.answers["survey_etcd"] = found = SurveyResult(etcds=[etcd(user_cluster)], seen=1)
    async with working(client, script):
        ann = await signed_in(api, "ann")
        page = await ann.sees("/etcd-clusters", "Make a plan")
        taps = await asyncio.gather(*(ann.press(page, "Make a plan", incident="INC-3") for _ in range(2)))
        (path,) = {tap.path for tap in taps}
        assert "INC-3" in (await ann.sees(path, START)).text
        script.answers["survey_etcd"] = found.model_copy(update={"finished_at": datetime.now(UTC)})
        later = await ann.press(await ann.open("/etcd-clusters"), "Make a plan", incident="INC-3")
        assert later.path != path
        await ann.sees(later.path, START)


@pytest.mark.parametrize("how", ["planned", "aborted", "node deleted"])
async def test_member_that_is_bound_to_a_dead_node_is_offered_the_move(
    client, api, script, user_cluster, how
):
    script.plans(node_ready=False, node_lease="then", checks=[Check.warn("new volume", BOUND)])
    if how == "node deleted":
        checks = [Check.refuse("new volume", BOUND, "bring the node back")]
        script.answers["preflight"] = PreflightResult(plan=REFUSING.model_copy(update={"checks": checks}))
    async with working(client, script):
        ann = await signed_in(api, "ann")
        if how == "aborted":
            path = await started(api, user_cluster, {"waiting_for": "node"})
            script.requests_cancellation_of = client.get_workflow_handle(f"replace-etcd.{user_cluster}")
            await ann.press(await ann.open(path), "Abort")
        else:
            path = await started(api, user_cluster, ENDED, dry_run=True)
        page = await ann.sees(path, "Ended")
        assert page.offers == {MOVE}
        assert ("The run will wait until node-2 is Ready again" in page.text) == (how == "planned")
        await standing(api, path.rpartition("/")[2], **ENDED)

        script.plans(node_ready=False, node_lease="then", volume_to_leave="pv")
        waiting = await ann.sees((await ann.press(page, MOVE)).path, "waiting for approval")
        request = script.inputs["preflight"]
        assert [request[name] for name in ("new_volume", "only_if_failed", "require_approval")] == [True] * 3
        await ann.press(waiting, "Decline")
        assert (await ann.sees(waiting.path, "Ended")).offers == set()


async def test_no_move_is_offered_while_another_check_refuses(client, api, script, user_cluster):
    checks = [Check.warn("new volume", BOUND), *REFUSING.checks]
    script.answers["preflight"] = PreflightResult(plan=REFUSING.model_copy(update={"checks": checks}))
    async with working(client, script):
        path = await started(api, user_cluster, ENDED, dry_run=True)
    assert (await (await signed_in(api, "ann")).open(path)).offers == set()


async def test_health_page_names_a_worker_that_does_not_answer(client, apis, script):
    ann = await signed_in(apis.one(request_seconds=6), "ann")
    script.block("survey_etcd")
    async with working(client, script):
        await until(lambda: replacements.has_worker(client, script.queue))
        page = await ann.open("/etcd-clusters")
        script.release("survey_etcd")
    assert (page.status, f"worker {client.identity}" in page.text) == (503, True), page.text
