"""Runs that a release needs a history of, and that no other test has. pytest collects this file only by its name."""

import asyncio

from replace_etcd.models.steps import NodeTaken, PreflightResult
from tests.support.holds import asked, dead_node, waiting
from tests.support.script import PLAN
from tests.support.scripted_worker import script, scripted
from tests.support.whole_node import has_failed, replacing

__all__ = ["script", "scripted"]


async def test_a_node_is_lost_while_the_run_waits_for_it(scripted, script):
    script.answers["take_node"] = NodeTaken(waited=True)
    is_waiting = script.block("take_node")
    run = await scripted.start()
    await asyncio.wait_for(is_waiting.wait(), 60)
    script.answers["preflight"] = PreflightResult(plan=dead_node(can_move=False))
    script.release("take_node")
    await asked(run)
    script.answers["preflight"] = PreflightResult(plan=PLAN)
    await run.execute_update("resolve", {"choice": "retry", "by": "ann"})
    assert (await run.result()).outcome == "replaced"


async def test_the_only_replacement_for_a_node_is_rolled_back(scripted, script):
    has_failed(script, "cluster-a")
    script.fail("cordon_node")
    queue = f"{scripted.queue}-whole"
    async with replacing(scripted.client, script, queue):
        run = await scripted.client.start_workflow(
            "ReplaceFailedReplicas", {"node": "node-2"}, id=f"replace-failed-etcd.{queue}", task_queue=queue
        )
        await waiting(run)
        await run.execute_update("approve", {"approver": "ann"})
        (failure,) = await asyncio.gather(run.result(), return_exceptions=True)
    assert failure.cause.type == "RolledBack"
