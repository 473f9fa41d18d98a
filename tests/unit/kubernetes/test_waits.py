"""A wait says in the step's heartbeats what it waits for and why, and only as long as it lasts."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace

import pytest
from temporalio.testing import ActivityEnvironment

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.waits import until_gone
from replace_etcd.models.steps import RunReference, StepResult
from replace_etcd.runs import step

TERMINATING = {"uid": "1", "deletionTimestamp": "now"}


def showing(found, until):
    async def wait_for(_kind, _name, _namespace, condition, **_):
        assert not condition(found)
        await until()

    return SimpleNamespace(cluster=SimpleNamespace(wait_for=wait_for))


@pytest.mark.parametrize(
    ("pod", "why"),
    [
        ({"metadata": TERMINATING, "spec": {"nodeName": "n"}}, ": its deletion waits for the kubelet of n"),
        ({"metadata": TERMINATING | {"finalizers": ["backup"]}}, ": its deletion waits for backup"),
        (
            {
                "metadata": {"uid": "1"},
                "status": {"conditions": [{"type": "PodScheduled", "message": "full"}]},
            },
            ": full",
        ),
        ({"metadata": {"uid": "1"}}, ""),
    ],
)
async def test_heartbeats_name_the_wait_until_it_ends(monkeypatch, pod, why):
    monkeypatch.setattr(step, "HEARTBEAT_SECONDS", 0)
    beats, environment = asyncio.Queue(), ActivityEnvironment()
    environment.on_heartbeat = beats.put_nowait

    async def hear(text):
        while await beats.get() != text:
            pass

    @step.step(start_to_close_timeout=timedelta(seconds=1))
    async def delete(input: RunReference) -> StepResult:
        tools = showing(pod, lambda: hear(f"waiting until Pod etcd-0 is gone{why}"))
        await until_gone(tools, POD, "etcd-0", "tenant", "1", seconds=1)
        await hear("delete")
        return StepResult()

    await asyncio.wait_for(environment.run(delete, RunReference(workflow_id="w", run_id="1")), 30)


async def test_wait_outside_a_step_reports_nothing():
    tools = showing({"metadata": {"uid": "1"}}, lambda: asyncio.sleep(0))
    await until_gone(tools, POD, "etcd-0", "tenant", "1", seconds=1)
