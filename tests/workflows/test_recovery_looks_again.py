"""After a hold or an interruption, `RecoverEtcd` checks again whether the switch is justified; scripted activities."""

import uuid

import pytest

from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Action
from replace_etcd.models.recovery_steps import SourceConfirmed, SwitchedVolumes
from replace_etcd.models.result import Outcome, ReplacementResult
from tests.support.scripted_recovery import PODS, asked, script_recovery

LOOK = ["find_switched_volumes", "confirm_lost_quorum"]
STOP = ["stop_clients", "stop_members", "confirm_source"]
SWITCH = ["stop_members", "switch_data"]
START = [
    "delete_recovery_pods",
    "start_members",
    "verify_recovery",
    "start_clients",
    "delete_recovery_record",
]
ROLLBACK = ["discard_restored_data", *(step for step in START if step != "verify_recovery")]


async def approved(scripted, **fields):
    run = await scripted.client.start_workflow(
        "RecoverEtcd",
        {"user_cluster": "user-cluster-1", **fields},
        id=f"recover-etcd.{uuid.uuid4().hex}",
        task_queue=scripted.queue,
        result_type=ReplacementResult,
    )
    await asked(run, "approval")
    scripted.script.calls.clear()
    await run.execute_update("approve", {"approver": "ann", "confirm": "kube-etcd"})
    return run


async def held_at_the_switch(scripted, switched, *, lost_node=False):
    script = scripted.script
    script_recovery(script, lost_node=lost_node)
    script.answers["find_switched_volumes"] = SwitchedVolumes(pods=switched)
    script.fail("switch_data")
    run = await approved(scripted)
    if lost_node:
        await asked(run, "node")
        await run.execute_update("confirm_node_down", {"by": "ann", "reason": "it is off"})
    await asked(run, "resolve")
    return run


async def retry(scripted, run):
    scripted.script.calls.clear()
    await run.execute_update("resolve", {"choice": "retry", "by": "ann"})


@pytest.mark.parametrize("refusing", ["confirm_lost_quorum", "stop_members", "confirm_source"])
async def test_a_refusal_rolls_back_while_no_volume_is_switched(scripted, script, refusing):
    run = await held_at_the_switch(scripted, [])
    script.fail(refusing)
    await retry(scripted, run)
    _, result = await scripted.failure(run)
    checks = [*LOOK, *STOP]
    assert script.calls == [*checks[: checks.index(refusing) + 1], *ROLLBACK]
    assert result.outcome is Outcome.ROLLED_BACK


async def test_the_run_that_continues_an_interrupted_switch_rolls_back_too(scripted, script):
    script_recovery(script, resume=Phase.SWITCHING)
    script.fail("confirm_lost_quorum", "Moved")
    _, result = await scripted.failure(await approved(scripted))
    assert (result.outcome, script.calls) == (
        Outcome.ROLLED_BACK,
        ["claim_recovery_record", *LOOK, *ROLLBACK],
    )


async def test_the_switch_gets_the_logs_that_were_checked_last(scripted, script):
    run = await held_at_the_switch(scripted, [])
    script.answers["confirm_source"] = SourceConfirmed(fingerprints={PODS[2]: "after the hold"})
    await retry(scripted, run)
    assert (await run.result()).outcome is Outcome.RECOVERED
    assert script.calls == [*LOOK, *STOP, *SWITCH, *START]
    assert script.inputs["switch_data"]["fingerprints"] == {PODS[2]: "after the hold"}


async def test_new_writes_beside_a_switched_volume_are_set_aside_only_after_another_question(
    scripted, script
):
    run = await held_at_the_switch(scripted, PODS[:1])
    script.fail("confirm_source", "Moved")
    noted = script.block("note_recovery_reason")
    await retry(scripted, run)
    await noted.wait()
    script.release("note_recovery_reason")
    question = await asked(run, "resolve")
    assert script.calls == [*LOOK, "stop_members", "confirm_source", "note_recovery_reason"]
    assert script.inputs["confirm_source"]["pods"] == PODS[1:]
    assert "only in the old data" in question.reason

    await retry(scripted, run)
    result = await run.result()
    assert script.calls == ["find_switched_volumes", *SWITCH, *START]
    assert (result.outcome, "only in the old data" in result.reason) == (Outcome.RECOVERED, True)


async def test_a_lost_node_may_return_once_a_volume_is_switched(scripted, script):
    run = await held_at_the_switch(scripted, PODS[1:2], lost_node=True)
    stopping = script.block("stop_members")
    await retry(scripted, run)
    await stopping.wait()
    assert [each["lost_node"] for each in script.inputs["stop_members"]["target"]["members"]] == [None] * 3
    script.release("stop_members")
    assert (await run.result()).outcome is Outcome.RECOVERED


async def test_the_undo_of_an_unfinished_restore_stops_the_clients_first(scripted, script):
    script_recovery(script, Action.UNDO, resume=Phase.SWITCHING)
    await (await approved(scripted, action="undo")).result()
    assert script.calls[:4] == ["claim_recovery_record", "stop_clients", *SWITCH]
