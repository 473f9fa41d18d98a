"""After a hold or an interruption, `RecoverEtcd` checks again whether the switch is justified; scripted activities."""

import pytest

from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery import Action, LostNode
from replace_etcd.models.recovery_steps import (
    MembersObserved,
    SourceConfirmed,
    SwitchedVolumes,
    TargetUpdated,
)
from replace_etcd.models.repair import Repair
from replace_etcd.models.result import Outcome
from replace_etcd.recovery.repair.plan import with_repair
from tests.support.scripted.scripted_recovery import (
    PODS,
    START,
    STOP,
    SWITCH,
    asked,
    script_recovery,
    start_recovery,
)

pytestmark = pytest.mark.tier("ci")

LOOK = ["observe_members", "find_switched_volumes", "confirm_lost_quorum"]
ROLLBACK = ["discard_restored_data", *(step for step in START if step != "verify_recovery")]


async def started(scripted, **fields):
    run = await start_recovery(scripted, **fields)
    await asked(run, "approval")
    scripted.script.calls.clear()
    return run


async def approved(scripted, **fields):
    run = await started(scripted, **fields)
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
        ["confirm_recovery_plan", "claim_recovery_record", *LOOK, *ROLLBACK],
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
    assert script.calls == [*LOOK[:2], *SWITCH, *START]
    assert (result.outcome, "only in the old data" in result.reason) == (Outcome.RECOVERED, True)


async def test_the_undo_of_an_unfinished_restore_stops_the_clients_first(scripted, script):
    script_recovery(script, Action.UNDO, resume=Phase.SWITCHING)
    await (await approved(scripted, action="undo")).result()
    assert script.calls[:6] == [
        "confirm_recovery_plan",
        "claim_recovery_record",
        "observe_members",
        "stop_clients",
        *SWITCH,
    ]


def observes(script, lost=None, **fields):
    planned = script.answers["plan_recovery"].plan.recovery
    without_volume = {"needs_volume": True, "node": "", "lost_node": LostNode(name="node-9")}
    members = [planned.member(lost).model_copy(update=without_volume)] if lost else []
    script.answers["observe_members"] = MembersObserved(members=members, **fields)


async def test_second_lost_node_needs_its_own_confirmation(scripted, script):
    run = await held_at_the_switch(scripted, PODS[2:], lost_node=True)
    observes(script, PODS[1])
    await retry(scripted, run)
    assert "node-9" in (await asked(run, "node")).reason
    assert script.calls == ["observe_members", "note_recovery_reason"]
    assert not script.inputs["note_recovery_reason"]["target"]["members"][1]["needs_volume"]
    await run.execute_update("confirm_node_down", {"by": "ann", "reason": "it is off"})
    assert (await run.result()).outcome is Outcome.RECOVERED
    members = script.inputs["renew_lost_volumes"]["target"]["members"]
    assert [member["lost_node"] and member["lost_node"]["name"] for member in members] == [
        None,
        "node-9",
        None,
    ]


async def test_node_that_comes_back_keeps_its_member(scripted, script):
    run = await held_at_the_switch(scripted, [])
    observes(script, PODS[1])
    await retry(scripted, run)
    await asked(run, "node")
    observes(script)
    await retry(scripted, run)
    assert (await run.result()).outcome is Outcome.RECOVERED
    assert script.calls == [*LOOK, *STOP, *SWITCH, *START]


async def test_no_rollback_once_the_source_has_left_its_volume(scripted, script):
    script_recovery(script, resume=Phase.SWITCHING)
    plan = script.answers["plan_recovery"].plan
    moved = plan.recovery.member(PODS[2]).model_copy(update={"needs_volume": True})
    plan = plan.model_copy(update={"recovery": plan.recovery.with_members([moved])})
    script.answers["plan_recovery"] = script.answers["plan_recovery"].model_copy(update={"plan": plan})
    script.fail("stop_members")
    await asked(await approved(scripted), "resolve")
    assert "start_members" not in script.calls


async def test_clients_stay_stopped_without_a_majority(scripted, script):
    script_recovery(script, resume=Phase.VERIFYING)
    script.fail("verify_recovery")
    assert "verify_recovery went wrong" in (await asked(await approved(scripted), "resolve")).reason
    assert "start_clients" not in script.calls


async def test_member_that_still_starts_on_its_new_volume_is_verified(scripted, script):
    run = await held_at_the_switch(scripted, PODS[2:])
    observes(script, PODS[1])
    await retry(scripted, run)
    await asked(run, "node")
    observes(script, failed=PODS[1:2])
    await run.execute_update("confirm_node_down", {"by": "ann", "reason": "it is off"})
    assert ((await run.result()).reason, "verify_recovery" in script.calls) == ("", True)


async def test_trace_of_data_ends_the_formation_of_a_cluster_before_its_approval(scripted, script):
    script_recovery(script)
    planned = script.answers["plan_recovery"]
    target = with_repair(planned.plan.recovery, Repair(sentence="form", has_no_data=True, needs_search=True))
    plan = planned.plan.model_copy(update={"recovery": target})
    script.answers["plan_recovery"] = planned.model_copy(update={"plan": plan})
    found = Check.refuse("earlier data", "a volume has old/member", "decide")
    script.answers["search_for_earlier_data"] = TargetUpdated(target=target, checks=[found])
    _, result = await scripted.failure(await start_recovery(scripted))
    assert (result.outcome, "old/member" in result.reason) == (Outcome.REFUSED, True)
    assert script.calls[-2:] == ["delete_recovery_pods", "delete_recovery_record"]
