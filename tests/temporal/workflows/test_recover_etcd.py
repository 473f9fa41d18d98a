"""`RecoverEtcd` with scripted activities: the order of its steps, its rollback, its hold, and its questions.

Tests that fail each step in turn use a loop, because each test starts a server.
"""

import pytest
from temporalio.client import WorkflowFailureError, WorkflowUpdateFailedError
from temporalio.exceptions import CancelledError

from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.recovery import Action
from replace_etcd.models.result import Outcome
from tests.support.scripted.script import Script
from tests.support.scripted.scripted_recovery import (
    PODS,
    SNAPSHOT,
    START,
    STOP,
    SWITCH,
    asked,
    in_time,
    script_recovery,
    start_recovery,
)
from tests.support.scripted_worker import running_script

pytestmark = pytest.mark.tier("ci")

EXAMINE = ["plan_recovery", "claim_recovery_record", "examine_data"]
PREPARE = ["keep_source_snapshot", "restore_beside_old_data", "confirm_lost_quorum"]
CONFIRM = "confirm_recovery_plan"
BEFORE, AFTER = [*EXAMINE, CONFIRM, *PREPARE, *STOP], [*SWITCH, *START]
AGAIN = ["observe_members", "find_switched_volumes", "confirm_lost_quorum", *STOP]
CLEAN_UP = ["delete_recovery_pods", "delete_recovery_record"]
ROLLBACK = [
    "discard_restored_data",
    "delete_recovery_pods",
    "start_members",
    "start_clients",
    "delete_recovery_record",
]
APPROVAL = {"approver": "ann", "confirm": "kube-etcd"}
BY_ANN = {"by": "ann", "reason": "why"}


@pytest.fixture(autouse=True)
def _recovery(script):
    script_recovery(script)


async def start(scripted, **fields):
    scripted.script.calls.clear()
    run = await start_recovery(scripted, **fields)
    scripted.script.requests_cancellation_of = run
    return run


async def approved(scripted, **fields):
    run = await start(scripted, **fields)
    await asked(run, "approval")
    await run.execute_update("approve", APPROVAL)
    return run


async def is_cancelled(run):
    with pytest.raises(WorkflowFailureError) as caught:
        await in_time(run.result())
    return isinstance(caught.value.cause, CancelledError)


async def test_the_order_of_the_steps_in_the_sandbox(scripted):
    script = Script()
    script_recovery(script)
    async with running_script(scripted.client, script) as sandboxed:
        result = await in_time((await approved(sandboxed)).result())
    assert script.calls == [*BEFORE, *AFTER]
    assert (result.outcome, result.approved_by, result.snapshot) == (Outcome.RECOVERED, "ann", SNAPSHOT)
    assert script.inputs["switch_data"]["fence"]["phase"] == "switching"
    assert script.inputs["switch_data"]["target"]["source"]["name"] == PODS[2]


async def test_a_failure_before_the_switch_rolls_back_what_was_begun(scripted, script):
    discard, pods, _, clients, record = ROLLBACK
    expected = {
        "plan_recovery": (Outcome.REFUSED, []),
        "claim_recovery_record": (Outcome.REFUSED, [record]),
        "examine_data": (Outcome.REFUSED, CLEAN_UP),
        CONFIRM: (Outcome.REFUSED, CLEAN_UP),
        "keep_source_snapshot": (Outcome.REFUSED, CLEAN_UP),
        "restore_beside_old_data": (Outcome.ROLLED_BACK, [discard, *CLEAN_UP]),
        "confirm_lost_quorum": (Outcome.ROLLED_BACK, [discard, *CLEAN_UP]),
        "stop_clients": (Outcome.ROLLED_BACK, [discard, pods, clients, record]),
        "stop_members": (Outcome.ROLLED_BACK, ROLLBACK),
        "confirm_source": (Outcome.ROLLED_BACK, ROLLBACK),
    }
    for number, step in enumerate(BEFORE, 1):
        script.fail(step)
        _, result = await scripted.failure(await (start if step in EXAMINE else approved)(scripted))
        outcome, compensations = expected[step]
        assert (result.outcome, script.calls) == (outcome, [*BEFORE[:number], *compensations]), step
        assert f"{step} went wrong" in result.reason


async def test_a_failure_after_the_switch_holds_and_retry_goes_on(scripted, script):
    for number, step in enumerate(AFTER, 1):
        last_reversible = script.block("confirm_source")
        run = await approved(scripted)
        await in_time(last_reversible.wait())
        script.fail(step)
        script.release("confirm_source")
        held = await asked(run, "resolve")
        assert script.calls == [*BEFORE, *AFTER[:number], "note_recovery_reason"], step
        assert f"{step} went wrong" in held.reason
        script.calls.clear()
        await run.execute_update("resolve", {"choice": "retry", "by": "ann"})
        assert (await in_time(run.result())).outcome is Outcome.RECOVERED
        assert script.calls == ([*AGAIN, *AFTER] if step in SWITCH else ["observe_members", *START]), (
            "started members are not stopped again"
        )


