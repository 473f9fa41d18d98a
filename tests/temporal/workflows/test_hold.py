"""Holds: after a step has failed past the removal, and before any change if the node is dead."""

import asyncio
from typing import Any

import pytest
from temporalio.client import (
    WorkflowExecutionStatus,
    WorkflowFailureError,
    WorkflowUpdateFailedError,
)
from temporalio.exceptions import ApplicationError, CancelledError

from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Plan
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.models.steps import NodeTaken, PreflightResult, RemovalSettled
from tests.support.scripted.holds import Handle, asked, dead_node, held, resuming
from tests.support.scripted.order_of_steps import (
    BUDGET,
    FLAG,
    JOIN,
    MAKE_ROOM,
    POD,
    RESTED,
    RESTORE,
    ROLL_BACK_ORDER,
    UNCORDON,
    UTILITY,
)
from tests.support.scripted.script import BACKUP, PLAN, REFUSING, TARGET
from tests.support.scripted_worker import ScriptedWorker

pytestmark = pytest.mark.tier("ci")

JOINED = [
    "claim_replacement_record",
    "back_up_pod_disruption_budget",
]  # nothing is emptied: the node is not needed
REJOIN = [*JOIN[2:], *RESTORE]


@pytest.mark.parametrize("failing", [*JOIN[1:], *RESTORE])
async def test_failure_after_the_removal_leaves_a_safe_state_and_holds(
    scripted: ScriptedWorker, failing: str
) -> None:
    handle = await held(scripted, failing)
    progress = await asked(handle)
    assert progress.phase is Phase.HELD
    assert progress.choices == ["resolve retry", "resolve abandon"]
    assert progress.deadline is not None
    assert scripted.script.calls[-5:] == RESTED[:-1]
    assert failing in scripted.script.inputs["note_hold"]["reason"]
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann", "reason": "tomorrow"})
    error, result = await scripted.failure(handle)
    assert (error.type, result.outcome) == ("LeftIncomplete", Outcome.LEFT_INCOMPLETE)
    assert "abandoned by ann: tomorrow" in error.message
    assert scripted.script.calls[-1] == "close_replacement_record"
    assert not {FLAG, POD} & set(scripted.script.calls)


async def test_retry_repeats_the_preflight_and_resumes(scripted: ScriptedWorker) -> None:
    handle = await held(scripted, "promote_member")
    before = len(scripted.script.calls)
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming(Phase.ADDING, new_member_id="b2"))
    await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
    result = await handle.result()
    assert result.outcome is Outcome.REPLACED
    again = ["preflight", "claim_replacement_record", "back_up_pod_disruption_budget"]
    again += ["protect_survivors", "join_existing_on_delete"]
    assert scripted.script.calls[before:] == [*again, *REJOIN]


async def test_a_retry_that_is_refused_holds_again_with_the_refusal(scripted: ScriptedWorker) -> None:
    handle = await held(scripted, "add_member")
    scripted.script.answers["preflight"] = PreflightResult(plan=REFUSING)
    await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
    await asyncio.wait_for(scripted.script.begun["stand_guard"].wait(), 30)
    assert "1 of 3\nrecover it\nmeanwhile " in scripted.script.inputs["note_hold"]["reason"]
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    _, result = await scripted.failure(handle)
    assert result.outcome is Outcome.LEFT_INCOMPLETE


async def test_a_hold_that_nobody_ends_is_left_incomplete_in_the_end(scripted: ScriptedWorker) -> None:
    scripted.script.fail("add_member")
    error, _ = await scripted.failure(await scripted.start(limits={"hold": "PT3H"}))
    assert error.type == "LeftIncomplete"
    assert "nobody answered `retry` in time" in error.message


@pytest.mark.parametrize(("abort", "said"), [(True, "stopped by ann: too late"), (False, "stopped")])
async def test_stop_during_a_hold_leaves_the_replacement_incomplete(
    scripted: ScriptedWorker, abort: bool, said: str
) -> None:
    handle = await held(scripted, "add_member")
    if abort:
        await handle.execute_update("abort", {"by": "ann", "reason": "too late"})
    else:
        await handle.cancel()
    error, result = await scripted.failure(handle)
    assert result.outcome is Outcome.LEFT_INCOMPLETE
    assert result.cancel_requested
    assert error.message.endswith(f"; {said}")


