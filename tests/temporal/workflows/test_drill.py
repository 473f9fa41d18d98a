"""`DrillEtcd` completes only if the drill has passed, so that a Schedule and the Web UI show every other outcome."""

import pytest
from temporalio.client import WorkflowExecutionStatus

from replace_etcd.models.drill import Drilled, DrilledMember, DrillRequest
from replace_etcd.models.plan import Check
from replace_etcd.temporal import drills
from tests.support.scripted.script import PLAN

MEMBER = DrilledMember(replica="kube-etcd-1", plan=PLAN)
OBSTACLE = Check.refuse("utility image", "it cannot be pulled", "copy it")


async def end_of_drill(scripted):
    run = await drills.start(scripted.client, DrillRequest(user_cluster="user-cluster-1"), scripted.queue)
    result = await drills.result_of(run)
    return result, (await run.describe()).status


async def test_a_drill_without_obstacle_passes(scripted, script):
    script.answers["drill"] = Drilled(members=[MEMBER], not_tried=["the wipe"])
    result, status = await end_of_drill(scripted)
    assert (result.outcome, status) == ("passed", WorkflowExecutionStatus.COMPLETED)
    assert (result.reason, result.not_tried) == ("the drill has passed for kube-etcd-1", ["the wipe"])


@pytest.mark.parametrize(
    ("drilled", "outcome", "reason"),
    [
        (Drilled(members=[MEMBER], obstacles=[OBSTACLE]), "failed", "1 obstacle: utility image"),
        (Drilled(interruption="a replacement is unfinished"), "interrupted", "a replacement is unfinished"),
    ],
    ids=["obstacle", "interruption"],
)
async def test_a_drill_that_has_not_passed_fails_with_its_result(scripted, script, drilled, outcome, reason):
    script.answers["drill"] = drilled
    result, status = await end_of_drill(scripted)
    assert (result.outcome, status) == (outcome, WorkflowExecutionStatus.FAILED)
    assert reason in result.reason


async def test_an_error_of_the_step_is_an_obstacle(scripted, script):
    script.fail("drill")
    result, _ = await end_of_drill(scripted)
    assert result.outcome == "failed"
    assert "drill went wrong" in result.obstacles[0].evidence
