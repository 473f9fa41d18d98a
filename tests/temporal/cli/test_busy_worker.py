"""A busy worker with one activity slot: which steps get priority, and what a waiting user is shown."""

import asyncio

import pytest
from temporalio.api.enums.v1 import TaskQueueType
from temporalio.api.taskqueue.v1 import TaskQueue
from temporalio.api.workflowservice.v1 import DescribeTaskQueueRequest
from temporalio.client import Client

from replace_etcd.models.doctor import WORKFLOW_TYPE, DoctorResult
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.temporal import replacements
from tests.support.clients.terminal import Terminal, until_it_said_something, working
from tests.support.scripted.script import Script

WITHIN = 300.0
POLL = 0.05


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
async def test_urgent_steps_run_first_and_the_others_are_reported_as_waiting(
    client: Client, terminal: Terminal, script: Script, user_cluster: str
) -> None:
    busy = script.block("cordon_node")
    script.answers["diagnose"] = DoctorResult(checks=[], host="worker-0", version="0.1.0")
    async with working(client, script, max_concurrent_activities=1), asyncio.timeout(WITHIN):
        first, second = f"{user_cluster}-1", f"{user_cluster}-2"
        await replacements.start(client, ReplacementRequest(user_cluster=first), script.queue)
        await busy.wait()
        waiting = await replacements.start(client, ReplacementRequest(user_cluster=second), script.queue)
        await until_it_said_something(waiting)
        status = await terminal("status", second)
        doctor = await client.start_workflow(WORKFLOW_TYPE, id=f"diagnose.{second}", task_queue=script.queue)
        await _until_due(client, script, 2)
        script.release("cordon_node")
        await asyncio.gather(replacements.ending(waiting), doctor.result())
    assert "now: checking etcd" in status.out
    assert replacements.NOT_BEGUN in status.out
    calls = [name for name in script.calls if name in ("diagnose", "preflight")]
    assert calls == ["preflight", "diagnose", "preflight"]


async def _until_due(client: Client, script: Script, steps: int) -> None:
    """Wait until the given number of steps are waiting in the task queue."""
    question = DescribeTaskQueueRequest(
        namespace=client.namespace,
        task_queue=TaskQueue(name=script.queue),
        task_queue_type=TaskQueueType.TASK_QUEUE_TYPE_ACTIVITY,
        report_stats=True,
    )
    while True:
        answer = await client.workflow_service.describe_task_queue(question)
        if answer.stats.approximate_backlog_count == steps:
            return
        await asyncio.sleep(POLL)