@pytest.mark.parametrize(
    ("step", "steps"),
    [
        (Phase.PROTECTING, [*MAKE_ROOM[1:], *JOIN, *RESTORE]),
        (
            Phase.CLEANING,
            [
                *MAKE_ROOM[1:4],
                "protect_survivors",
                *MAKE_ROOM[4:7],
                "evict_failed_pod",
                "protect_survivors",
                "wait_until_failed_pod_is_gone",
                *JOIN[1:],
                *RESTORE,
            ],
        ),
        (Phase.ADDING, [*JOINED, "protect_survivors", "join_existing_on_delete", *REJOIN]),
        (Phase.RESTORING, [*JOINED, *RESTORE]),
    ],
)
async def test_unfinished_replacement_resumes_where_it_stopped(
    scripted: ScriptedWorker, step: Phase, steps: list[str]
) -> None:
    plan = resuming(step, new_member_id="b2" if step in (Phase.ADDING, Phase.RESTORING) else None)
    scripted.script.answers["preflight"] = PreflightResult(plan=plan)
    result = await scripted.run()
    assert scripted.script.calls == ["preflight", *steps]
    assert (result.outcome, result.resumed_from, result.new_member_id) == (Outcome.REPLACED, step, "b2")
    assert scripted.script.inputs["claim_replacement_record"]["fence"]["heir_of"] == ["an-earlier-run"]


async def test_run_reset_to_before_the_removal_repeats_the_preflight(scripted: ScriptedWorker) -> None:
    """The record says that the member is removed, so the run resumes there and does not restore the flag early."""
    scripted.script.fail("join_existing_on_delete", "RemovalForgotten")
    begun = scripted.script.block("join_existing_on_delete")
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming(Phase.ADDING, new_member_id="b2"))
    scripted.script.release("join_existing_on_delete")
    result = await handle.result()
    assert result.outcome is Outcome.REPLACED
    assert not {FLAG, POD, "remove_member", "clean_data_directory"} & set(scripted.script.calls)


@pytest.mark.parametrize("why", ["UtilityPodGone", "VolumeTaken"])
async def test_lost_utility_pod_or_volume_is_acquired_again(scripted: ScriptedWorker, why: str) -> None:
    """After a reset, an eviction of the utility Pod, an uncordon: nobody has to be asked."""
    scripted.script.fail("clean_data_directory", why)
    begun = scripted.script.block("clean_data_directory")
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming(Phase.CLEANING))
    scripted.script.release("clean_data_directory")
    result = await handle.result()
    assert result.outcome is Outcome.REPLACED
    assert scripted.script.calls.count("create_utility_pod") == 2
    assert not {FLAG, POD, "note_hold"} & set(scripted.script.calls)


@pytest.mark.parametrize("step", [Phase.CLEANING, Phase.ADDING, Phase.RESTORING])
async def test_no_compensation_of_a_resumed_run_restores_the_flag(
    scripted: ScriptedWorker, step: Phase
) -> None:
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming(step, new_member_id="b2"))
    scripted.script.fail("restore_update_strategy")
    error, _ = await scripted.failure(await scripted.start())
    assert error.type == "LeftIncomplete"
    assert FLAG not in scripted.script.calls
    assert [name for name in scripted.script.calls if name in (BUDGET, UTILITY, UNCORDON)][-3:] == [
        BUDGET,
        UTILITY,
        UNCORDON,
    ]


@pytest.mark.parametrize("during", ["preflight", "drain_node", "take_snapshot"])
async def test_an_abort_before_the_removal_ends_as_cancelled(scripted: ScriptedWorker, during: str) -> None:
    begun = scripted.script.block(during)
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    scripted.script.requests_cancellation_of = handle
    await handle.execute_update("abort", {"by": "ann", "reason": "wrong cluster"})
    with pytest.raises(WorkflowFailureError) as caught:
        await handle.result()
    assert isinstance(caught.value.cause, CancelledError)
    assert (await handle.describe()).status is WorkflowExecutionStatus.CANCELED
    undone = [] if during == "preflight" else list(ROLL_BACK_ORDER)
    assert [name for name in scripted.script.calls if name in ROLL_BACK_ORDER] == undone
    assert scripted.script.calls[-1] == "request_cancellation"


async def test_abort_after_the_removal_lets_the_run_finish(scripted: ScriptedWorker) -> None:
    begun = scripted.script.block("add_member")
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    await handle.execute_update("abort", {"by": "ann"})
    scripted.script.release("add_member")
    result = await handle.result()
    assert (result.outcome, result.cancel_requested) == (Outcome.REPLACED, True)
    assert "request_cancellation" not in scripted.script.calls


