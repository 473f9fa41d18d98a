"""One replacement at a time locks a node; a second replacement waits, and reports that it does."""

import asyncio
import dataclasses
from datetime import timedelta

import pytest
from temporalio.exceptions import ApplicationError, ApplicationErrorCategory
from temporalio.testing import ActivityEnvironment

from activities.replacement import node
from activities.replacement.node import NodeActivities
from replace_etcd.kubernetes.cluster import NAMESPACE, NODE, Patch
from replace_etcd.kubernetes.edits.cordon import NODE_LOCK, lock_holder, release_node
from replace_etcd.kubernetes.record.fence import fenced
from replace_etcd.models.errors import FINAL
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import NodeTaken, StepInput, StepResult, UncordonInput
from replace_etcd.runs.step import step
from tests.support.activity_harness import ActivityHarness
from tests.support.kubernetes.stored_record import give_to
from tests.support.lab.scratch_namespace import ScratchNamespace

pytestmark = pytest.mark.tier("ci")


async def holder(harness: ActivityHarness) -> str:
    return lock_holder(await harness.cluster.get(NODE, harness.target.node))


@pytest.mark.parametrize("phase", [Phase.HELD, Phase.ADDING])
async def test_a_free_node_is_taken_and_given_up_with_the_cordon(
    harness: ActivityHarness, phase: Phase
) -> None:
    """This holds in any phase: the janitor uses the furthest phase of the ended run."""
    await harness.claim()
    nodes = NodeActivities(harness.tools)
    taken = await harness.run(nodes.take_node, harness.input(StepInput, Phase.WAITING_FOR_NODE))
    assert not taken.waited
    assert await holder(harness) == harness.target.user_cluster
    await harness.run(nodes.cordon_node, harness.input(StepInput, Phase.DRAINING))
    await harness.run(nodes.uncordon_node, harness.input(UncordonInput, phase))
    assert await holder(harness) == ""


async def test_a_node_that_is_deleted_is_not_waited_for(
    harness: ActivityHarness, scratch: ScratchNamespace
) -> None:
    await harness.claim()
    await scratch.client.delete("nodes", harness.target.node, "", None)
    input = harness.input(StepInput, Phase.WAITING_FOR_NODE)
    taken = await harness.run(NodeActivities(harness.tools).take_node, input)
    assert taken.waited  # so that a new plan is made
    assert "was deleted" in taken.note


async def test_a_pod_that_has_moved_leaves_no_cordon_behind(
    harness: ActivityHarness, scratch: ScratchNamespace
) -> None:
    await harness.claim()
    nodes, first = NodeActivities(harness.tools), harness.target.node
    await harness.run(nodes.cordon_node, harness.input(StepInput))
    second = await harness.cluster.get(NODE, await scratch.node("second"))
    assert second is not None
    moved = {"node": second["metadata"]["name"], "node_uid": second["metadata"]["uid"]}
    harness.target = harness.target.model_copy(update=moved)
    input = harness.input(UncordonInput, Phase.ADDING, keeps_it=True)
    goes_on = input.fence.model_copy(update={"previous_run_ids": [input.fence.first_run_id]})
    await harness.run(nodes.uncordon_node, input.model_copy(update={"fence": goes_on}))
    found = await harness.cluster.get(NODE, first)
    assert found is not None
    assert not found["spec"].get("unschedulable")


async def test_node_is_uncordoned_at_once_but_unlocked_later_when_going_forward(
    harness: ActivityHarness,
) -> None:
    """The new member's pod is restarted once more, and could not be scheduled under the next run's cordon."""
    await harness.claim()
    nodes = NodeActivities(harness.tools)
    await harness.run(nodes.take_node, harness.input(StepInput, Phase.WAITING_FOR_NODE))
    await harness.run(nodes.cordon_node, harness.input(StepInput, Phase.DRAINING))
    await harness.run(nodes.uncordon_node, harness.input(UncordonInput, Phase.ADDING, keeps_it=True))
    found = await harness.cluster.get(NODE, harness.target.node)
    assert found is not None
    assert not found["spec"].get("unschedulable")
    assert await holder(harness) == harness.target.user_cluster

    @step(start_to_close_timeout=timedelta(minutes=1))
    async def give_it_up(input: StepInput) -> StepResult:
        async with fenced(harness.tools, input) as attempt:
            await release_node(harness.tools, attempt, input.target)
        return StepResult()

    await harness.run(give_it_up, harness.input(StepInput, Phase.RESTORING))
    assert await holder(harness) == ""