async def test_only_the_name_approves_and_a_decline_cleans_up(scripted, script):
    run = await start(scripted)
    await asked(run, "approval")
    for wrong in ({}, {"confirm": "yes"}, {"confirm": "user-cluster-1"}, {"confirm": "kube-etcd-2"}):
        with pytest.raises(WorkflowUpdateFailedError):
            await run.execute_update("approve", {"approver": "ann", **wrong})
    await run.execute_update("decline", {"approver": "ann"})
    _, result = await scripted.failure(run)
    assert (result.outcome, script.calls) == (Outcome.DECLINED, [*EXAMINE, *CLEAN_UP])


async def test_a_dry_run_a_refusal_and_a_missing_approval_clean_up(scripted, script):
    result = await in_time((await start(scripted, dry_run=True)).result())
    assert (result.outcome, script.calls) == (Outcome.PLANNED, [*EXAMINE, *CLEAN_UP])
    assert all(pod in " ".join(result.plan.actions) for pod in PODS)

    _, result = await scripted.failure(await start(scripted))
    assert (result.outcome, script.calls) == (Outcome.DECLINED, [*EXAMINE, *CLEAN_UP])

    checks = [Check(name="source", verdict=Verdict.REFUSE, evidence="no data")]
    script.answers["examine_data"] = script.answers["examine_data"].model_copy(update={"checks": checks})
    _, result = await scripted.failure(await start(scripted))
    assert (result.outcome, result.plan.actions, script.calls) == (Outcome.REFUSED, [], [*EXAMINE, *CLEAN_UP])


async def test_abort_rolls_back_only_before_the_switch(scripted, script):
    run = await start(scripted)
    await asked(run, "approval")
    await run.execute_update("abort", BY_ANN)
    assert await is_cancelled(run)
    assert script.calls == [*EXAMINE, *CLEAN_UP, "request_cancellation"]

    for step in ("confirm_source", "switch_data"):
        begun = script.block(step)
        run = await approved(scripted)
        await in_time(begun.wait())
        await run.execute_update("abort", BY_ANN)
        script.release(step)
        if step in BEFORE:
            assert await is_cancelled(run)
            assert script.calls == [*BEFORE, *ROLLBACK, "request_cancellation"]
        else:
            assert (await in_time(run.result())).cancel_requested
            assert script.calls == [*BEFORE, *AFTER]


async def test_a_run_that_ended_before_the_switch_is_rolled_back_and_planned_again(scripted, script):
    fresh = script.answers["plan_recovery"]
    script_recovery(script, resume=Phase.STOPPING)
    rolled_back = script.block("delete_recovery_record")
    run = await start(scripted)
    await in_time(rolled_back.wait())
    assert script.inputs["claim_recovery_record"]["fence"]["heir_of"] == ["earlier"]
    script.answers["plan_recovery"] = fresh
    script.release("delete_recovery_record")
    await asked(run, "approval")
    await run.execute_update("approve", APPROVAL)
    assert (await in_time(run.result())).outcome is Outcome.RECOVERED
    assert script.calls == [*EXAMINE[:2], *ROLLBACK, *BEFORE, *AFTER]


async def test_a_run_that_ended_after_the_switch_is_only_finished(scripted, script):
    for phase, rest in (
        (Phase.SWITCHING, [*AGAIN, *AFTER]),
        (Phase.STARTING, ["observe_members", *START]),
        (Phase.RESTORING, ["observe_members", *START]),
    ):
        script_recovery(script, resume=phase)
        result = await in_time((await approved(scripted)).result())
        assert (result.resumed_from, script.calls) == (
            phase,
            ["plan_recovery", CONFIRM, "claim_recovery_record", *rest],
        )

    run = await start(scripted)
    await asked(run, "approval")
    await run.execute_update("decline", {"approver": "ann"})
    await scripted.failure(run)
    assert script.calls == ["plan_recovery"], "the earlier run's record and its stopped clients stay"


async def test_a_lost_node_is_confirmed_before_anything_stops(scripted, script):
    script_recovery(script, lost_node=True)
    run = await approved(scripted)
    question = await asked(run, "node")
    assert (question.choices, "node-1" in question.reason) == (["confirm_node_down", "abort"], True)
    assert (script.calls, script.inputs["examine_data"]["pods"]) == ([*EXAMINE, CONFIRM], PODS[1:])
    await run.execute_update("confirm_node_down", BY_ANN)
    assert (await in_time(run.result())).outcome is Outcome.RECOVERED
    renewal = ["stop_members", "renew_lost_volumes", "restore_beside_old_data", "switch_data"]
    assert (script.calls, script.inputs["switch_data"]["pods"]) == (
        [*EXAMINE, CONFIRM, CONFIRM, *PREPARE, *STOP, *renewal, *START],
        PODS,
    )

    _, result = await scripted.failure(await approved(scripted))
    assert (result.outcome, script.calls) == (Outcome.DECLINED, [*EXAMINE, CONFIRM, *CLEAN_UP])


async def test_undo_and_the_deletion_of_the_old_data(scripted, script):
    found = [*EXAMINE[:2], "find_kept_data", CONFIRM]
    script_recovery(script, Action.UNDO)
    await in_time((await approved(scripted, action="undo")).result())
    assert script.calls == [
        *found,
        "find_kept_data",
        "stop_clients",
        *(step for step in AFTER if step != "verify_recovery"),
    ]

    script_recovery(script, Action.DELETE_OLD_DATA)
    await in_time((await approved(scripted, action="delete_old_data")).result())
    assert script.calls == [*found, "delete_kept_data", *CLEAN_UP]
