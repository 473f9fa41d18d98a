"""Rollbacks: after a step has failed without a retry, and after somebody has stopped the replacement."""

import asyncio
import json

import pytest
from temporalio.client import WorkflowExecutionStatus, WorkflowFailureError
from temporalio.exceptions import ApplicationError, CancelledError

from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import GENERATION, EarlierChanges, RemovalSettled
from tests.support.scripted.order_of_steps import (
    BUDGET,
    FLAG,
    JOIN,
    MAKE_ROOM,
    POD,
    RECORD,
    RESTED,
    RESTORE,
    ROLL_BACK_ORDER,
    UNCORDON,
    UTILITY,
)
from tests.support.scripted.script import TARGET
from tests.support.scripted_worker import ScriptedWorker
from tests.support.suite.tiers import some_of

RECALL = "recall_what_was_begun"
UNDONE_AFTER = {
    "claim_replacement_record": [RECORD],
    "take_node": [UNCORDON, RECORD],
    "back_up_pod_disruption_budget": [UNCORDON, RECORD],
    "join_existing_on_delete": [BUDGET, FLAG, POD, UNCORDON, RECORD],
    "cordon_node": [BUDGET, FLAG, POD, UNCORDON, RECORD],
}
INTERRUPTED = (
    *("take_node", "create_utility_pod"),
    *("evict_failed_pod", "drain_node", "take_snapshot"),
)


def undone_after(step: str) -> list[str]:
    return UNDONE_AFTER.get(step, list(ROLL_BACK_ORDER))


@pytest.mark.parametrize(
    "failing", some_of(MAKE_ROOM[1:], "claim_replacement_record", "join_existing_on_delete", "take_snapshot")
)
async def test_failure_before_the_removal_rolls_back_every_change(
    scripted: ScriptedWorker, failing: str
) -> None:
    scripted.script.fail(failing)
    error, result = await scripted.failure(await scripted.start())
    before = MAKE_ROOM[: MAKE_ROOM.index(failing) + 1]
    assert scripted.script.calls == before + undone_after(failing)
    assert (error.type, result.outcome) == ("RolledBack", Outcome.ROLLED_BACK)
    assert f"{failing} went wrong" in error.message
    assert result.restored == undone_after(failing)


async def summaries_of(handle):
    events = (await handle.fetch_history()).events
    scheduled = {e.activity_task_scheduled_event_attributes.activity_type.name: e for e in events}
    return {name: json.loads(event.user_metadata.summary.data) for name, event in scheduled.items() if name}


async def test_history_and_audit_name_the_step_that_a_compensation_undoes(scripted: ScriptedWorker) -> None:
    scripted.script.fail("drain_node")
    handle = await scripted.start()
    _, result = await scripted.failure(handle)
    undoes = {
        BUDGET: ["protect_survivors"],
        FLAG: ["join_existing_on_delete"],
        POD: ["join_existing_on_delete"],
        UTILITY: ["create_utility_pod"],
        UNCORDON: ["cordon_node"],
        RECORD: ["claim_replacement_record"],
    }
    assert {step.name: step.undoes for step in result.steps if step.undoes} == undoes
    audited = [event.data for event in scripted.script.events if "undoes" in event.data]
    assert {step["name"]: step["undoes"] for step in audited} == undoes
    marked = {name: text for name, text in (await summaries_of(handle)).items() if "compensation" in text}
    assert marked == {step["name"]: step["summary"] for step in audited}
    assert marked[BUDGET] == f"compensation of protect_survivors: restore PodDisruptionBudget {TARGET.pdb}"


async def test_no_step_of_a_success_is_marked_as_a_compensation(scripted: ScriptedWorker) -> None:
    handle = await scripted.start()
    assert not any(step.undoes for step in (await handle.result()).steps)
    summaries = await summaries_of(handle)
    assert BUDGET in summaries
    assert not any("compensation" in text for text in summaries.values())


@pytest.mark.parametrize("failing", ["preflight", "drain_node"])
async def test_expected_outcome_has_no_stack_trace(scripted: ScriptedWorker, failing: str) -> None:
    scripted.script.fail(failing)
    handle = await scripted.start()
    error, _ = await scripted.failure(handle)
    assert (error.failure.stack_trace, error.cause) == ("", None)


async def test_a_removal_that_may_have_been_sent_keeps_existing(scripted: ScriptedWorker) -> None:
    scripted.script.fail("remove_member", "OutcomeUnknown")
    error, result = await scripted.failure(await scripted.start())
    assert (error.type, result.outcome) == ("LeftIncomplete", Outcome.LEFT_INCOMPLETE)
    assert FLAG not in scripted.script.calls
    rested = [step for step in RESTED if step != UNCORDON]  # the member may still be listed
    assert scripted.script.calls[-6:] == ["settle_removal", *rested]
    assert "existing" in result.reason
    sent, next_one = (scripted.script.inputs[name]["fence"] for name in ("remove_member", "settle_removal"))
    assert (sent["unsettled"], next_one["unsettled"]) == ([], [sent[GENERATION]])