async def test_locking_a_node_is_idempotent(harness: ActivityHarness) -> None:
    await harness.claim()
    nodes = NodeActivities(harness.tools)
    for _ in range(2):
        taken = await harness.run(nodes.take_node, harness.input(StepInput, Phase.WAITING_FOR_NODE))
        assert not taken.waited


async def test_a_node_that_was_taken_and_not_cordoned_is_given_up_too(harness: ActivityHarness) -> None:
    await harness.claim()
    nodes = NodeActivities(harness.tools)
    await harness.run(nodes.take_node, harness.input(StepInput, Phase.WAITING_FOR_NODE))
    await harness.run(nodes.uncordon_node, harness.input(UncordonInput, Phase.ROLLING_BACK))
    assert await holder(harness) == ""


async def test_wait_for_a_node_locked_by_another_run_is_reported(harness: ActivityHarness) -> None:
    await harness.claim()
    await give_to(harness, "another-cluster")
    environment, said = ActivityEnvironment(), asyncio.Event()

    def hear(*words: str) -> None:
        if "which the replacement of another-cluster has" in words[0]:
            said.set()

    environment.on_heartbeat = hear
    input = harness.input(StepInput, Phase.WAITING_FOR_NODE)
    waiting = asyncio.ensure_future(environment.run(NodeActivities(harness.tools).take_node, input))
    await asyncio.wait_for(said.wait(), 30)
    assert await holder(harness) == "another-cluster"
    change = [{"op": "remove", "path": "/metadata/annotations/" + NODE_LOCK.replace("/", "~1")}]
    await harness.cluster.patch(NODE, harness.target.node, None, change)
    taken = await asyncio.wait_for(waiting, 30)
    assert isinstance(taken, NodeTaken)
    assert taken.waited
    assert await holder(harness) == harness.target.user_cluster


async def test_long_wait_frees_its_slot_and_the_next_attempt_knows_that_it_waited(
    harness: ActivityHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """More may wait for one node than the worker lets wait at once; it is no failure that anybody is to see."""
    await harness.claim()
    await give_to(harness, "another-cluster")
    monkeypatch.setattr(node, "TURN_SECONDS", 0.0)
    activities = NodeActivities(harness.tools)
    with pytest.raises(ApplicationError, match="another-cluster still has") as caught:
        await harness.run(activities.take_node, harness.input(StepInput, Phase.WAITING_FOR_NODE))
    assert (caught.value.type, caught.value.category) == ("NotYet", ApplicationErrorCategory.BENIGN)
    assert "NotYet" not in FINAL
    change: Patch = [{"op": "remove", "path": "/metadata/annotations/" + NODE_LOCK.replace("/", "~1")}]
    await harness.cluster.patch(NODE, harness.target.node, None, change)
    second = ActivityEnvironment()
    second.info = dataclasses.replace(second.info, attempt=2)
    taken = await second.run(activities.take_node, harness.input(StepInput, Phase.WAITING_FOR_NODE))
    assert taken.waited


async def test_uncordon_skips_a_node_locked_by_another_run(harness: ActivityHarness) -> None:
    await harness.claim()
    await give_to(harness, "another-cluster")
    await harness.run(
        NodeActivities(harness.tools).uncordon_node, harness.input(UncordonInput, Phase.ROLLING_BACK)
    )
    assert await holder(harness) == "another-cluster"


async def test_one_of_two_concurrent_runs_locks_the_node_and_the_other_waits(
    harness: ActivityHarness,
) -> None:
    """Both see it free; the patch of the second tests the version that the first has moved."""
    name = f"{harness.target.user_cluster}-b"
    await harness.cluster.create(
        NAMESPACE, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    )
    other = ActivityHarness(harness.cluster, harness.target.model_copy(update={"user_cluster": name}))
    both = {harness.target.user_cluster: harness, name: other}
    for one in both.values():
        await one.claim()
    taking = {
        user_cluster: asyncio.ensure_future(
            one.run(NodeActivities(one.tools).take_node, one.input(StepInput, Phase.WAITING_FOR_NODE))
        )
        for user_cluster, one in both.items()
    }
    done, waiting = await asyncio.wait(taking.values(), timeout=30, return_when=asyncio.FIRST_COMPLETED)
    assert (len(done), len(waiting)) == (1, 1)
    winner = await holder(harness)
    assert taking[winner] in done
    first = both.pop(winner)
    await first.run(NodeActivities(first.tools).uncordon_node, first.input(UncordonInput, Phase.ROLLING_BACK))
    (loser,) = both
    taken = await taking[loser]
    assert taken.waited
    assert await holder(harness) == loser