async def test_run_holds_for_a_dead_node_before_any_change(scripted: ScriptedWorker) -> None:
    scripted.script.answers["preflight"] = PreflightResult(plan=dead_node(can_move=False))
    handle = await scripted.start()
    progress = await asked(handle)
    assert progress.phase is Phase.HELD
    assert progress.choices == ["resolve retry", "resolve abandon", "abort"]
    assert scripted.script.calls == ["preflight", "claim_replacement_record", "note_hold"]
    with pytest.raises(WorkflowUpdateFailedError) as caught:
        await handle.execute_update("confirm_node_down", {"by": "ann"})
    assert "does not wait for confirm_node_down" in str(caught.value.cause)
    scripted.script.answers["preflight"] = PreflightResult(plan=PLAN)
    await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
    assert (await handle.result()).outcome is Outcome.REPLACED
    assert "delete_pod_of_dead_node" not in scripted.script.calls


async def test_a_volume_is_left_on_a_dead_node_only_after_the_removal(scripted: ScriptedWorker) -> None:
    """After that the replica is on another node, and is planned like any replica whose member is removed."""
    target = TARGET.model_copy(update={"node_ready": False, "volume_to_leave": "pv-1"})
    scripted.script.answers["preflight"] = PreflightResult(plan=PLAN.model_copy(update={"target": target}))
    released = scripted.script.block("release_volume_claim")
    handle = await scripted.start()
    assert "confirm_node_down" in (await asked(handle)).choices
    await handle.execute_update("confirm_node_down", {"by": "ann", "reason": "power is off"})
    await asyncio.wait_for(released.wait(), 30)
    calls = scripted.script.calls
    input = ["protect_survivors", "delete_pod_of_dead_node", "remove_member", "release_volume_claim"]
    assert [call for call in calls if call in input] == input
    assert not {"take_node", "clean_data_directory"} & set(calls)
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming(Phase.CLEANING))
    scripted.script.release("release_volume_claim")
    assert (await handle.result()).outcome is Outcome.REPLACED
    assert calls.count("remove_member") == 1
    assert "clean_data_directory" in calls
    # The new node is shared.
    assert not {"take_node", "drain_node"} & set(calls)


async def test_approval_stays_valid_when_the_pod_moves_from_a_dead_node(scripted: ScriptedWorker) -> None:
    scripted.script.answers["preflight"] = PreflightResult(plan=dead_node(can_move=True))
    handle = await scripted.start(require_approval=True)
    await asked(handle)
    await handle.execute_update("approve", {"approver": "ann"})
    while (await asked(handle)).waiting_for != "node":
        pass
    moved = TARGET.model_copy(update={"node": "node-3", "node_uid": "uid-3", "pod_uid": "moved"})
    scripted.script.answers["preflight"] = PreflightResult(plan=PLAN.model_copy(update={"target": moved}))
    await handle.execute_update("confirm_node_down", {"by": "ann"})
    assert (await handle.result()).outcome is Outcome.REPLACED


async def test_abandoning_a_dead_node_rolls_back_completely(scripted: ScriptedWorker) -> None:
    scripted.script.answers["preflight"] = PreflightResult(plan=dead_node(can_move=True))
    handle = await scripted.start()
    await asked(handle)
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    error, _ = await scripted.failure(handle)
    assert error.type == "RolledBack"
    assert scripted.script.calls[-1] == "delete_replacement_record"


async def waiting_for_the_node(scripted: ScriptedWorker) -> Handle:
    """A replacement that first has to wait for the lock of its node."""
    scripted.script.answers["take_node"] = NodeTaken(waited=True)
    begun = scripted.script.block("take_node")
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    return handle


async def test_run_rolls_back_if_the_cluster_changed_while_it_waited_for_the_node_lock(
    scripted: ScriptedWorker,
) -> None:
    handle = await waiting_for_the_node(scripted)
    scripted.script.answers["preflight"] = PreflightResult(plan=REFUSING)
    scripted.script.release("take_node")
    error, _ = await scripted.failure(handle)
    assert error.type == "RolledBack"
    assert scripted.script.calls[-2:] == [UNCORDON, "delete_replacement_record"]


async def test_manual_removal_during_the_wait_for_the_node_lock_is_respected(
    scripted: ScriptedWorker,
) -> None:
    """The survivors get the strict budget first; this run's changes can still be rolled back."""
    handle = await waiting_for_the_node(scripted)
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming(Phase.CLEANING))
    scripted.script.fail("take_snapshot")
    scripted.script.release("take_node")
    error, _ = await scripted.failure(handle)
    assert error.type == "RolledBack"
    budget = scripted.script.calls.index("back_up_pod_disruption_budget")
    assert scripted.script.calls[budget + 1] == "protect_survivors"
    assert not {"drain_node"} & set(scripted.script.calls)