async def test_removal_that_is_not_in_the_record_is_rolled_back(scripted: ScriptedWorker) -> None:
    scripted.script.fail("remove_member", "CommandFailed")
    scripted.script.answers["settle_removal"] = RemovalSettled(may_be_sent=False)
    error, _ = await scripted.failure(await scripted.start())
    assert error.type == "RolledBack"
    assert scripted.script.calls[-6:] == list(ROLL_BACK_ORDER)


@pytest.mark.parametrize("failing", ["take_node", "cordon_node"])
async def test_reset_run_runs_all_compensations_with_the_target_of_the_record(
    scripted: ScriptedWorker, failing: str
) -> None:
    """The reset may have dropped steps from the history, so the fence refuses the run's first compensation."""
    moved = TARGET.model_copy(update={"node": "node-3"})
    scripted.script.answers[RECALL] = EarlierChanges(
        target=moved, can_roll_back=True, furthest=Phase.DRAINING
    )
    scripted.script.fail(failing)
    known = undone_after(failing)
    scripted.script.fail(known[0], "MoreToPutBack")
    error, _ = await scripted.failure(await scripted.start())
    assert error.type == "RolledBack"
    before = MAKE_ROOM[: MAKE_ROOM.index(failing) + 1]
    assert scripted.script.calls == [*before, known[0], RECALL, *ROLL_BACK_ORDER]
    inputs = scripted.script.inputs
    assert not inputs[failing]["fence"]["every_way_back"]
    for name in ROLL_BACK_ORDER:
        assert (inputs[name]["fence"]["every_way_back"], inputs[name]["pins"]["node"]) == (True, "node-3")


@pytest.mark.parametrize("removed", [True, False])
async def test_run_reset_to_before_the_removal_leaves_a_safe_state(
    scripted: ScriptedWorker, removed: bool
) -> None:
    """The flag stays, and the node stays cordoned while the removal's outcome is unknown; the record says why."""
    scripted.script.fail("cordon_node")
    scripted.script.fail(BUDGET, "MoreToPutBack")
    scripted.script.answers[RECALL] = EarlierChanges(
        target=TARGET, can_roll_back=False, furthest=Phase.REMOVING, is_removed=removed
    )
    error, result = await scripted.failure(await scripted.start())
    assert error.type == "LeftIncomplete"
    rested = [BUDGET, UTILITY, *([UNCORDON] if removed else []), "close_replacement_record"]
    assert scripted.script.calls[scripted.script.calls.index(RECALL) + 1 :] == rested
    assert scripted.script.inputs["close_replacement_record"]["fence"]["furthest"] == "removing"
    assert "cordon_node went wrong; " in result.reason
    assert ("nobody can tell" in result.reason) is not removed


@pytest.mark.parametrize("during", some_of(MAKE_ROOM[1:], "take_node", "evict_failed_pod"))
async def test_cancellation_before_the_removal_rolls_back(scripted: ScriptedWorker, during: str) -> None:
    begun = scripted.script.block(during)
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    await handle.cancel()
    if during not in (*INTERRUPTED, "wait_until_failed_pod_is_gone"):
        scripted.script.release(during)
    with pytest.raises(WorkflowFailureError) as caught:
        await handle.result()
    assert isinstance(caught.value.cause, CancelledError)
    assert (await handle.describe()).status is WorkflowExecutionStatus.CANCELED
    assert scripted.script.calls == MAKE_ROOM[: MAKE_ROOM.index(during) + 1] + undone_after(during)
    assert (await handle.query("progress"))["outcome"] == "cancelled"


@pytest.mark.parametrize("during", some_of([*JOIN, *RESTORE], "remove_member", "restart_replaced_pod"))
async def test_cancellation_after_the_removal_lets_the_run_finish(
    scripted: ScriptedWorker, during: str
) -> None:
    begun = scripted.script.block(during)
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    await handle.cancel()
    scripted.script.release(during)
    result = await handle.result()
    assert result.outcome is Outcome.REPLACED
    assert result.cancel_requested
    assert scripted.script.calls == MAKE_ROOM + JOIN + RESTORE


async def test_a_second_cancel_does_not_stop_a_compensation(scripted: ScriptedWorker) -> None:
    first, undoing = scripted.script.block("drain_node"), scripted.script.block(FLAG)
    handle = await scripted.start()
    await asyncio.wait_for(first.wait(), 30)
    await handle.cancel()
    await asyncio.wait_for(undoing.wait(), 30)
    await handle.cancel()
    scripted.script.release(FLAG)
    with pytest.raises(WorkflowFailureError):
        await handle.result()
    assert scripted.script.calls[-6:] == list(ROLL_BACK_ORDER)


async def test_an_error_carries_the_whole_result(scripted: ScriptedWorker) -> None:
    scripted.script.fail("drain_node")
    error, result = await scripted.failure(await scripted.start(incident="INC-77"))
    assert isinstance(error, ApplicationError)
    assert result.plan is not None
    assert result.plan.target is not None
    assert next(step for step in result.steps if step.name == "drain_node").error == "drain_node went wrong"
