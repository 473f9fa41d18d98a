"""The order of the steps when nothing fails, and how the options change that order."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import GENERATION, PreflightResult
from replace_etcd.temporal.names import waits_of
from tests.support.scripted.declared import COMPENSATIONS, WAITS
from tests.support.scripted.order_of_steps import JOIN, MAKE_ROOM, RESTORE
from tests.support.scripted.script import PLAN, TARGET
from tests.support.scripted_worker import ScriptedWorker


async def test_the_steps_come_in_the_order_of_the_contract(scripted: ScriptedWorker) -> None:
    result = await scripted.run()
    assert scripted.script.calls == MAKE_ROOM + JOIN + RESTORE
    assert result.outcome is Outcome.REPLACED
    assert (result.old_member_id, result.new_member_id) == ("b1", "b2")
    assert [step.name for step in result.steps] == scripted.script.calls
    assert result.restored == [
        "delete_utility_pod",
        "uncordon_node",
        "restore_initial_cluster_state",
        "restore_update_strategy",
        "restore_pod_disruption_budget",
        "delete_replacement_record",
    ]
    assert all(step.attempts == 1 and step.started_at and step.finished_at for step in result.steps)


async def test_phase_is_upserted_only_when_it_changes(scripted: ScriptedWorker) -> None:
    """Each upsert is an event in the history, and a write to Temporal's visibility store."""
    handle = await scripted.start()
    await handle.result()
    events = (await handle.fetch_history()).events
    searched = [e.upsert_workflow_search_attributes_event_attributes.search_attributes for e in events]
    told = [
        found.indexed_fields["EtcdPhase"].data for found in searched if "EtcdPhase" in found.indexed_fields
    ]
    assert (told[0], told[-1]) == (b'"preflight"', b'"done"')
    assert len(told) >= 10
    assert all(before != after for before, after in pairwise(told))


async def test_a_budget_that_its_controller_keeps_is_not_deleted_and_the_node_is_reserved_all_the_same(
    scripted: ScriptedWorker,
) -> None:
    """Otherwise the cordon of another replacement would keep the new member from starting."""
    target = TARGET.model_copy(update={"pdb_mode": "keep"})
    scripted.script.answers["preflight"] = PreflightResult(plan=PLAN.model_copy(update={"target": target}))
    await scripted.run(drain="replica")
    assert "take_node" in scripted.script.calls
    assert not scripted.script.inputs["evict_failed_pod"].get("is_budget_strict")


@pytest.mark.parametrize("budget", ["delete", "keep"])
async def test_steps_get_the_time_since_which_the_preflight_saw_the_member_fail(
    scripted: ScriptedWorker, budget: str
) -> None:
    preflight_result = PLAN.model_copy(update={"silent_seconds": 2.5})
    scripted.script.answers["preflight"] = PreflightResult(plan=preflight_result)
    handle = await scripted.start(pod_disruption_budget=budget)
    await handle.result()
    since = datetime.fromisoformat(scripted.script.inputs["evict_failed_pod"]["silent_since"])
    ended = [
        event.event_time.ToDatetime(UTC)
        async for event in handle.fetch_history_events()
        if event.HasField("workflow_task_started_event_attributes")
    ]
    assert since + timedelta(seconds=2.5) in ended, "by Temporal's clock, and not a worker's"


async def test_draining_the_replica_moves_no_other_pod(scripted: ScriptedWorker) -> None:
    await scripted.run(drain="replica")
    assert "drain_node" not in scripted.script.calls
    assert "evict_failed_pod" in scripted.script.calls


async def test_the_failed_replica_may_be_left_out(scripted: ScriptedWorker) -> None:
    result = await scripted.run({"user_cluster": "user-cluster-1"})
    assert result.replica == "kube-etcd-1"


async def test_every_step_input_has_a_generation_and_a_phase(scripted: ScriptedWorker) -> None:
    handle = await scripted.start()
    await handle.result()
    fences = [scripted.script.inputs[name]["fence"] for name in scripted.script.calls[1:]]
    assert [fence[GENERATION] for fence in fences] == list(range(1, len(fences) + 1))
    assert {fence["first_run_id"] for fence in fences} == {handle.first_execution_run_id}
    assert scripted.script.inputs["cordon_node"]["fence"]["phase"] == "draining"
    assert scripted.script.inputs["add_member"]["fence"]["phase"] == "adding"


async def test_steps_without_a_budget_have_priority_and_waiting_steps_have_their_own_queue(
    scripted: ScriptedWorker,
) -> None:
    handle = await scripted.start()
    await handle.result()
    scheduled = [
        event.activity_task_scheduled_event_attributes
        async for event in handle.fetch_history_events()
        if event.HasField("activity_task_scheduled_event_attributes")
    ]
    queues = {input.activity_type.name: input.task_queue.name for input in scheduled}
    assert {name for name, queue in queues.items() if queue == waits_of(scripted.queue)} == WAITS & set(
        queues
    )
    turns = {input.activity_type.name: input.priority.priority_key for input in scheduled}
    first = {"evict_failed_pod", "protect_survivors"}
    assert {turns[name] for name in first | set(COMPENSATIONS) & set(turns)} == {1}
    assert {turns[name] for name in ("add_member", "verify_replacement")} == {2}
    assert {turns[name] for name in ("preflight", "claim_replacement_record")} == {3}