async def test_new_member_that_fails_too_is_replaced_without_a_rollback(
    scripted: ScriptedWorker,
) -> None:
    """A person has added it during the hold; the flag stays, because one removal was made."""
    handle = await held(scripted, "add_member")
    before = len(scripted.script.calls)
    scripted.script.fail("take_snapshot")
    await retried(scripted, handle, PLAN)
    await given_up(scripted, handle)
    assert scripted.script.calls[before:] == [*MAKE_ROOM, *RESTED]


async def test_answers_without_an_open_question_are_rejected(scripted: ScriptedWorker) -> None:
    begun = scripted.script.block("drain_node")
    handle = await scripted.start()
    await begun.wait()
    for name, word in (("resolve", {"choice": "retry", "by": "ann"}), ("confirm_node_down", {"by": "ann"})):
        with pytest.raises(WorkflowUpdateFailedError) as caught:
            await handle.execute_update(name, word)
        assert f"does not wait for {name}" in str(caught.value.cause)
    scripted.script.release("drain_node")
    await handle.result()


def resuming_plan(**target: Any) -> Plan:
    """A plan that resumes an earlier run, which has deleted the budget and edited the StatefulSet."""
    plan = resuming(Phase.PROTECTING)
    assert plan.target is not None
    assert plan.resume is not None
    return plan.model_copy(
        update={
            "target": plan.target.model_copy(update=target),
            "resume": plan.resume.model_copy(update={"backup": BACKUP}),
        }
    )


@pytest.mark.parametrize(
    "failing",
    ["claim_replacement_record", "take_node", "back_up_pod_disruption_budget"],
)
@pytest.mark.parametrize("cancelled", [False, True])
async def test_changes_of_an_earlier_run_are_rolled_back_even_if_the_next_run_stops_at_once(
    scripted: ScriptedWorker, failing: str, cancelled: bool
) -> None:
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming_plan())
    scripted.script.answers["settle_removal"] = RemovalSettled(may_be_sent=False)
    begun = scripted.script.block(failing)
    handle = await scripted.start()
    await asyncio.wait_for(begun.wait(), 30)
    scripted.script.requests_cancellation_of = handle
    if cancelled:
        await handle.execute_update("abort", {"by": "ann"})
    else:
        scripted.script.fail(failing)
    scripted.script.release(failing)
    with pytest.raises(WorkflowFailureError):
        await handle.result()
    first = scripted.script.calls.index(failing) + 1
    assert scripted.script.calls[first:][:7] == ["settle_removal", *ROLL_BACK_ORDER]
    assert scripted.script.inputs[BUDGET]["backup"] == BACKUP.model_dump(mode="json")


async def test_abandoning_a_dead_node_also_rolls_back_the_earlier_run(
    scripted: ScriptedWorker,
) -> None:
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming_plan(node_ready=False))
    scripted.script.answers["settle_removal"] = RemovalSettled(may_be_sent=False)
    handle = await scripted.start()
    await asked(handle)
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    error, result = await scripted.failure(handle)
    assert (error.type, result.restored) == ("RolledBack", list(ROLL_BACK_ORDER))


async def test_no_rollback_while_the_removal_of_an_earlier_run_may_still_be_applied(
    scripted: ScriptedWorker,
) -> None:
    """The flag is restored only if the member stays."""
    scripted.script.answers["preflight"] = PreflightResult(plan=resuming_plan())
    scripted.script.fail("take_node")
    error, result = await scripted.failure(await scripted.start())
    assert error.type == "LeftIncomplete"
    assert not {FLAG, POD, UNCORDON, "delete_replacement_record"} & set(scripted.script.calls)
    assert BUDGET in scripted.script.calls
    assert "nobody can tell whether the member is removed" in result.reason


