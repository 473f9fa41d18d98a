"""The guard beside the steps in place, and how a run ends if the etcd is deleted."""

import pytest

from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import Deletion, PreflightResult
from tests.support.scripted.holds import asked
from tests.support.scripted.script import BESIDE_THE_STEPS, PLAN, TARGET

pytestmark = pytest.mark.tier("ci")

WHY = "namespace user-cluster-1 is being deleted"
LET_GO = "let_go_of_deleted_etcd"


@pytest.fixture
def deleted(scripted):
    """The guard reports the deletion when it is released."""
    script = scripted.script
    plan = PLAN.model_copy(update={"target": TARGET.model_copy(update={"in_place": True})})
    script.answers["preflight"] = PreflightResult(plan=plan)
    script.answers[BESIDE_THE_STEPS] = Deletion(why=WHY)
    script.answers[LET_GO] = Deletion(why=WHY, note="released kube-etcd-1")
    script.block(BESIDE_THE_STEPS)
    return scripted


@pytest.mark.parametrize(
    ("step", "outcome"),
    [
        ("take_snapshot", Outcome.ROLLED_BACK),
        ("remove_member", Outcome.LEFT_INCOMPLETE),
        ("run_learner", Outcome.LEFT_INCOMPLETE),
    ],
)
async def test_deletion_interrupts_the_step_and_only_lets_go(deleted, step, outcome):
    begun = deleted.script.block(step)
    handle = await deleted.start()
    await begun.wait()
    deleted.script.release(BESIDE_THE_STEPS)
    _, result = await deleted.failure(handle)
    assert (result.outcome, result.reason) == (outcome, f"{WHY}; released kube-etcd-1")
    assert deleted.script.calls[-2:] == [step, LET_GO]
    assert (result.steps[-1].name, result.steps[-1].error) == (step, WHY)


async def test_deletion_ends_a_rollback_that_cannot_finish(deleted):
    deleted.script.fail("take_snapshot")
    begun = deleted.script.block("release_failed_pod")
    handle = await deleted.start()
    await begun.wait()
    deleted.script.release(BESIDE_THE_STEPS)
    assert (await deleted.failure(handle))[1].outcome is Outcome.ROLLED_BACK
    assert deleted.script.calls[-2:] == ["release_failed_pod", LET_GO]


async def test_deletion_ends_a_hold_and_names_take_over_if_the_pod_cannot_be_released(deleted):
    deleted.script.fail("run_learner")
    deleted.script.fail(LET_GO)
    deleted.script.block(
        "stand_guard"
    )  # the test server rejects the cancel of an activity that has just ended
    handle = await deleted.start()
    await asked(handle)
    deleted.script.release(BESIDE_THE_STEPS)
    _, result = await deleted.failure(handle)
    assert result.outcome is Outcome.LEFT_INCOMPLETE
    assert result.situation.remedy[0].commands == ["replace-etcd take-over user-cluster-1 --reason deleted"]
    assert "close_replacement_record" not in deleted.script.calls
