"""A reset on a real Temporal server. Every activity is scripted, but the histories are really read."""

import asyncio

import pytest
import pytest_asyncio
from temporalio import activity
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import UnsandboxedWorkflowRunner

from lab.temporal_server import running_temporal
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery_steps import PlanConfirmed
from replace_etcd.models.result import ReplacementResult
from replace_etcd.models.steps import PreflightResult
from replace_etcd.temporal.resets import read_reset
from replace_etcd.temporal.service import register_search_attributes
from tests.support.scripted.script import REFUSING, Script
from tests.support.scripted.scripted_recovery import asked, in_time, script_recovery, start_recovery
from tests.support.scripted_worker import running_script
from tests.support.temporal.replay import replay
from tests.support.temporal.resets import FIRST_TASK, reset_to, tasks_that_scheduled
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.asyncio(loop_scope="module")]
BY_ANN = {"by": "ann", "reason": "the wrong cluster"}
STOPS = {
    "update": lambda run: run.execute_update("abort", BY_ANN),
    "signal": lambda run: run.signal("abort", BY_ANN),
    "cancellation": lambda run: run.cancel(),
}


class ScriptWithHistories(Script):
    furthest = None

    async def answer(self, name):
        info = activity.info()
        if name == "examine_reset":
            found = await read_reset(activity.client(), info.workflow_id, info.workflow_run_id)
            return found.model_copy(update={"furthest": self.furthest})
        if name == "request_cancellation":
            await activity.client().get_workflow_handle(info.workflow_id).cancel()
        found = await super().answer(name)
        return found.model_copy(update={"run_id": info.workflow_run_id}) if name == "preflight" else found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(tmp_path_factory):
    async with running_temporal(tmp_path_factory.mktemp("temporal")) as server:
        connected = await Client.connect(server.address, data_converter=pydantic_data_converter)
        await register_search_attributes(connected)
        yield connected


@pytest_asyncio.fixture(loop_scope="module")
async def worker(client):
    script = ScriptWithHistories()
    script_recovery(script)
    async with running_script(client, script, workflow_runner=UnsandboxedWorkflowRunner()) as running:
        yield running


async def outcome_of(run):
    await in_time(asyncio.gather(run.result(), return_exceptions=True))
    await replay((await run.fetch_history()).to_json())
    return (await run.query("progress"))["outcome"]


async def reset(worker, run, before=None):
    """Reset the run to before a step, or to its beginning, without the answers that came later."""
    point = (await tasks_that_scheduled(run, before))[-1] if before else FIRST_TASK
    worker.script.calls.clear()
    run_id = await reset_to(worker.client, run.id, point, run_id=run.run_id or "", reapplies=False)
    return worker.client.get_workflow_handle(run.id, run_id=run_id, result_type=ReplacementResult)


async def approved_replacement(worker):
    run = await worker.start(require_approval=True)
    await asked(run, "approval")
    await run.execute_update("approve", {"approver": "ann"})
    return worker.client.get_workflow_handle(run.id, run_id=run.first_execution_run_id)


async def approved_recovery(worker):
    run = await start_recovery(worker)
    await asked(run, "approval")
    await run.execute_update("approve", {"approver": "ann", "confirm": "kube-etcd"})
    return run


async def stop_in(worker, step, run, how="update"):
    await in_time(worker.script.begun[step].wait())
    await STOPS[how](run)
    worker.script.release(step)
    assert await outcome_of(run) == "cancelled"


@pytest.mark.parametrize(
    ("how", "before"),
    [("update", "preflight"), ("signal", "claim_replacement_record"), ("cancellation", "take_snapshot")],
)
async def test_a_stopped_replacement_stays_stopped_and_the_audit_shows_the_reset(worker, how, before):
    worker.script.block("take_snapshot")
    run = await approved_replacement(worker)
    await stop_in(worker, "take_snapshot", run, how)
    again = await reset(worker, run, before)
    if before == "preflight":  # that task has accepted the approval, so the run asks again
        await asked(again, "approval")
        await again.execute_update("approve", {"approver": "ann"})
    assert await outcome_of(again) == "cancelled"
    assert "remove_member" not in worker.script.calls
    events = [event for event in worker.script.events if event.run_id == again.run_id]
    (note,) = [event.data["note"] for event in events if event.data.get("name") == "examine_reset"]
    (stop,) = [event.data["by"] for event in events if event.kind == "aborted"]
    assert f"run {run.run_id} was reset: a test" in note
    assert stop == ("a cancel of the workflow" if how == "cancellation" else "ann")


async def test_a_reset_to_the_beginning_does_not_forget_the_abort(worker):
    worker.script.block("take_snapshot")
    run = await worker.start()
    await stop_in(worker, "take_snapshot", run)
    assert await outcome_of(await reset(worker, run)) == "cancelled"
    assert "claim_replacement_record" not in worker.script.calls


async def test_an_abort_after_one_reset_applies_to_the_next_reset_of_the_same_run(worker):
    worker.script.fail("take_snapshot")
    run = await approved_replacement(worker)
    assert await outcome_of(run) == "rolled_back"
    worker.script.block("take_snapshot")
    second = await reset(worker, run, "claim_replacement_record")
    await stop_in(worker, "take_snapshot", second)

    async def is_listed():
        return (await worker.client.count_workflows(f"RunId = '{second.run_id}'")).count

    await until(is_listed)
    assert await outcome_of(await reset(worker, run, "claim_replacement_record")) == "cancelled"


@pytest.mark.parametrize(("is_refused", "outcome"), [(False, "replaced"), (True, "rolled_back")])
async def test_a_replacement_plans_again_after_a_reset(worker, is_refused, outcome):
    worker.script.fail("take_snapshot")
    run = await approved_replacement(worker)
    await outcome_of(run)
    if is_refused:
        worker.script.answers["preflight"] = PreflightResult(plan=REFUSING)
    assert await outcome_of(await reset(worker, run, "take_snapshot")) == outcome
    assert worker.script.calls[:2] == ["examine_reset", "preflight"]


async def test_a_run_stops_if_its_past_cannot_be_read(worker):
    run = await approved_replacement(worker)
    await outcome_of(run)
    worker.script.fail("examine_reset")
    assert await outcome_of(await reset(worker, run, "claim_replacement_record")) == "cancelled"


async def test_an_aborted_recovery_stays_aborted(worker):
    worker.script.block("confirm_source")
    run = await approved_recovery(worker)
    await stop_in(worker, "confirm_source", run)
    assert await outcome_of(await reset(worker, run, "keep_source_snapshot")) == "cancelled"
    assert "stop_members" not in worker.script.calls


async def test_a_recovery_rolls_back_the_changes_that_it_has_forgotten(worker):
    stopped = worker.script.block("confirm_source")
    run = await approved_recovery(worker)
    await in_time(stopped.wait())
    worker.script.furthest = Phase.STOPPING
    worker.script.answers["confirm_recovery_plan"] = PlanConfirmed(
        refusals=[Check.refuse("plan", "differs", "")]
    )
    assert await outcome_of(await reset(worker, run, "keep_source_snapshot")) == "rolled_back"
    assert {"start_members", "start_clients"} <= {*worker.script.calls}


async def test_a_finished_recovery_does_not_switch_again(worker):
    run = await approved_recovery(worker)
    assert await outcome_of(run) == "recovered"
    assert await outcome_of(await reset(worker, run, "switch_data")) == "refused"
    assert worker.script.calls == ["examine_reset"]
