"""One replacement at a time has a node for itself; whoever comes second waits, and is told."""

import asyncio
import dataclasses

import pytest
from temporalio.exceptions import ApplicationError, ApplicationErrorCategory
from temporalio.testing import ActivityEnvironment

from activities import node
from activities.node import NodeActivities
from replace_etcd.cluster import NAMESPACE, NODE, Patch
from replace_etcd.errors import FINAL
from replace_etcd.kubernetes.edits.cordon import EXCLUSIVE, exclusive_holder, release_node
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import NodeTaken, StepInput, StepResult, UncordonInput
from replace_etcd.record.fence import fenced
from replace_etcd.step import step
from tests.support.activity_bench import Bench
from tests.support.lab.world import World
from tests.support.stored_record import give_to


async def holder(bench: Bench) -> str:
    return exclusive_holder(await bench.cluster.get(NODE, bench.target.node))


@pytest.mark.parametrize("phase", [Phase.HELD, Phase.ADDING])
async def test_a_free_node_is_taken_and_given_up_with_the_cordon(bench: Bench, phase: Phase) -> None:
    """In whatever phase: the janitor comes with the furthest one of the run that was ended."""
    await bench.claim()
    nodes = NodeActivities(bench.tools)
    taken = await bench.run(nodes.take_node, bench.input(StepInput, Phase.WAITING_FOR_NODE))
    assert not taken.waited
    assert await holder(bench) == bench.target.user_cluster
    await bench.run(nodes.cordon_node, bench.input(StepInput, Phase.DRAINING))
    await bench.run(nodes.uncordon_node, bench.input(UncordonInput, phase))
    assert await holder(bench) == ""


async def test_a_node_that_is_deleted_is_not_waited_for(bench: Bench, world: World) -> None:
    await bench.claim()
    await world.client.delete("nodes", bench.target.node, "", None)
    input = bench.input(StepInput, Phase.WAITING_FOR_NODE)
    taken = await bench.run(NodeActivities(bench.tools).take_node, input)
    assert taken.waited  # so that a new plan is made
    assert "was deleted" in taken.note


async def test_a_pod_that_has_moved_leaves_no_cordon_behind(bench: Bench, world: World) -> None:
    await bench.claim()
    nodes, first = NodeActivities(bench.tools), bench.target.node
    await bench.run(nodes.cordon_node, bench.input(StepInput))
    second = await bench.cluster.get(NODE, await world.node("second"))
    assert second is not None
    moved = {"node": second["metadata"]["name"], "node_uid": second["metadata"]["uid"]}
    bench.target = bench.target.model_copy(update=moved)
    input = bench.input(UncordonInput, Phase.ADDING, keeps_it=True)
    goes_on = input.fence.model_copy(update={"previous_run_ids": [input.fence.first_run_id]})
    await bench.run(nodes.uncordon_node, input.model_copy(update={"fence": goes_on}))
    found = await bench.cluster.get(NODE, first)
    assert found is not None
    assert not found["spec"].get("unschedulable")


async def test_on_the_way_forward_it_is_schedulable_at_once_and_given_up_later(bench: Bench) -> None:
    """The new member's pod is restarted once more: under the cordon of the next it would not come back."""
    await bench.claim()
    nodes = NodeActivities(bench.tools)
    await bench.run(nodes.take_node, bench.input(StepInput, Phase.WAITING_FOR_NODE))
    await bench.run(nodes.cordon_node, bench.input(StepInput, Phase.DRAINING))
    await bench.run(nodes.uncordon_node, bench.input(UncordonInput, Phase.ADDING, keeps_it=True))
    found = await bench.cluster.get(NODE, bench.target.node)
    assert found is not None
    assert not found["spec"].get("unschedulable")
    assert await holder(bench) == bench.target.user_cluster

    @step(attempt=60)
    async def give_it_up(input: StepInput) -> StepResult:
        async with fenced(bench.tools, input) as attempt:
            await release_node(bench.tools, attempt, input.target)
        return StepResult()

    await bench.run(give_it_up, bench.input(StepInput, Phase.RESTORING))
    assert await holder(bench) == ""


