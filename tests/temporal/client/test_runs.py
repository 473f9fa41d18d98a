"""Whether the run that holds a record is alive, in each known case, against a real Temporal server."""

import asyncio
import uuid
from uuid import uuid4

import pytest
from temporalio.api.enums.v1 import EventType
from temporalio.client import Client, WorkflowFailureError, WorkflowHandle
from temporalio.exceptions import CancelledError

from lab.temporal_server import running_temporal
from replace_etcd.diagnosis.observation.namespace import state_of_owner
from replace_etcd.models.result import Outcome
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.settings import Settings
from replace_etcd.temporal.runs import Chain
from replace_etcd.temporal.service import TemporalRuns, cluster_id
from tests.support.temporal.resets import FIRST_TASK, reset_to
from tests.temporal.client.conftest import QUEUE, Temporal, Waiting, WaitingNode

pytestmark = pytest.mark.tier("ci")

Run = WorkflowHandle[Waiting, None]


async def reset(temporal: Temporal, run: Run) -> Run:
    """Reset the run to its first workflow task, as `temporal workflow reset` does."""
    again = await reset_to(temporal.client, run.id, FIRST_TASK, run_id=str(run.run_id))
    return temporal.client.get_workflow_handle_for(Waiting.run, run.id, run_id=again)


async def test_run_is_running_until_it_is_closed(temporal: Temporal) -> None:
    run = await temporal.start()
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.RUNNING
    await run.signal(Waiting.end)
    await asyncio.wait_for(run.result(), 120)
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.CLOSED


async def test_terminated_run_is_closed(temporal: Temporal) -> None:
    run = await temporal.start()
    await run.terminate(reason="by mistake")
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.CLOSED


async def test_run_that_was_reset_is_still_running(temporal: Temporal) -> None:
    """The record still names the run that the reset has terminated."""
    run = await temporal.start()
    second = await reset(temporal, run)
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.RUNNING
    await second.terminate()
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.CLOSED
    await reset(temporal, second)
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.RUNNING


async def test_run_that_was_reset_after_its_end_is_running_again(temporal: Temporal) -> None:
    run = await temporal.start()
    await run.terminate()
    await reset(temporal, run)
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.RUNNING


async def test_a_newer_run_of_the_same_id_takes_the_record_over_itself(temporal: Temporal) -> None:
    first = await temporal.start()
    await first.terminate()
    second = await temporal.start()
    assert await temporal.runs.state_of(temporal.record(first)) is Chain.SUCCEEDED_BY
    await second.terminate()
    assert await temporal.runs.state_of(temporal.record(first)) is Chain.CLOSED


async def test_end_is_returned_only_if_the_run_could_not_record_it(temporal: Temporal) -> None:
    run = await temporal.start()
    assert await temporal.runs.unrecorded_end(run.id, str(run.run_id)) is None
    await run.terminate(reason="by mistake")
    end = await temporal.runs.unrecorded_end(run.id, str(run.run_id))
    assert (end.outcome, end.reason) == (Outcome.INTERRUPTED, "terminated in Temporal: by mistake")
    for kind, outcome in (("InvalidInput", Outcome.REFUSED), ("RolledBack", None)):
        failed = await temporal.start()
        await failed.signal(Waiting.fail, kind)
        with pytest.raises(WorkflowFailureError):
            await asyncio.wait_for(failed.result(), 120)
        end = await temporal.runs.unrecorded_end(failed.id, str(failed.run_id))
        assert (end and end.outcome) is outcome
    assert await temporal.runs.unrecorded_end(run.id, str(uuid.uuid4())) is None


async def test_requester_is_the_identity_of_the_client(temporal: Temporal) -> None:
    run = await temporal.start()
    assert await temporal.runs.requested_by(run.id, str(run.run_id)) == temporal.client.identity
    assert await temporal.runs.requested_by(run.id, str(uuid.uuid4())) == ""
    await run.terminate()


