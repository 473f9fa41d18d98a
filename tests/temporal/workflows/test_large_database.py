"""The old data of a large etcd is deleted only after a complete comparison, whose finding is in the result."""

import pytest

from replace_etcd.models import changed
from replace_etcd.models.kept_data import KeptDirectory
from replace_etcd.models.result import EtcdNow, Outcome
from replace_etcd.models.steps import DataCompared, LeftInPlace, MembersSeen, PreflightResult, UtilityPodReady
from tests.support.scripted.script import PLAN, TARGET, VOTERS

KEPT = KeptDirectory(pod="kube-etcd-1", path=".replace-etcd-old-b1")


def large(scripted, compared, *, in_place):
    plan = changed(PLAN, target=changed(TARGET, in_place=in_place), for_steps={"database_bytes": 10**9})
    scripted.script.answers |= {
        "preflight": PreflightResult(plan=plan),
        "create_utility_pod": UtilityPodReady(uid="1", sets_aside=True),
        "create_learner_pod": UtilityPodReady(uid="1", sets_aside=True),
        "clean_data_directory": LeftInPlace(kept=[KEPT]),
        "verify_replacement": MembersSeen(members=VOTERS, etcd=EtcdNow(voters=3, healthy=3)),
        "compare_members": compared,
        "delete_old_data": LeftInPlace(no_longer_kept=[KEPT]),
    }
    scripted.script.block("look_after_etcd")
    return scripted.script


@pytest.mark.parametrize("in_place", [False, True])
async def test_equal_members_let_the_run_delete_the_old_data(scripted, in_place):
    script = large(scripted, DataCompared(is_equal=True), in_place=in_place)
    result = await scripted.run()
    assert (result.outcome, result.kept, result.etcd.data) == (Outcome.REPLACED, [], "")
    assert script.inputs["clean_data_directory"]["sets_aside"]
    last = ["verify_replacement", "compare_members", "delete_old_data", "delete_replacement_record"]
    assert script.calls[-4:] == last


@pytest.mark.parametrize("in_place", [False, True])
async def test_a_difference_keeps_the_old_data_and_fails_the_run(scripted, in_place):
    script = large(scripted, DataCompared(difference="a key differs"), in_place=in_place)
    _, result = await scripted.failure(await scripted.start())
    assert (result.outcome, result.kept) == (Outcome.LEFT_INCOMPLETE, [KEPT])
    assert script.calls[-2:] == ["compare_members", "delete_replacement_record"]
    assert f"a key differs; the old data stays in {KEPT.source}" in result.reason
    assert result.situation.state == "3 of 3 voters serve, but their data is different"
    assert "healthy" not in result.situation.members.values()
    assert result.situation.remedy[0].action.startswith("find out which survivor has the right data")


async def test_an_unfinished_comparison_keeps_the_old_data_and_claims_no_health(scripted):
    script = large(scripted, DataCompared(why_incomplete="time is up"), in_place=True)
    result = await scripted.run()
    assert (result.outcome, result.kept, "delete_old_data" in script.calls) == (
        Outcome.REPLACED,
        [KEPT],
        False,
    )
    assert f"time is up; the old data stays in {KEPT.source}" in result.reason
    assert result.situation.state == "3 of 3 voters serve, but their data is not compared"
    assert result.situation.remedy[0].commands == ["replace-etcd diagnose --user-cluster user-cluster-1"]


async def test_the_result_names_a_copy_of_the_old_data(scripted):
    scripted.script.answers["create_utility_pod"] = UtilityPodReady(uid="1", copy_of_old_data="host:/copy")
    assert "a copy of the old data is in host:/copy" in (await scripted.run()).situation.stays