async def test_abandoning_a_dead_node_after_the_removal_restores_the_budget(
    scripted: ScriptedWorker,
) -> None:
    plan = resuming(Phase.CLEANING)
    assert plan.target is not None
    dead = plan.model_copy(update={"target": plan.target.model_copy(update={"node_ready": False})})
    scripted.script.answers["preflight"] = PreflightResult(plan=dead)
    guarding = scripted.script.block("stand_guard")
    handle = await scripted.start()
    assert "resolve abandon and start again with --new-volume" in (await asked(handle)).reason
    await asyncio.wait_for(guarding.wait(), 30)  # a survivor's restart would cost the quorum here, too
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann", "reason": "it is lost"})
    error, _ = await scripted.failure(handle)
    assert (error.type, "abandoned by ann: it is lost" in error.message) == ("LeftIncomplete", True)
    assert BUDGET in scripted.script.calls
    assert scripted.script.calls[-1] == "close_replacement_record"


async def unknown(scripted: ScriptedWorker) -> Handle:
    """A replacement that is on hold because the outcome of its removal is unknown."""
    return await held(scripted, "remove_member", "OutcomeUnknown")


async def retried(scripted: ScriptedWorker, handle: Handle, plan: Plan) -> None:
    scripted.script.answers["preflight"] = PreflightResult(plan=plan)
    await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})


async def given_up(scripted: ScriptedWorker, handle: Handle) -> ReplacementResult:
    await asyncio.wait_for(scripted.script.begun["stand_guard"].wait(), 30)
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    _, result = await scripted.failure(handle)
    return result


async def test_unknown_outcome_of_the_removal_is_kept_across_holds(scripted: ScriptedWorker) -> None:
    """An uncordoned pod could rejoin under its old id."""
    handle = await unknown(scripted)
    await retried(scripted, handle, REFUSING)
    result = await given_up(scripted, handle)
    assert UNCORDON not in scripted.script.calls
    assert "nobody can tell whether the member is removed" in result.reason


async def test_retry_sends_no_second_removal_while_the_first_may_still_be_applied(
    scripted: ScriptedWorker,
) -> None:
    handle = await unknown(scripted)
    before = len(scripted.script.calls)
    await retried(scripted, handle, resuming(Phase.PROTECTING))
    await given_up(scripted, handle)
    assert scripted.script.calls[before : before + 2] == ["preflight", "settle_removal"]
    assert scripted.script.inputs["settle_removal"]["fence"]["phase"] == "removing"
    assert "remove_member" not in scripted.script.calls[before:]
    assert UNCORDON not in scripted.script.calls


async def test_retry_can_roll_back_once_the_removal_is_known_to_be_lost(scripted: ScriptedWorker) -> None:
    handle = await unknown(scripted)
    before = len(scripted.script.calls)
    scripted.script.answers["settle_removal"] = RemovalSettled(may_be_sent=False)
    scripted.script.fail("take_snapshot")
    await retried(scripted, handle, resuming(Phase.PROTECTING))
    error, _ = await scripted.failure(handle)
    assert error.type == "RolledBack"
    assert scripted.script.calls[before:] == [
        "preflight",
        "settle_removal",
        *MAKE_ROOM[1:],
        "settle_removal",
        *ROLL_BACK_ORDER,
    ]
    assert scripted.script.inputs["take_snapshot"]["fence"]["phase"] == "snapshotting"


async def test_utility_pod_that_does_not_terminate_does_not_delay_the_hold_forever(
    scripted: ScriptedWorker,
) -> None:
    """A Pod on a dead node terminates only when the node returns; people must be asked before that."""
    scripted.script.fail("clean_data_directory")
    gone = ApplicationError("kube-etcd-utility-1 is terminating", type="NotYet")
    scripted.script.always[UTILITY] = gone
    error, result = await scripted.failure(await scripted.start(limits={"hold": "PT3H"}))
    assert error.type == "LeftIncomplete"
    assert "the utility Pod is not gone, and the node stays cordoned" in result.reason
    assert result.reason in scripted.script.inputs["close_replacement_record"]["reason"]
    assert UNCORDON not in scripted.script.calls


async def test_diagnosis_stays_that_of_the_start_after_a_retry(scripted: ScriptedWorker) -> None:
    def finding(summary: str) -> PreflightResult:
        diagnosis = EtcdDiagnosis(cure=Cure.REPLACE, summary=summary)
        return PreflightResult(plan=PLAN.model_copy(update={"diagnosis": diagnosis}))

    scripted.script.answers["preflight"] = finding("the log is damaged")
    handle = await held(scripted, "verify_replacement")
    scripted.script.answers["preflight"] = finding("all are healthy")
    await handle.execute_update("resolve", {"choice": "retry", "by": "ann"})
    await handle.result()
    assert (await handle.query("progress"))["diagnosis"]["summary"] == "the log is damaged"
    assert scripted.script.notices[-1].diagnosis == "the log is damaged"