async def test_taking_it_twice_is_taking_it_once(bench: Bench) -> None:
    await bench.claim()
    nodes = NodeActivities(bench.tools)
    for _ in range(2):
        taken = await bench.run(nodes.take_node, bench.input(StepInput, Phase.WAITING_FOR_NODE))
        assert not taken.waited


async def test_a_node_that_was_taken_and_not_cordoned_is_given_up_too(bench: Bench) -> None:
    await bench.claim()
    nodes = NodeActivities(bench.tools)
    await bench.run(nodes.take_node, bench.input(StepInput, Phase.WAITING_FOR_NODE))
    await bench.run(nodes.uncordon_node, bench.input(UncordonInput, Phase.ROLLING_BACK))
    assert await holder(bench) == ""


async def test_a_node_of_another_is_waited_for_and_said_to_be(bench: Bench) -> None:
    await bench.claim()
    await give_to(bench, "another-cluster")
    environment, said = ActivityEnvironment(), asyncio.Event()

    def hear(*words: str) -> None:
        if "which the replacement of another-cluster has" in words[0]:
            said.set()

    environment.on_heartbeat = hear
    input = bench.input(StepInput, Phase.WAITING_FOR_NODE)
    waiting = asyncio.ensure_future(environment.run(NodeActivities(bench.tools).take_node, input))
    await asyncio.wait_for(said.wait(), 30)
    assert await holder(bench) == "another-cluster"
    change = [{"op": "remove", "path": "/metadata/annotations/" + EXCLUSIVE.replace("/", "~1")}]
    await bench.cluster.patch(NODE, bench.target.node, None, change)
    taken = await asyncio.wait_for(waiting, 30)
    assert isinstance(taken, NodeTaken)
    assert taken.waited
    assert await holder(bench) == bench.target.user_cluster


async def test_a_long_wait_gives_its_turn_up_and_the_next_attempt_knows_that_it_waited(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """More may wait for one node than the worker lets wait at once; it is no failure that anybody is to see."""
    await bench.claim()
    await give_to(bench, "another-cluster")
    monkeypatch.setattr(node, "TURN_SECONDS", 0.0)
    activities = NodeActivities(bench.tools)
    with pytest.raises(ApplicationError, match="another-cluster still has") as caught:
        await bench.run(activities.take_node, bench.input(StepInput, Phase.WAITING_FOR_NODE))
    assert (caught.value.type, caught.value.category) == ("NotYet", ApplicationErrorCategory.BENIGN)
    assert "NotYet" not in FINAL
    change: Patch = [{"op": "remove", "path": "/metadata/annotations/" + EXCLUSIVE.replace("/", "~1")}]
    await bench.cluster.patch(NODE, bench.target.node, None, change)
    second = ActivityEnvironment()
    second.info = dataclasses.replace(second.info, attempt=2)
    taken = await second.run(activities.take_node, bench.input(StepInput, Phase.WAITING_FOR_NODE))
    assert taken.waited


async def test_an_uncordon_leaves_the_node_of_another(bench: Bench) -> None:
    await bench.claim()
    await give_to(bench, "another-cluster")
    await bench.run(NodeActivities(bench.tools).uncordon_node, bench.input(UncordonInput, Phase.ROLLING_BACK))
    assert await holder(bench) == "another-cluster"


async def test_of_two_that_want_a_node_at_once_one_has_it_and_the_other_waits_for_it(bench: Bench) -> None:
    """Both see it free; the patch of the second tests the version that the first has moved."""
    name = f"{bench.target.user_cluster}-b"
    await bench.cluster.create(
        NAMESPACE, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    )
    other = Bench(bench.cluster, bench.target.model_copy(update={"user_cluster": name}))
    both = {bench.target.user_cluster: bench, name: other}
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
    winner = await holder(bench)
    assert taking[winner] in done
    first = both.pop(winner)
    await first.run(NodeActivities(first.tools).uncordon_node, first.input(UncordonInput, Phase.ROLLING_BACK))
    (loser,) = both
    taken = await taking[loser]
    assert taken.waited
    assert await holder(bench) == loser