async def test_requester_of_a_child_replacement_is_the_client_that_started_the_parent(
    temporal: Temporal,
) -> None:
    node = await temporal.client.start_workflow(WaitingNode.run, id="whole-node", task_queue=QUEUE)

    async def who_asked() -> str:
        for child in (await node.describe()).raw_description.pending_children:
            if child.run_id:  # it is listed before it has begun
                return await temporal.runs.requested_by(child.workflow_id, child.run_id)
        return ""

    async with asyncio.timeout(30):
        while not (found := await who_asked()):  # a busy server may not answer in time
            pass
    assert found == temporal.client.identity
    await node.terminate()


async def test_state_of_a_run_that_is_not_found_is_unknown(temporal: Temporal) -> None:
    """The run may be deleted or past its retention, or Temporal may have lost its database while steps still run."""
    run = await temporal.start()
    for changes in (
        {"workflow_id": "replace-etcd.another"},
        {"temporal_namespace": "another"},
    ):
        assert await temporal.runs.state_of(temporal.record(run, **changes)) is Chain.UNKNOWN
    await run.terminate()
    nobody = str(uuid.uuid4())
    assert (
        await temporal.runs.state_of(temporal.record(run, first_run_id=nobody, run_id=nobody))
        is Chain.UNKNOWN
    )
    assert await temporal.runs.state_of(temporal.record(run, first_run_id=nobody)) is Chain.UNKNOWN


async def test_record_of_another_temporal_cluster_is_not_looked_up(
    temporal: Temporal, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The same workflow id is running in this Temporal cluster, but the record's run is in the other cluster."""
    run = await temporal.start()
    await run.terminate()
    async with running_temporal(tmp_path_factory.mktemp("elsewhere")) as server:
        elsewhere = await Client.connect(server.address)
        identity = await cluster_id(elsewhere)
        assert identity != temporal.identity
        runs = TemporalRuns(elsewhere, identity)
        assert await runs.state_of(temporal.record(run)) is Chain.UNKNOWN


async def test_run_is_found_after_a_failover(temporal: Temporal) -> None:
    """Each cluster of a replicated namespace has an id of its own, and all have the same runs."""
    run = await temporal.start()
    record = temporal.record(run, temporal_cluster_id="the cluster that has failed")
    tools = Toolbox(
        None, Settings(), TemporalIdentity(temporal.identity, temporal.client.namespace), temporal.runs
    )
    assert await state_of_owner(tools, record, "a plan") is Chain.RUNNING
    assert (
        await state_of_owner(tools, record, run.id) is Chain.CLOSED
    )  # the run may resume from its own record
    elsewhere = record.model_copy(update={"first_run_id": str(uuid4()), "run_id": str(uuid4())})
    assert await state_of_owner(tools, elsewhere, run.id) is Chain.UNKNOWN


async def test_state_is_unknown_while_the_server_is_down(tmp_path_factory: pytest.TempPathFactory) -> None:
    async with running_temporal(tmp_path_factory.mktemp("temporal")) as server:
        client = await Client.connect(server.address)
        temporal = Temporal(client, await cluster_id(client))
        run: Run = client.get_workflow_handle_for(Waiting.run, "replace-etcd.x", run_id=str(uuid.uuid4()))
    assert await temporal.runs.state_of(temporal.record(run)) is Chain.UNKNOWN
    assert await temporal.runs.unrecorded_end(run.id, str(run.run_id)) is None


async def test_cancel_affects_only_the_named_run(temporal: Temporal) -> None:
    first = await temporal.start()
    await first.terminate()
    second = await temporal.start()
    await temporal.runs.cancel(
        first.id, str(first.run_id)
    )  # the run has ended, and its successor is not cancelled
    asked = [
        event async for event in second.fetch_history_events() if "CANCEL" in EventType.Name(event.event_type)
    ]
    assert asked == []
    await temporal.runs.cancel(second.id, str(second.run_id))
    with pytest.raises(WorkflowFailureError) as caught:
        await asyncio.wait_for(second.result(), 120)
    assert isinstance(caught.value.cause, CancelledError)
